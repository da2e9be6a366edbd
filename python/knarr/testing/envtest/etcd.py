"""The stand-in for etcd. It stores nothing itself. The API server keeps its embedded store in the stand-in's data
directory, so the data lasts as long as with a real etcd. A suite can restart the API server, or keep the directory.

Plain sockets are used, because importing an HTTP library would take longer than envtest's first polling interval.
"""

import os
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from knarr.cluster.refusal import Refusal
from knarr.testing.envtest.flags import Flags, unsupported
from knarr.testing.envtest.process import PARENT_POLL_SECONDS, remove_abandoned, run_stand_in

_DIRECTORY_PATH: Final = b"/knarr/data-dir"
_OK: Final = b"HTTP/1.0 200 OK\r\n\r\n"
_NOT_ETCD: Final = b"HTTP/1.0 501 Not Implemented\r\n\r\nknarr's stand-in for etcd does not serve etcd's API\n"
_REQUEST_BYTES_MAX: Final = 8192
_REQUEST_SECONDS_MAX: Final = 5


def main() -> None:
    run_stand_in(_serve)


def _serve(flags: Flags, is_suite_running: Callable[[], bool]) -> None:
    host, port = flags.http_address("listen-client-urls")
    directory = os.path.abspath(flags.required("data-dir"))
    for name in ("advertise-client-urls", "listen-peer-urls", "name", "log-level"):  # There are no peers and no logs.
        flags.text(name)
    flags.accept_only("unsafe-no-fsync", True)
    flags.reject_unread()
    if os.path.exists(os.path.join(directory, "member")):
        raise unsupported(f"data-dir={directory}", "it has the data of a real etcd")
    responses = {b"/health": _OK + b'{"health":"true"}', _DIRECTORY_PATH: _OK + os.fsencode(directory)}
    with socket.create_server((host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET) as listener:
        listener.settimeout(PARENT_POLL_SECONDS)
        while is_suite_running():
            with suppress(OSError), listener.accept()[0] as connection:
                connection.settimeout(_REQUEST_SECONDS_MAX)
                path = connection.recv(_REQUEST_BYTES_MAX).removeprefix(b"GET ").partition(b" ")[0]
                connection.sendall(responses.get(path, _NOT_ETCD))
    remove_abandoned(directory)


def fetch_data_directory(host: str, port: int) -> str:
    """Ask the stand-in for its --data-dir. Raises Refusal."""
    try:
        with socket.create_connection((host, port), 2 * _REQUEST_SECONDS_MAX) as connection:
            connection.sendall(b"GET %b HTTP/1.0\r\n\r\n" % _DIRECTORY_PATH)
            with connection.makefile("rb") as stream:
                response = stream.read(_REQUEST_BYTES_MAX)
    except OSError as error:
        raise Refusal(f"--etcd-servers: cannot reach {host}:{port}: {error.strerror or error}") from None
    if not response.startswith(_OK):
        raise Refusal(f"--etcd-servers: {host}:{port} is not knarr's stand-in for etcd", "unset TEST_ASSET_ETCD")
    return os.fsdecode(response.removeprefix(_OK))

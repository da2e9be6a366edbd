"""Tries one port once: from this machine, or inside a pod through the API server. All functions block."""

import re
import socket
from collections.abc import Iterator
from contextlib import closing, contextmanager
from ipaddress import ip_address
from typing import Final, Literal, NamedTuple

from knarr.client.containers.forward import Forwarder, listen
from knarr.client.http import HttpClient
from knarr.client.resources import PODS
from knarr.conventions.release_gate import REDIRECTS, Check, describe_status, status_of
from knarr.kits.crypto.tls import unverified_context

CONNECT_SECONDS: Final = 1.5
RESPONSE_SECONDS: Final = 10.0
USER_AGENT: Final = "knarr-release"
NOT_HTTP: Final = "the reply is not HTTP"
_HEAD_BYTES_MAX: Final = 1024
_HEADERS_BYTES_MAX: Final = 16 << 10
#: Read a small body to its end, so that the server does not log a broken connection. Do not wait for a stream to end.
_BODY_BYTES_MAX: Final = 256 << 10
_BODY_SECONDS: Final = 0.05
_STATUS_LINE: Final = re.compile(rb"HTTP/1\.[01] ([1-5][0-9]{2})\b")
_HEADERS_END: Final = re.compile(rb"\n\r?\n")
_LOCATION: Final = re.compile(rb"^location:(.*)", re.IGNORECASE | re.MULTILINE)


class Answer(NamedTuple):
    """The result of one attempt.

    state: `open` if the port accepts connections, `closed` if not, `untried` if that is not known.
    status: the HTTP status, or 0. detail: why there is no status.
    """

    state: Literal["open", "closed", "untried"]
    status: int = 0
    detail: str = ""

    def __str__(self) -> str:
        return describe_status(self.status) if self.status else f"no answer ({self.detail})"


def try_address(address: str, check: Check) -> Answer:
    """Connect from this machine. If the check has no HTTP path, nothing is sent."""
    if _is_forbidden_address(address):
        return Answer("untried", detail=f"{address} is no address of a server")
    try:
        connection = socket.create_connection((address, check.port), CONNECT_SECONDS)
    except OSError as error:
        return Answer("closed", detail=_describe(error))
    with connection:
        return _send_request(connection, check) if check.path else Answer("open")


def try_pod(http: HttpClient, namespace: str, name: str, check: Check) -> Answer:
    """Send a request through `portforward`. Unlike `proxy`, it passes any Host header, and no NetworkPolicy stops it.

    `portforward` connects to the pod's loopback address, so a port that answers may still be closed to other clients.
    """
    errors: list[str] = []
    try:
        with _forwarded(http, PODS.path(namespace, name, "portforward"), check.port, errors) as connection:
            answer = _send_request(connection, check)
    except OSError as error:
        return Answer("untried", detail=_describe(error))
    if answer.status or not errors:
        return answer
    return Answer("closed" if "refused" in errors[0] else "untried", detail=errors[0])


@contextmanager
def _forwarded(http: HttpClient, path: str, port: int, errors: list[str]) -> Iterator[socket.socket]:
    listener = listen("127.0.0.1", 0)
    with (
        closing(Forwarder(http, path, port, listener, on_error=errors.append)),
        socket.create_connection(listener.getsockname(), CONNECT_SECONDS) as connection,
    ):
        yield connection


def _send_request(connection: socket.socket, check: Check) -> Answer:
    """Send a check's request.

    The certificate is not verified, because a new site has no valid certificate yet, and the request holds no secret.
    """
    connection.settimeout(RESPONSE_SECONDS)
    try:
        if not check.is_tls:
            return _exchange(connection, check)
        name = check.host.rpartition(":")[0].strip("[]") if ":" in check.host else check.host
        with unverified_context().wrap_socket(connection, server_hostname=name or None) as secured:
            return _exchange(secured, check)
    except (OSError, UnicodeError) as error:
        return Answer("open", detail=_describe(error))


def _exchange(connection: socket.socket, check: Check) -> Answer:
    headers = {"Host": check.host or "localhost", "User-Agent": USER_AGENT, "Accept": "*/*", "Connection": "close"}
    if check.is_behind_tls:
        headers["X-Forwarded-Proto"] = "https"
    lines = [f"GET {check.path} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()), "", ""]
    connection.sendall("\r\n".join(lines).encode())
    head = b""
    while b"\n" not in head and len(head) < _HEAD_BYTES_MAX and b"HTTP/".startswith(head[:5]):
        if not (data := connection.recv(_HEAD_BYTES_MAX)):
            break
        head += data
    if not (found := _STATUS_LINE.match(head)):
        return Answer("open", detail=NOT_HTTP if head else "the connection was closed")
    status = int(found[1])
    location = _read_location(connection, head) if status in REDIRECTS else ""
    _discard_rest(connection)
    return Answer("open", status_of(check, status, location))


def _read_location(connection: socket.socket, head: bytes) -> str:
    """Read a response's Location header.

    head: the part of the response that has already been read.
    """
    while not _HEADERS_END.search(head) and len(head) < _HEADERS_BYTES_MAX:
        if not (data := connection.recv(_HEAD_BYTES_MAX)):
            break
        head += data
    found = _LOCATION.search(_HEADERS_END.split(head)[0])
    return found[1].decode(errors="replace").strip() if found else ""


def _discard_rest(connection: socket.socket) -> None:
    connection.settimeout(_BODY_SECONDS)
    try:
        for _ in range(16):
            if not connection.recv(_BODY_BYTES_MAX // 16):
                return
    except OSError:
        return


def _is_forbidden_address(address: str) -> bool:
    """Whether an address is link-local, multicast or unspecified, and so must not be tried.

    Anybody may write an address into a Service, and could thus point this request at a cloud's metadata service, which
    has a link-local address.
    """
    try:
        parsed = ip_address(address)
    except ValueError:
        return False
    return parsed.is_link_local or parsed.is_multicast or parsed.is_unspecified


def _describe(error: Exception) -> str:
    return (getattr(error, "strerror", None) or str(error) or type(error).__name__).lower()

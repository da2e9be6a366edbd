"""Remembers the commands with which this user has tried to change a cluster.

A cluster's history has no trace of a command that changed nothing: it may have failed before it sent any request. A
plain `knarr undo` learns of such a command here, and so does not take back the one before it by mistake.

A command is noted when it starts, because it may be killed. The command line notes its commands in a file. The Python
client, which may make thousands of calls, notes them in its process.
"""

import json
import os
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final
lazy import hashlib

from knarr.client.command_headers import are_sessions_reported, new_session, reporting_sessions
from knarr.client.kubeconfig import Connection
from knarr.kits import clock

_FILE_BYTES_MAX: Final = 256 << 10  # About 1,000 commands. A larger file replaces the previous one.
_CALLS_MAX: Final = 1000
_ANY_ACCESS: Final = "*"

#: A line has the `id` of a command, and says that the command has begun, has got a session, or is complete.
_Line = dict[str, Any]
_lines_of_process: deque[_Line] = deque(maxlen=_CALLS_MAX)


@dataclass(slots=True)
class RecentCommand:
    name: str  # such as `knarr apply`; never the arguments, which may be secret
    time: float  # when it began, by this host's clock
    namespace: str  # "" if the command line names none
    sessions: list[str] = field(default_factory=list)  # one for each entry that it may have made
    is_complete: bool = False  # only an undo reports this


@contextmanager
def noted_command(
    connection: Connection, name: str, namespace: str = "", *, is_saved: bool
) -> Iterator[Callable[[], None]]:
    """Note that the block is a command which tries to change a cluster. Yields a function that marks it as complete.

    is_saved: whether other processes learn of it. A nested block is a part of the outer command.
    """
    if are_sessions_reported():
        yield lambda: None
        return
    note = _append_to_file if is_saved else _lines_of_process.append
    own: _Line = {"id": new_session()}
    start = {"name": name, "time": clock.now().timestamp(), "namespace": namespace}
    note(own | start | {"access": _fingerprint(connection)})
    with reporting_sessions(lambda session: note(own | {"session": session})):
        yield lambda: note(own | {"complete": True})


def note_mistyped(name: str) -> None:
    """Note a command that has failed before its cluster was known. It counts for every cluster."""
    start = {"name": name, "time": clock.now().timestamp(), "namespace": ""}
    _append_to_file({"id": new_session(), "access": _ANY_ACCESS} | start)


def recent_commands(connection: Connection) -> list[RecentCommand]:
    """The commands that have used this cluster with these credentials, newest first."""
    access = _fingerprint(connection)
    commands: dict[str, RecentCommand] = {}
    for line in (*_read_files(), *_lines_of_process.copy()):
        if line.get("access") in (access, _ANY_ACCESS):
            commands[line["id"]] = RecentCommand(line["name"], line["time"], line["namespace"])
        elif command := commands.get(line["id"]):
            command.sessions += [line["session"]] if "session" in line else []
            command.is_complete |= "complete" in line
    return sorted(commands.values(), key=lambda each: each.time, reverse=True)


def check_file() -> None:
    """Raises OSError if commands cannot be noted in the file, which may then lack the last one."""
    os.close(_open_file())


def _fingerprint(connection: Connection) -> str:
    cluster = (connection.servers, connection.ca)
    user = (connection.certificate, connection.token_file or connection.token, connection.exec, connection.headers)
    return hashlib.sha256(repr((cluster, user, connection.basic.partition(":")[0])).encode()).hexdigest()[:16]


def _files() -> tuple[Path, Path]:
    """The previous file and the current one. They are not in `knarr`, which is the data directory of a cluster."""
    state = os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")
    return Path(state, "knarr-commands.1"), Path(state, "knarr-commands")


def _open_file() -> int:
    _, current = _files()
    current.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    return os.open(current, os.O_RDWR | os.O_APPEND | os.O_CREAT, 0o600)


def _append_to_file(line: _Line) -> None:
    # The command must work without a home directory. It is the undo that stops then: see `check_file`.
    with suppress(OSError):
        with open(_open_file(), "ab") as file:
            file.write(f"\n{json.dumps(line)}".encode())  # The newline also ends a line that a full disk has cut.
            is_full = file.tell() > _FILE_BYTES_MAX
        if is_full:
            previous, current = _files()
            current.replace(previous)


def _read_files() -> Iterator[_Line]:
    for path in _files():
        with suppress(OSError):
            for text in path.read_bytes().splitlines():
                with suppress(ValueError):
                    yield json.loads(text)

"""Sessions with a command in a container: `exec` and `attach`."""

import json
import math
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final
from urllib.parse import urlencode

from knarr.client.errors import ApiError, ConnectionFailed, InputError
from knarr.client.http import HttpClient
from knarr.client.wire import Blocking, Wire, finish

STDIN: Final = 0
STDOUT: Final = 1
STDERR: Final = 2
_ERROR: Final = 3
_RESIZE: Final = 4
_PIECE_BYTES: Final = 32 << 10  # maximum size of a message with standard input
_PROTOCOLS: Final = "v5.channel.k8s.io, v4.channel.k8s.io"
_TIMED_OUT: Final = "the command has not ended within its timeout"


class CommandFailed(ApiError):
    """The command could not be run in the container."""


class Session:
    """A running command in a container. Iterating yields (channel, bytes): STDOUT or STDERR."""

    def __init__(self, wire: Wire, channels: Any, deadline: float = math.inf) -> None:
        self._wire = wire
        self._channels = channels
        self._deadline = deadline  # on the monotonic clock
        self._is_closed = False
        self.exit_code: int | None = None

    async def write(self, data: str | bytes) -> None:
        """Write to the command's standard input."""
        raw = _to_bytes(data)
        for start in range(0, len(raw), _PIECE_BYTES):
            await _do_until(self._deadline, self._wire, self._channels.send, STDIN, raw[start : start + _PIECE_BYTES])

    async def close_stdin(self) -> None:
        """Close the command's standard input. Servers before Kubernetes 1.30 do not support this."""
        await self._wire.do(self._channels.close_channel, STDIN)

    async def resize(self, columns: int, rows: int) -> None:
        """Set the size of the terminal."""
        if not all(type(each) is int and 0 <= each <= 0xFFFF for each in (columns, rows)):
            raise InputError(f"columns and rows must be numbers from 0 to 65535, not {columns!r} and {rows!r}")
        size = json.dumps({"Width": columns, "Height": rows}).encode()
        await self._wire.do(self._channels.send, _RESIZE, size)

    async def read(self) -> tuple[int, bytes] | None:
        """The next (channel, bytes); None when the command has ended, and then `exit_code` is set. Raises
        ConnectionFailed if the connection ends before the command does, and TimeoutError at the session's deadline."""
        while (message := await _do_until(self._deadline, self._wire, self._channels.next)) is not None:
            channel, data = message
            if channel == _ERROR:
                self.exit_code = exit_code(data)
            elif data:
                return channel, data
        if self.exit_code is None and not self._is_closed:
            raise ConnectionFailed("the connection ended before the command did")
        return None

    async def __aiter__(self) -> AsyncIterator[tuple[int, bytes]]:
        while (message := await self.read()) is not None:
            yield message

    async def close(self) -> None:
        self._is_closed = True
        await self._wire.do(self._channels.close)


@contextmanager
def timing_out(deadline: float) -> Iterator[None]:
    """Turn a missing response into TimeoutError if a command's deadline has passed."""
    try:
        yield
    except ConnectionFailed:
        if time.monotonic() < deadline:
            raise
        raise TimeoutError(_TIMED_OUT) from None


async def _do_until(deadline: float, wire: Wire, method: Callable[..., Any], *arguments: Any) -> Any:
    """Call a method of the core that takes a timeout. Raises TimeoutError at the deadline."""
    if deadline == math.inf:
        return await wire.do(method, *arguments)
    if (left := deadline - time.monotonic()) <= 0:
        raise TimeoutError(_TIMED_OUT)
    with timing_out(deadline):
        return await wire.do(method, *arguments, timeout=left)


def feed_in_background(session: Session, data: str | bytes) -> None:
    """Send a command's whole input from a thread, because a command can block until its output has been read."""
    raw = _to_bytes(data)
    blocking = Session(Blocking(), session._channels)

    def feed() -> None:
        with suppress(ApiError):  # The command has ended early, and reading its output says why.
            finish(blocking.write(raw))
            finish(blocking.close_stdin())

    threading.Thread(target=feed, name="knarr-stdin", daemon=True).start()


def _to_bytes(data: str | bytes) -> bytes:
    if not isinstance(data, str | bytes | bytearray | memoryview):
        raise InputError(f"data must be a string or bytes, not {data!r:.60}")
    return data.encode() if isinstance(data, str) else data


async def open_session(
    http: HttpClient,
    path: str,
    container: str,
    command: Iterable[str] = (),
    *,
    stdin: bool,
    tty: bool,
    deadline: float = math.inf,
) -> Session:
    """Run a command, or attach to the container's running process. Raises ApiError.

    path: the pod's `exec` or `attach` subresource. If `container` is "", the server chooses the container. With a
    terminal, there is no separate standard error.
    """
    query = [("command", word) for word in command]
    flags = {"stdin": stdin, "stdout": True, "stderr": not tty, "tty": tty}
    query += [(name, "true") for name, on in flags.items() if on]
    query += [("container", container)] if container else []
    channels = await _do_until(deadline, http.wire, http.transport.socket, f"{path}?{urlencode(query)}", _PROTOCOLS)
    return Session(http.wire, channels, deadline)


def exit_code(status: bytes) -> int:
    """Interpret the Status on the error channel. Raises CommandFailed if the command could not be run."""
    result = json.loads(status)
    if result.get("status") == "Success":
        return 0
    for cause in (result.get("details") or {}).get("causes") or []:
        if cause.get("reason") == "ExitCode":
            return int(cause["message"])
    raise CommandFailed(
        int(result.get("code") or 500), result.get("reason") or "", result.get("message") or "it failed"
    )

"""Serves exec, attach and port-forward over SPDY on a loopback port, as the streaming server of a CRI runtime does.

    client ... node server --- bytes ---> Session --- Engine.hijack ---> a process
                                                  --- a socket in the pod's network namespace ---> a port

Every URL works once. Source: Kubernetes, pkg/kubelet/cri/streaming/remotecommand and portforward.
"""

import asyncio
import contextlib
import json
import logging
import secrets
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple

from knarr._core import SpdySession
from knarr.kits.tasks import TaskSet

from .. import RuntimeCallError
from .engine import STDERR, STDOUT, Connection

log = logging.getLogger(__name__)

URL_SECONDS = 60.0
"""An unused URL expires after this time."""
OPEN_SECONDS = 120.0
"""How long a client may take to open the streams that it has asked for."""
CLOSE_SECONDS = 5.0
BLOCK_BYTES = 32 << 10
BUFFERED_BLOCKS_MAX = 64
"""How many blocks of a stream are buffered before the client has to wait."""
EXEC_FAILED_PREFIX = b"OCI runtime exec failed: "
"""The output begins with this if the command could not be started."""
PROTOCOLS = ("v4.channel.k8s.io", "portforward.k8s.io")


class Stream:
    """A stream that the client opened. `read` returns b"" at its end."""

    def __init__(self, session: Session, number: int, headers: dict[str, str]) -> None:
        self._session, self._number, self.headers = session, number, headers
        self._received: asyncio.Queue[bytes] = asyncio.Queue(BUFFERED_BLOCKS_MAX)
        self._has_ended = False

    async def read(self) -> bytes:
        if self._has_ended and self._received.empty():
            return b""
        return await self._received.get()

    async def deliver(self, data: bytes) -> None:
        """Queue the client's data. Waits while the reader is behind."""
        if not self._has_ended:
            await self._received.put(data)

    def end(self) -> None:
        """Accept no more data. The reader still gets what is queued."""
        self._has_ended = True
        if self._received.empty():
            self._received.put_nowait(b"")

    def discard(self) -> None:
        """Drop all data from now on. Otherwise a stream without a reader would block the session's other streams."""
        self._has_ended = True
        while not self._received.empty():
            self._received.get_nowait()

    async def write(self, data: bytes) -> None:
        """Send data to the client. Raises OSError if the client has disconnected or has reset the stream."""
        if not self._session.spdy.data(self._number, data):
            raise ConnectionResetError("the client has reset the stream")
        await self._session.flush()

    async def finish(self) -> None:
        """Close the sending side. Raises OSError if the client has disconnected."""
        self._session.spdy.finish(self._number)
        await self._session.flush()


class Session:
    """A client's connection."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.spdy = SpdySession()
        self._reader, self._writer = reader, writer
        self._streams: dict[int, Stream] = {}
        self.opened: asyncio.Queue[Stream | None] = asyncio.Queue()
        """New streams; None when the client has left."""

    async def flush(self) -> None:
        self._writer.write(self.spdy.output())
        await self._writer.drain()

    async def run(self) -> None:
        """Read until the client leaves."""
        try:
            while data := await self._reader.read(BLOCK_BYTES):
                for kind, number, headers, payload in self.spdy.receive(data):
                    await self._handle_frame(kind, number, headers, payload)
                await self.flush()
        except (OSError, ValueError) as error:
            log.info("a stream's connection ended", extra={"error": error})
        finally:
            self.opened.put_nowait(None)
            for stream in self._streams.values():
                stream.end()

    async def _handle_frame(self, kind: str, number: int, headers: dict[str, str], payload: bytes) -> None:
        if kind == "open":
            self._streams[number] = made = Stream(self, number, headers)
            self.spdy.accept(number)
            self.opened.put_nowait(made)
        elif number in self._streams and kind == "data":
            await self._streams[number].deliver(payload)
        elif number in self._streams:
            self._streams.pop(number).end()


Serve = Callable[[Session], Awaitable[None]]


class StreamingServer:
    """The streaming server. It starts listening when the first URL is requested."""

    def __init__(self) -> None:
        self._server: asyncio.Server | None = None
        self._waiting: dict[str, Serve] = {}
        self._tasks = TaskSet("streams")

    async def url(self, serve: Serve) -> str:
        """Return a single-use URL whose session is handled by `serve`."""
        if self._server is None:
            self._server = await asyncio.start_server(self._accept, "127.0.0.1", 0)
        token = secrets.token_urlsafe(24)
        self._waiting[token] = serve
        asyncio.get_running_loop().call_later(URL_SECONDS, self._waiting.pop, token, None)
        return f"http://127.0.0.1:{self._server.sockets[0].getsockname()[1]}/{token}"

    async def close(self) -> None:
        if self._server is not None:
            self._server.close()
        await self._tasks.close()

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._tasks.spawn(self._serve_connection(reader, writer), "client")

    async def _serve_connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            async with asyncio.timeout(OPEN_SECONDS):
                head = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1").split("\r\n")
            serve = self._waiting.pop(head[0].split()[1].strip("/").partition("?")[0], None)
            fields = [line.partition(":") for line in head[1:] if line]
            offered = [value.strip() for name, _, value in fields if name.lower() == "x-stream-protocol-version"]
            protocol = next((each for each in PROTOCOLS if each in ",".join(offered)), "")
            if serve is None or not protocol:
                status = "404 Not Found" if serve is None else "403 Forbidden"
                writer.write(f"HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n".encode())
                return
            answer = ("Connection: Upgrade", "Upgrade: SPDY/3.1", f"X-Stream-Protocol-Version: {protocol}")
            writer.write("\r\n".join(("HTTP/1.1 101 Switching Protocols", *answer, "", "")).encode())
            session = Session(reader, writer)
            reading, serving = asyncio.create_task(session.run()), asyncio.ensure_future(serve(session))
            try:
                await asyncio.wait((reading, serving), return_when=asyncio.FIRST_COMPLETED)
                # Wait for the client to read everything and close. If the client has disconnected early, the command
                # gets EOF on stdin, and then has CLOSE_SECONDS to exit.
                async with asyncio.timeout(CLOSE_SECONDS):
                    await asyncio.gather(reading, serving)
            finally:
                reading.cancel()
                serving.cancel()
        except (OSError, IndexError, asyncio.IncompleteReadError, asyncio.LimitOverrunError, TimeoutError) as error:
            log.debug("a client of a stream left", extra={"error": repr(error)})
        finally:
            writer.close()


async def run_command(
    wanted: set[str], terminal: bool, start: Callable[[], Awaitable[Process]], session: Session
) -> None:
    """Connect a client's streams with a process. `wanted` has the types of the streams."""
    streams: dict[str, Stream] = {}
    async with asyncio.timeout(OPEN_SECONDS):
        while not wanted <= streams.keys():
            if (stream := await session.opened.get()) is None:
                return
            streams[stream.headers["streamtype"]] = stream
    try:
        process = await start()
    except RuntimeCallError as error:
        await _send_status_and_close(streams, failure_status(str(error)))
        return
    async with contextlib.AsyncExitStack() as stack:
        stack.callback(process.connection.close)
        tasks = TaskSet("stream")
        stack.push_async_callback(tasks.close)
        if "stdin" in streams:
            tasks.spawn(_copy_stdin(streams["stdin"], process.connection), "stdin")
        if "resize" in streams:
            tasks.spawn(_forward_resizes(streams["resize"], process.resize), "resize")
        names, error_text, first = {STDOUT: "stdout", STDERR: "stderr"}, b"", True
        async for kind, data in process.connection.output(terminal):
            # Cap the error text: the process itself could print this prefix, followed by endless output.
            if error_text or (first and data.startswith(EXEC_FAILED_PREFIX)):
                error_text = (error_text + data)[:BLOCK_BYTES]
            elif (target := streams.get(names.get(kind, ""))) is not None:
                await target.write(data)
            first = False
        code = await process.exit_code()
        await _send_status_and_close(
            streams, failure_status(error_text.decode(errors="replace").strip()) if error_text else exit_status(code)
        )


class Process(NamedTuple):
    """A process that Docker runs."""

    connection: Connection
    resize: Callable[[int, int], Awaitable[None]]
    exit_code: Callable[[], Awaitable[int]]  # Call this function after the output has ended.


async def _copy_stdin(source: Stream, connection: Connection) -> None:
    with contextlib.suppress(OSError):  # the process has ended
        while data := await source.read():
            await connection.write(data)
        connection.finish()
    source.discard()


async def _forward_resizes(source: Stream, resize: Callable[[int, int], Awaitable[None]]) -> None:
    """Apply the terminal sizes that the client sends as JSON lines."""
    while data := await source.read():
        for line in data.splitlines():
            with contextlib.suppress(ValueError, KeyError, RuntimeCallError):  # The next resize makes up for a failure.
                size = json.loads(line)
                await resize(size["Width"], size["Height"])


async def _send_status_and_close(streams: dict[str, Stream], status: dict[str, Any]) -> None:
    await streams["error"].write(json.dumps(status).encode())
    for stream in streams.values():
        await stream.finish()


def exit_status(code: int) -> dict[str, Any]:
    """The Status that tells a client how a command ended."""
    if code == 0:
        return {"metadata": {}, "status": "Success"}
    return {
        "metadata": {},
        "status": "Failure",
        "message": f"command terminated with non-zero exit code: exit status {code}",
        "reason": "NonZeroExitCode",
        "details": {"causes": [{"reason": "ExitCode", "message": str(code)}]},
    }


def failure_status(message: str) -> dict[str, Any]:
    """The Status of a command that could not be run."""
    cause = {"causes": [{"message": message}]}
    return {"metadata": {}, "status": "Failure", "message": message, "reason": "InternalError", "details": cause}


Connect = Callable[[int], Awaitable[tuple[asyncio.StreamReader, asyncio.StreamWriter]]]


async def forward_ports(session: Session, connect: Connect) -> None:
    """Serve port-forward. Each connection has a data stream and an error stream with the same request id."""
    errors: dict[str, Stream] = {}
    tasks = TaskSet("forward")
    running: set[asyncio.Future[None]] = set()
    try:
        while (stream := await session.opened.get()) is not None:
            request = stream.headers.get("requestid", "")
            if stream.headers.get("streamtype") == "error":
                errors[request] = stream
            elif request in errors:
                task = tasks.spawn(_forward_connection(stream, errors.pop(request), connect), stream.headers["port"])
                running.add(task)
                task.add_done_callback(running.discard)
        if running:  # The client has left, but the servers may not have read its last data yet.
            await asyncio.wait(running)
    finally:
        await tasks.close()


async def _forward_connection(data: Stream, errors: Stream, connect: Connect) -> None:
    port = data.headers["port"]
    with contextlib.suppress(ConnectionError):  # the client has left
        try:
            reader, writer = await connect(int(port))
        except (OSError, ValueError, RuntimeCallError) as error:
            await errors.write(f"error forwarding port {port}: {error}".encode())
        else:
            sending = asyncio.create_task(_copy_to_socket(data, writer))
            try:
                while block := await reader.read(BLOCK_BYTES):
                    await data.write(block)
            finally:
                sending.cancel()
                writer.close()
        finally:
            data.discard()
        await errors.finish()
        await data.finish()


async def _copy_to_socket(source: Stream, writer: asyncio.StreamWriter) -> None:
    with contextlib.suppress(OSError):  # the server has closed the connection; the other direction ends too
        while block := await source.read():
            writer.write(block)
            await writer.drain()
        writer.write_eof()
    source.discard()

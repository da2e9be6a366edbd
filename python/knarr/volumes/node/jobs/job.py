"""One running job, and its connections to the master that has asked for it.

The response to the master's request is a stream of JSON lines: `progress`, `connect`, and finally `result` or `error`.
`connect` asks the master for a channel. A channel is an upgraded request to the node's server, and needs no extra port:

    restic or rsync --loopback--> agent --loopback--> node server <--TLS-- master
"""

import asyncio
import secrets
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, closing, contextmanager, suppress
from typing import Final

from knarr.kits.tasks import TaskSet
lazy from knarr.volumes.node.jobs.messages import Message

RELAY_BYTES: Final = 256 << 10
_ACCEPTED: Final = b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: knarr-channel\r\n\r\n"

Gate = Callable[[bytes], Awaitable[None]]
"""Gets each chunk of data that a local program sends, and may delay it."""


class JobError(Exception):
    def __init__(self, message: str, hint: str = "") -> None:
        super().__init__(message)
        self.hint = hint


class Job[Request]:
    """A running job, with its request and its messages for the master.

    channel_urls: maps each channel's secret to the local URL to which the node's server forwards the channel.
    """

    def __init__(self, request: Request, channel_urls: dict[str, str]) -> None:
        self.request: Final = request
        self.messages: asyncio.Queue[Message] = asyncio.Queue()
        self.received_bytes = 0
        self._channel_urls = channel_urls

    def report(self, progress: str) -> None:
        if self.messages.empty():  # Skip the report while the master reads slowly.
            self.messages.put_nowait({"progress": progress})

    async def open_channel(self, key: str) -> socket.socket:
        """Ask the master for a connection to the endpoint `key`."""
        loop, secret = asyncio.get_running_loop(), secrets.token_hex(16)
        with _listen() as listener:
            self._channel_urls[secret] = f"http://127.0.0.1:{listener.getsockname()[1]}/{secret}"
            try:
                self.messages.put_nowait({"connect": secret, "key": key})
                while True:
                    channel, _ = await loop.sock_accept(listener)
                    if await _accept_upgrade(channel, secret):
                        return channel
            finally:
                del self._channel_urls[secret]

    @asynccontextmanager
    async def local_port(self, key: str, gate: Gate | None = None) -> AsyncIterator[int]:
        """Listen on a loopback port, and relay its connections to the master's endpoint `key`. Yields the port.

        Any local process can connect to the port, so the endpoint must authenticate its clients.
        """
        tasks = TaskSet("volume-channels")

        async def accept() -> None:
            while True:
                local, _ = await asyncio.get_running_loop().sock_accept(listener)
                tasks.spawn(self._relay(local, key, gate))

        with _listen() as listener:
            tasks.spawn(accept())
            try:
                yield listener.getsockname()[1]
            finally:
                await tasks.close()

    async def _relay(self, local: socket.socket, key: str, gate: Gate | None) -> None:
        async def count(piece: bytes) -> None:
            self.received_bytes += len(piece)

        with closing(local), closing(await self.open_channel(key)) as channel:
            local.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await asyncio.gather(_copy(local, channel, gate), _copy(channel, local, count))


@contextmanager
def _listen() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        yield listener


async def _accept_upgrade(channel: socket.socket, secret: str) -> bool:
    """Accept the node server's upgrade request. If it lacks the secret, close the connection and return False."""
    loop, head, is_accepted = asyncio.get_running_loop(), b"", False
    try:
        with suppress(ConnectionError):
            while b"\r\n\r\n" not in head and len(head) < 4096 and (piece := await loop.sock_recv(channel, 4096)):
                head += piece
            if head.startswith(f"GET /{secret} ".encode()):
                channel.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                await loop.sock_sendall(channel, _ACCEPTED)
                is_accepted = True
    finally:
        if not is_accepted:
            channel.close()
    return is_accepted


async def _copy(source: socket.socket, target: socket.socket, gate: Gate | None) -> None:
    loop = asyncio.get_running_loop()
    with suppress(OSError):  # restic or rsync notices the lost connection, and reports it.
        while piece := await loop.sock_recv(source, RELAY_BYTES):
            if gate is not None:
                await gate(piece)
            await loop.sock_sendall(target, piece)
            await asyncio.sleep(0)  # The two calls above do not yield while data flows.
    with suppress(OSError):
        target.shutdown(socket.SHUT_WR)

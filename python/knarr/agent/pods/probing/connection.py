"""The connection of an HTTP probe. It reads a bounded number of bytes, and keeps them even after a connection reset."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import NamedTuple, cast

RESPONSE_BYTES_MAX = 128 << 10
"""The size limit of a response, including headers.

The timeout does not limit it, because the pod chooses the timeout.
"""


class ResponseError(Exception):
    """The response is malformed or incomplete."""


class Response(NamedTuple):
    status: int
    location: bytes
    length: int | None  # the length of the body, if the headers give it
    read_body: Callable[[int], Awaitable[bytes]]  # Reads up to this many bytes. Raises ResponseError, OSError.


class Connection(asyncio.Protocol):
    def __init__(self) -> None:
        self.read_count = 0
        self._buffer = bytearray()
        self._bytes_left = RESPONSE_BYTES_MAX
        self._changed = asyncio.Event()
        self._is_closed = False
        self._error: Exception | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        kept = data[: self._bytes_left]
        self._buffer += kept
        self._bytes_left -= len(kept)
        self._changed.set()
        if not self._bytes_left:
            self._error = ResponseError(f"the response is larger than {RESPONSE_BYTES_MAX >> 10} KiB")
            self._transport.abort()

    def connection_lost(self, error: Exception | None) -> None:
        self._is_closed = True
        self._error = self._error or error
        self._changed.set()

    def write(self, data: bytes) -> None:
        if not self._transport.is_closing():  # A server may respond and close before it has a request.
            self._transport.write(data)

    async def has_more(self, size: int = 1) -> bool:
        """Wait for `size` unread bytes. Returns False if the server closes the connection first."""
        while len(self._buffer) < size:
            if self._error is not None:
                raise self._error
            if self._is_closed:
                return False
            self._changed.clear()
            await self._changed.wait()
        return True

    async def read_up_to(self, size: int) -> bytes:
        await self.has_more(size)
        data = bytes(self._buffer[:size])
        del self._buffer[:size]
        self.read_count += 1
        return data

    async def read_exactly(self, size: int) -> bytes:
        data = await self.read_up_to(size)
        if len(data) < size:
            raise ResponseError("unexpected EOF")
        return data

    async def read_line(self) -> bytes:
        """Read a line with its line break."""
        searched = 0
        while (end := self._buffer.find(b"\n", searched)) < 0:
            searched = len(self._buffer)
            if not await self.has_more(searched + 1):
                raise ResponseError("unexpected EOF")
        return await self.read_up_to(end + 1)

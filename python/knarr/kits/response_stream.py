"""Writes a streamed response of the core's servers from an event loop, at the pace of the client."""

import asyncio
import time
from collections.abc import AsyncIterator
from typing import Final, Protocol

from knarr.kits.tasks import Backoff

CLIENT_CHECK_SECONDS: Final = 1.0
"""How often a silent stream checks whether its client is still there."""
WRITE_RETRY_SECONDS: Final = (0.001, 0.25)
"""The first and the longest wait for a client that reads slowly."""
PIECE_BYTES_MAX: Final = 128 << 10
"""The largest write. This bounds memory, because the core buffers a fixed number of writes of any size."""


class Writer(Protocol):
    @property
    def closed(self) -> bool: ...
    def try_write(self, data: bytes) -> bool | None: ...


async def write_stream(
    writer: Writer, chunks: AsyncIterator[bytes], keep_alive: bytes = b"", stall_seconds: float | None = None
) -> None:
    """Write chunks until they end or the client disconnects, then close the iterator.

    `keep_alive` is written while no chunks arrive. A client that reads nothing for `stall_seconds` is dropped.
    """
    following = asyncio.ensure_future(_next_chunk(chunks))
    try:
        while True:
            done, _ = await asyncio.wait((following,), timeout=CLIENT_CHECK_SECONDS)
            chunk = following.result() if done else keep_alive
            if chunk is None or writer.closed or not await _write(writer, chunk, stall_seconds):
                return
            if done:
                following = asyncio.ensure_future(_next_chunk(chunks))
    finally:
        following.cancel()
        await asyncio.gather(following, return_exceptions=True)
        if close := getattr(chunks, "aclose", None):
            await close()


async def _next_chunk(chunks: AsyncIterator[bytes]) -> bytes | None:
    return await anext(chunks, None)


async def _write(writer: Writer, chunk: bytes, stall_seconds: float | None) -> bool:
    """Write a chunk. Returns False if the client is gone.

    This polls instead of blocking in a thread, because a slow client could hold that thread forever.
    """
    for start in range(0, len(chunk), PIECE_BYTES_MAX):
        piece, backoff = chunk[start : start + PIECE_BYTES_MAX], Backoff(*WRITE_RETRY_SECONDS)
        began = time.monotonic()
        while (written := writer.try_write(piece)) is None:  # the core does not signal free space
            if stall_seconds is not None and time.monotonic() - began > stall_seconds:
                return False
            await asyncio.sleep(backoff.next())
        if not written:
            return False
    return True

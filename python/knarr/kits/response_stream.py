"""Writes a streamed response of the core's servers from an event loop, at the pace of the client."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Final, Protocol

from knarr.kits.tasks import Backoff

CLIENT_CHECK_SECONDS: Final = 1.0
"""How often a silent stream checks whether its client is still there."""
WRITE_RETRY_SECONDS: Final = (0.001, 0.25)
"""The first and the longest wait for a client that reads slowly."""
PIECE_BYTES_MAX: Final = 128 << 10
"""The core buffers a fixed number of pieces, whatever their size."""


class Writer(Protocol):
    @property
    def closed(self) -> bool: ...
    def try_write(self, data: bytes) -> bool | None: ...


async def pump(writer: Writer, chunks: AsyncIterator[bytes], keep_alive: bytes = b"") -> None:
    """Returns when the chunks end or the client leaves, and closes them. keep_alive: is written while none arrive."""
    following = asyncio.ensure_future(_next(chunks))
    try:
        while True:
            done, _ = await asyncio.wait((following,), timeout=CLIENT_CHECK_SECONDS)
            chunk = following.result() if done else keep_alive
            if chunk is None or writer.closed or not await _write(writer, chunk):
                return
            if done:
                following = asyncio.ensure_future(_next(chunks))
    finally:
        following.cancel()
        await asyncio.gather(following, return_exceptions=True)
        if close := getattr(chunks, "aclose", None):
            await close()


async def _next(chunks: AsyncIterator[bytes]) -> bytes | None:
    return await anext(chunks, None)


async def _write(writer: Writer, chunk: bytes) -> bool:
    """Returns whether the client is still there. It waits without a thread, which a client could keep forever."""
    for start in range(0, len(chunk), PIECE_BYTES_MAX):
        piece, backoff = chunk[start : start + PIECE_BYTES_MAX], Backoff(*WRITE_RETRY_SECONDS)
        while (written := writer.try_write(piece)) is None:  # noqa: ASYNC110 - the core has no event for this
            await asyncio.sleep(backoff.next())
        if not written:
            return False
    return True

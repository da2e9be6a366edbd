"""Holds back the calls of a runtime while it restarts, and tells when a pod has failed to start."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any

from knarr.kits.tasks import Latch

from . import RuntimeCallError

STARTS = ("run_sandbox", "create_container", "start_container")
DRAIN_SECONDS = 10.0
"""How long a restart waits for the starts in progress."""


class CallGate:
    def __init__(self) -> None:
        self.on_failed_start: Callable[[], None] = lambda: None
        self._open, self._start_ended = asyncio.Event(), Latch()
        self._open.set()
        self._starts = 0

    async def call(self, name: str, method: Callable[..., Awaitable[Any]], /, *arguments: Any, **keywords: Any) -> Any:
        await self._open.wait()
        if name not in STARTS:
            return await method(*arguments, **keywords)
        self._starts += 1
        try:
            return await method(*arguments, **keywords)
        except RuntimeCallError:
            self.on_failed_start()
            raise
        finally:
            self._starts -= 1
            self._start_ended.set()

    @asynccontextmanager
    async def closed(self) -> AsyncIterator[None]:
        self._open.clear()
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(DRAIN_SECONDS):
                    while self._starts:
                        await self._start_ended.wait()
            yield
        finally:
            self._open.set()

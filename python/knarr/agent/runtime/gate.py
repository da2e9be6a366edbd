"""Holds back calls to a runtime while the runtime restarts, and reports when a pod has failed to start."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any

from knarr.kits.patience import patient_timeout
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
        self.responses = 0  # how many calls have succeeded

    async def call(self, name: str, method: Callable[..., Awaitable[Any]], /, *arguments: Any, **keywords: Any) -> Any:
        await self._open.wait()
        call = partial(method, *arguments, **keywords)
        result = await (self._start(call) if name in STARTS else call())
        self.responses += 1
        return result

    async def _start(self, call: Callable[[], Awaitable[Any]]) -> Any:
        self._starts += 1
        try:
            return await call()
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
                async with patient_timeout(DRAIN_SECONDS, "the starts in progress"):
                    while self._starts:
                        await self._start_ended.wait()
            yield
        finally:
            self._open.set()

"""Waits for the core in an asyncio loop."""

import asyncio
from collections.abc import Callable
from typing import Any
from weakref import WeakKeyDictionary

from knarr._core import Completions

_queues: WeakKeyDictionary[asyncio.AbstractEventLoop, Completions] = WeakKeyDictionary()


def completion_queue(loop: asyncio.AbstractEventLoop) -> Completions:
    """The event loop's queue of results, created at the first use."""
    found = _queues.get(loop)
    if found is None:
        found = _queues[loop] = Completions()
        loop.add_reader(found.fileno(), found.run)
    return found


class AsyncioWire:
    """Waits in the current event loop."""

    def __init__(self) -> None:
        self._loop: asyncio.AbstractEventLoop | None = None
        self._completions: Completions | None = None

    async def do(self, method: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        loop = asyncio.get_running_loop()
        if loop is not self._loop:
            self._loop, self._completions = loop, completion_queue(loop)
        future = loop.create_future()
        pending = method((self._completions, future), *arguments, **options)
        try:
            return await future
        except asyncio.CancelledError:
            pending.cancel()
            raise

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

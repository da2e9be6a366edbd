"""Keeps the work on a pod's files off the event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

T = TypeVar("T")

THREADS_MAX = 512
"""Two for each pod of a full node; they start on demand. A few large volumes would fill asyncio's own pool, which the
node's network and cgroups need."""

_threads = ThreadPoolExecutor(THREADS_MAX, "volumes")


def in_disk_thread(work: Callable[[], T]) -> asyncio.Future[T]:
    """Run a blocking call whose duration depends on what a pod has written."""
    return asyncio.get_running_loop().run_in_executor(_threads, work)


class DiskQueue:
    """Runs one pod's blocking calls in order. A call that has begun ends before the next one, even if its caller is
    cancelled, so a late setup cannot mount something after the teardown."""

    def __init__(self) -> None:
        self._turn = asyncio.Lock()

    async def run(self, work: Callable[[], T]) -> T:
        await self._turn.acquire()
        running = in_disk_thread(work)
        running.add_done_callback(lambda _: self._turn.release())
        return await asyncio.shield(running)

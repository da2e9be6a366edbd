"""Keeps the work on a pod's files off the event loop."""

import asyncio
from collections.abc import Callable
from concurrent.futures import Executor

from ..pools import threads

BLOCKING_THREADS = threads(128, "volumes")
"""Threads for calls that may hang, as on NFS. A namespace's share has a thread for each pod of a full node."""
WRITE_THREADS, SCAN_THREADS = threads(2, "volume-files"), threads(2, "disk-usage")
"""These threads write API volumes and measure directories. They are few, because they compete for the GIL."""


def in_disk_thread[T](work: Callable[[], T], pool: Executor = BLOCKING_THREADS) -> asyncio.Future[T]:
    """Run a blocking file operation in a thread that counts against the current namespace's share."""
    return asyncio.get_running_loop().run_in_executor(pool, work)


class DiskQueue:
    """Runs one pod's blocking calls in order. A call that has begun ends before the next one, even if its caller is
    cancelled, so a late setup cannot mount something after the teardown."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()

    async def run[T](self, work: Callable[[], T], pool: Executor = BLOCKING_THREADS) -> T:
        await self._lock.acquire()
        running = in_disk_thread(work, pool)
        running.add_done_callback(lambda _: self._lock.release())
        return await asyncio.shield(running)

"""A controller's work queue. It contains each key once, gives a key to one worker at a time, and retries failures
with back-off.

    add(key) --> ready --> worker takes it --> done(key): again if it was added meanwhile
       ^                       |
       +--- timer <--- retry (5 ms doubling to 1,000 s) or requeue_after

The delays are those of client-go `util/workqueue/default_rate_limiters.go`.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from typing import Final

from knarr.controllers.runtime.metrics import QueueMetrics

_RETRY_FIRST: Final = 0.005  # seconds
_RETRY_MAX: Final = 1000.0  # seconds


class WorkQueue:
    def __init__(self, metrics: QueueMetrics | None = None) -> None:
        self._metrics = metrics or QueueMetrics()
        self._ready: deque[str] = deque()
        self._dirty: dict[str, float] = {}  # with the time at which each was added
        self._active: set[str] = set()
        self._failures: dict[str, int] = {}
        # stored with their times, because uvloop's handle of a timer that is due at once does not know its time
        self._timers: dict[str, tuple[float, asyncio.Handle]] = {}
        self._waiters: deque[asyncio.Future[None]] = deque()

    def __len__(self) -> int:
        return len(self._ready)

    def idle(self) -> bool:
        """There is nothing to do, and nothing is being done; timers do not count."""
        return not self._dirty and not self._active

    def add(self, key: str) -> None:
        if key in self._dirty:
            return
        self._dirty[key] = time.monotonic()
        self._metrics.adds += 1
        self._metrics.depth = len(self._dirty)
        if key not in self._active:
            self._ready.append(key)
            self._wake()

    def add_after(self, key: str, seconds: float) -> None:
        """Add it later; of several times, the earliest counts."""
        loop = asyncio.get_running_loop()
        when = loop.time() + seconds
        if key in self._timers:
            before, timer = self._timers[key]
            if before <= when:
                return
            timer.cancel()
        self._timers[key] = when, loop.call_later(seconds, self._due, key)

    async def take(self) -> str:
        while not self._ready:
            waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._waiters.append(waiter)
            await waiter
        key = self._ready.popleft()
        self._metrics.waited(time.monotonic() - self._dirty.pop(key))
        self._metrics.depth = len(self._dirty)
        self._active.add(key)
        return key

    def done(self, key: str) -> None:
        self._active.discard(key)
        if key in self._dirty:
            self._ready.append(key)
            self._wake()

    def retry(self, key: str) -> float:
        """Add it again after the key's back-off, which is returned."""
        failures = self._failures.get(key, 0)
        self._failures[key] = failures + 1
        self._metrics.retries += 1
        seconds: float = min(_RETRY_FIRST * 2 ** min(failures, 30), _RETRY_MAX)
        self.add_after(key, seconds)
        return seconds

    def forget(self, key: str) -> None:
        self._failures.pop(key, None)

    def close(self) -> None:
        for _, timer in self._timers.values():
            timer.cancel()
        self._timers.clear()
        self._metrics.depth = 0

    def _due(self, key: str) -> None:
        self._timers.pop(key, None)
        self.add(key)

    def _wake(self) -> None:
        while self._waiters:
            waiter = self._waiters.popleft()
            if not waiter.done():
                waiter.set_result(None)
                return

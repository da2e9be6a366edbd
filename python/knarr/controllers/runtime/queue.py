"""A controller's work queue. It contains each key once, gives a key to one worker at a time, and retries failures
with back-off. Namespaces take turns, and the keys of one namespace keep their order.

    add(key) --> ready --> worker takes it --> done(key): again if it was added meanwhile
       ^                       |
       +--- timer <--- retry (5 ms doubling to 60 s) or requeue_after

The shortest delay is client-go's, and the longest is that of Kubernetes' Job controller. No watch reports when a quota
or a webhook stops refusing a write, so a workload may stay down for up to the longest delay afterwards.
"""

import asyncio
import contextvars
import math
import time
from collections import Counter, OrderedDict, deque
from collections.abc import Callable, Coroutine
from typing import Any, Final

from knarr.controllers.runtime.metrics import QueueMetrics

_RETRY_MIN: Final = 0.005  # seconds
_RETRY_MAX: Final = 60.0  # seconds


class WorkQueue:
    """A queue of keys that serves namespaces round-robin.

    namespace_of: maps a key to its namespace.
    busy: once this many keys are in progress, further workers only serve namespaces that have no key in progress.
    """

    def __init__(
        self,
        metrics: QueueMetrics | None = None,
        namespace_of: Callable[[str], str] = lambda key: "",
        busy: float = math.inf,
    ) -> None:
        self._metrics = metrics or QueueMetrics()
        self._namespace_of = namespace_of
        self._soft_limit = busy
        self._ready: OrderedDict[str, deque[str]] = OrderedDict()  # by namespace, in the order of their turns
        self._ready_count = 0
        self._dirty: dict[str, float] = {}  # queued key -> when it was added
        self._active: dict[str, str] = {}  # key in progress -> its namespace
        self._active_counts: Counter[str] = Counter()  # by namespace
        self._failures: dict[str, int] = {}
        # Each timer is stored with its deadline, because uvloop's handle has no deadline if the timer is already due.
        self._timers: dict[str, tuple[float, asyncio.Handle]] = {}
        self._waiters: deque[asyncio.Future[None]] = deque()

    def __len__(self) -> int:
        return self._ready_count

    @property
    def active_count(self) -> int:
        """How many keys are being processed."""
        return len(self._active)

    def idle(self) -> bool:
        """Whether no key is queued or being processed; timers do not count."""
        return not self._dirty and not self._active

    def deadlines(self) -> dict[str, float]:
        """When each key's timer ends, on the loop's clock."""
        return {key: when for key, (when, _) in self._timers.items()}

    def add(self, key: str) -> None:
        if key in self._dirty:
            return
        self._dirty[key] = time.monotonic()
        self._metrics.adds += 1
        self._metrics.depth = len(self._dirty)
        if key not in self._active:
            self._enqueue(key)

    def add_after(self, key: str, seconds: float) -> None:
        """Add the key after a delay. If it already has a timer, the earlier deadline wins."""
        loop = asyncio.get_running_loop()
        when = loop.time() + seconds
        if key in self._timers:
            before, timer = self._timers[key]
            if before <= when:
                return
            timer.cancel()
        self._timers[key] = when, loop.call_later(seconds, self._on_timer, key)

    async def take(self) -> str:
        while (namespace := self._next_namespace()) is None:
            waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._waiters.append(waiter)
            await waiter
        keys = self._ready.pop(namespace)
        key = keys.popleft()
        self._ready_count -= 1
        if keys:
            self._ready[namespace] = keys
        self._metrics.waited(time.monotonic() - self._dirty.pop(key))
        self._metrics.depth = len(self._dirty)
        self._active[key] = namespace
        self._active_counts[namespace] += 1
        self._wake_worker()
        return key

    def namespace(self, key: str) -> str:
        """The namespace of a key that is being processed."""
        return self._active[key]

    def done(self, key: str) -> None:
        namespace = self._active.pop(key)
        self._active_counts[namespace] -= 1
        if not self._active_counts[namespace]:
            del self._active_counts[namespace]
        if key in self._dirty:
            self._enqueue(key)
        else:
            self._wake_worker()

    def retry(self, key: str) -> float:
        """Requeue the key after its back-off. Returns the delay in seconds."""
        failures = self._failures.get(key, 0)
        self._failures[key] = failures + 1
        self._metrics.retries += 1
        seconds: float = min(_RETRY_MIN * 2 ** min(failures, 30), _RETRY_MAX)
        self.add_after(key, seconds)
        return seconds

    def forget(self, key: str) -> None:
        self._failures.pop(key, None)

    def close(self) -> None:
        for _, timer in self._timers.values():
            timer.cancel()
        self._timers.clear()
        self._metrics.depth = 0

    def _on_timer(self, key: str) -> None:
        self._timers.pop(key, None)
        self.add(key)

    def _enqueue(self, key: str) -> None:
        self._ready.setdefault(self._namespace_of(key), deque()).append(key)
        self._ready_count += 1
        self._wake_worker()

    def _next_namespace(self) -> str | None:
        for namespace in self._ready:  # skips at most one namespace per worker
            if len(self._active) < self._soft_limit or namespace not in self._active_counts:
                return namespace
        return None

    def _wake_worker(self) -> None:
        while self._waiters and self._next_namespace() is not None:
            waiter = self._waiters.popleft()
            if not waiter.done():
                waiter.set_result(None)
                return


class WorkerPool:
    """Starts up to `size_max` workers as they are needed. Most controllers never need more than two."""

    def __init__(
        self, group: asyncio.TaskGroup, work: Callable[[WorkerPool], Coroutine[Any, Any, None]], size_max: int
    ) -> None:
        self._group = group
        self._work = work
        self._size = 0
        self._size_max = size_max
        self._context = contextvars.copy_context()  # A worker must not inherit another worker's context.

    def keep_one_free(self, busy_count: int) -> None:
        if self._size <= busy_count and self._size < self._size_max:
            self._size += 1
            self._group.create_task(self._work(self), context=self._context.copy())

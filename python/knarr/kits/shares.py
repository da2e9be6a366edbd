"""Pools in which each tenant has a share. A pool limits concurrent calls, threads, a rate, or an amount such as bytes.

A task names its tenant once, in `TENANT`. Child tasks inherit `TENANT`, so they automatically use that tenant's share.
"""

import asyncio
import threading
from collections import Counter, deque
from collections.abc import AsyncIterator, Callable, Hashable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import asynccontextmanager
from contextvars import ContextVar
from functools import cached_property, partial
from typing import Any

from knarr.kits.cpu_share import TenantRate

TENANT: ContextVar[str] = ContextVar("tenant", default="")
"""The tenant of the current task. "" is the process itself, which has a share on top of a pool's size."""


def _tenant_or_current(tenant: str | None) -> str:
    return TENANT.get() if tenant is None else tenant


class _TenantQueues[T]:
    """Picks the next item from the tenant with the fewest running items. Tied tenants take turns."""

    def __init__(self, size: int, share: int) -> None:
        self._size = size
        self._share = share
        self._running: Counter[str] = Counter()
        self._waiting: dict[str, deque[T]] = {}

    def put(self, tenant: str, item: T) -> None:
        self._waiting.setdefault(tenant, deque()).append(item)

    def start(self) -> tuple[str, T] | None:
        running = self._running
        has_room = running.total() - running[""] < self._size
        ready = [each for each in self._waiting if running[each] < self._share and (has_room or not each)]
        if not ready:
            return None
        tenant = min(ready, key=running.__getitem__)
        queue = self._waiting.pop(tenant)
        item = queue.popleft()
        if queue:
            self._waiting[tenant] = queue
        running[tenant] += 1
        return tenant, item

    def finish(self, tenant: str) -> None:
        self._running[tenant] -= 1
        if not self._running[tenant]:
            del self._running[tenant]


class FairSlots:
    """A semaphore with `size` slots, of which one tenant holds at most `share`. For one event loop."""

    def __init__(self, size: int, share: int) -> None:
        self._queues: _TenantQueues[asyncio.Future[None]] = _TenantQueues(size, share)

    @asynccontextmanager
    async def hold(self, tenant: str | None = None) -> AsyncIterator[None]:
        """Hold a slot of this tenant, or by default of the current task's tenant."""
        tenant = _tenant_or_current(tenant)
        granted = asyncio.get_running_loop().create_future()
        self._queues.put(tenant, granted)
        self._grant()
        try:
            await granted
            yield
        finally:
            granted.cancel()  # no effect once the task has the slot
            if not granted.cancelled():
                self._queues.finish(tenant)
                self._grant()

    def _grant(self) -> None:
        while (started := self._queues.start()) is not None:
            tenant, waiter = started
            if waiter.cancelled():
                self._queues.finish(tenant)
            else:
                waiter.set_result(None)


class FairThreads(ThreadPoolExecutor):
    """A pool of `size` threads, started on demand. One tenant uses at most `share` of them.

    A call counts towards the share until it returns, even if its caller has stopped waiting. A call never runs if it is
    cancelled while queued.
    """

    def __init__(self, size: int, share: int, name: str) -> None:
        super().__init__(size + share, name)
        self._queues: _TenantQueues[tuple[Future[Any], Callable[[], object]]] = _TenantQueues(size, share)
        self._queues_lock = threading.Lock()

    def submit[**P, T](self, work: Callable[P, T], /, *arguments: P.args, **keywords: P.kwargs) -> Future[T]:
        return self.submit_for(TENANT.get(), partial(work, *arguments, **keywords))

    def submit_for[T](self, tenant: str, work: Callable[[], T]) -> Future[T]:
        """Run `work` in this tenant's share. With a share of 1, a tenant's calls run in order."""
        result: Future[T] = Future()
        with self._queues_lock:
            self._queues.put(tenant, (result, work))
            started = self._queues.start()
        if started is not None:
            super().submit(self._run, started)
        return result

    def _run(self, started: tuple[str, tuple[Future[Any], Callable[[], object]]] | None) -> None:
        while started is not None:
            tenant, (result, work) = started
            if result.set_running_or_notify_cancel():
                try:
                    result.set_result(work())
                except BaseException as error:  # noqa: BLE001 - the caller gets the error
                    result.set_exception(error)
            with self._queues_lock:
                self._queues.finish(tenant)
                started = self._queues.start()


class FairRate(TenantRate):
    """A `TenantRate` that the tasks of one event loop can await. The tenant defaults to the current task's tenant."""

    @cached_property
    def _waiters(self) -> FairSlots:
        return FairSlots(size=1 << 30, share=1)

    def charge(self, cost: float, tenant: str | None = None, *, took_seconds: float = 0.0) -> None:
        super().charge(cost, _tenant_or_current(tenant), took_seconds=took_seconds)

    def delay(self, tenant: str | None = None) -> float:
        return super().delay(_tenant_or_current(tenant))

    async def wait(self, tenant: str | None = None) -> None:
        """Wait until the tenant is out of debt. Its tasks continue in order, at most one per event loop iteration."""
        async with self._waiters.hold(tenant):
            await asyncio.sleep(self.delay(tenant))
            while delay := self.delay(tenant):  # noqa: ASYNC110 - work that had begun earlier can add to the debt
                await asyncio.sleep(delay)

    @asynccontextmanager
    async def computing(self) -> AsyncIterator[None]:
        """Wait until the tenant is out of debt, then charge it for the block's CPU time. The block must not await."""
        await self.wait()
        with self.charging(TENANT.get()):
            yield


class FairBudget:
    """A budget of `size` units, such as bytes. One tenant gets at most `share`. Even when the whole budget is taken,
    each tenant still gets `minimum`."""

    def __init__(self, size: int, share: int, minimum: int = 0) -> None:
        self.size = size
        self.share = share
        self._minimum = minimum
        self._held: dict[tuple[str, Hashable], int] = {}
        self._used: Counter[str] = Counter()
        self._total = 0

    def fits(self, tenant: str, more: int) -> bool:
        used = self._used[tenant] + more
        return more <= 0 or used <= self._minimum or (used <= self.share and self._total + more <= self.size)

    def held(self, tenant: str, holder: Hashable) -> int:
        return self._held.get((tenant, holder), 0)

    def request(self, tenant: str, holder: Hashable, amount: int) -> bool:
        """Set a holder's amount if it fits in the budget. Returns whether the amount was set."""
        fits = self.fits(tenant, amount - self.held(tenant, holder))
        if fits:
            self.set(tenant, holder, amount)
        return fits

    def set(self, tenant: str, holder: Hashable, amount: int) -> None:
        """Set a holder's amount, whether or not it fits. 0 releases it."""
        more = amount - self._held.pop((tenant, holder), 0)
        self._total += more
        self._used[tenant] += more
        if amount:
            self._held[tenant, holder] = amount
        if not self._used[tenant]:
            del self._used[tenant]

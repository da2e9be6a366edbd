"""Shares CPU time among tenants. Each tenant has a token bucket, which is charged after the work is done.

All sharing of CPU time uses this algorithm. A tenant in debt waits before its next work. `shares.FairRate` implements
that wait for event loops. This module does not import asyncio, because the server's process does not load asyncio.
"""

import math
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

BURST_CPU_SECONDS = 1.0
CONTENTION_SECONDS = 10.0
DELAY_SECONDS_MAX = 5.0
"""The longest delay of a request. It is capped, so that one expensive request does not make the next one time out."""


class _Debt(NamedTuple):
    repaid_at: float
    work_began_at: float  # the start of the work that was charged last


class TenantRate:
    """A thread-safe token bucket for each tenant, with the size `burst` and the refill rate `per_second`.

    only_if_contended: a tenant waits only if another tenant has made a request recently. That period begins
    CONTENTION_SECONDS before the tenant's last work started, because long work keeps others from making requests.
    delay_max: the longest wait, in seconds. Any debt beyond that is forgiven.
    """

    def __init__(
        self,
        per_second: float,
        burst: float,
        clock: Callable[[], float] = time.monotonic,
        *,
        only_if_contended: bool = False,
        delay_max: float = math.inf,
    ) -> None:
        self._per_second = per_second
        self._burst_seconds = burst / per_second
        self._clock = clock
        self._only_if_contended = only_if_contended
        self._delay_max = delay_max
        self._lock = threading.RLock()
        self._debts: dict[str, _Debt] = {}
        self._last_tenant: str | None = None
        self._last_request_at = -math.inf
        self._other_request_at = -math.inf  # the last request of any tenant other than the most recent tenant

    def record_request(self, tenant: str) -> None:
        with self._lock:
            if tenant != self._last_tenant:
                self._last_tenant = tenant
                self._other_request_at = self._last_request_at
            self._last_request_at = self._clock()

    def is_contended(self, tenant: str, at: float) -> bool:
        """Whether another tenant has made a request after the time `at - CONTENTION_SECONDS`."""
        with self._lock:
            rival_at = self._other_request_at if tenant == self._last_tenant else self._last_request_at
        return at - rival_at < CONTENTION_SECONDS

    def charge(self, cost: float, tenant: str, *, took_seconds: float = 0.0) -> None:
        """Charge a tenant for its work.

        took_seconds: how long ago the work began.
        """
        with self._lock:
            now = self._clock()
            if tenant not in self._debts:
                self._debts = {each: debt for each, debt in self._debts.items() if debt.repaid_at > now}
            earlier = self._debts.get(tenant)
            repaid_at = (now if earlier is None else max(earlier.repaid_at, now)) + cost / self._per_second
            self._debts[tenant] = _Debt(min(repaid_at, now + self._burst_seconds + self._delay_max), now - took_seconds)

    def delay(self, tenant: str) -> float:
        """The seconds that the tenant must wait before its next work."""
        debt = self._debts.get(tenant)
        if debt is None or (self._only_if_contended and not self.is_contended(tenant, debt.work_began_at)):
            return 0.0
        return max(debt.repaid_at - self._burst_seconds - self._clock(), 0.0)

    @contextmanager
    def charging(self, tenant: str) -> Iterator[None]:
        """Charge the CPU time that this thread uses in the block."""
        began_at = self._clock()
        cpu_before = time.thread_time()
        try:
            yield
        finally:
            self.charge(time.thread_time() - cpu_before, tenant, took_seconds=self._clock() - began_at)


class CpuShare(TenantRate):
    """A TenantRate for requests that a client waits for. A tenant gets at most `cores` while others are active."""

    def __init__(self, cores: float, clock: Callable[[], float] = time.monotonic) -> None:
        super().__init__(cores, BURST_CPU_SECONDS, clock, only_if_contended=True, delay_max=DELAY_SECONDS_MAX)

"""A limit on each tenant's CPU time that applies only while tenants compete."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

BURST_CPU_SECONDS = 1.0
CONTENTION_SECONDS = 10.0
DELAY_SECONDS_MAX = 5.0
"""The longest delay. It is capped, so that one expensive request does not make the next one time out."""


class CpuShare:
    """Limits a tenant to `cores` after a burst, while another tenant is active. It is thread-safe."""

    def __init__(
        self,
        cores: float,
        clock: Callable[[], float] = time.monotonic,
        cpu_clock: Callable[[], float] = time.thread_time,
    ) -> None:
        self._cores, self._clock, self._cpu_clock = cores, clock, cpu_clock
        self._burst_seconds = BURST_CPU_SECONDS / cores
        self._lock = threading.Lock()
        self._repaid_at: dict[str, float] = {}
        self._last_tenant: str | None = None
        self._last_request_at = self._other_request_at = -math.inf

    def record_request(self, tenant: str) -> None:
        with self._lock:
            if tenant != self._last_tenant:
                self._last_tenant, self._other_request_at = tenant, self._last_request_at
            self._last_request_at = self._clock()

    def delay(self, tenant: str) -> float:
        """The seconds that the tenant must wait before it computes again."""
        with self._lock:
            rival_at = self._other_request_at if tenant == self._last_tenant else self._last_request_at
            allowed_at = self._repaid_at.get(tenant, -math.inf) - self._burst_seconds
            return max(min(allowed_at, rival_at + CONTENTION_SECONDS) - self._clock(), 0.0)

    @contextmanager
    def charging(self, tenant: str) -> Iterator[None]:
        """Charge the CPU time that this thread uses in the block."""
        began = self._cpu_clock()
        try:
            yield
        finally:
            with self._lock:
                now = self._clock()
                self._repaid_at = {each: at for each, at in self._repaid_at.items() if at > now}
                repaid_at = self._repaid_at.get(tenant, now) + (self._cpu_clock() - began) / self._cores
                self._repaid_at[tenant] = min(repaid_at, now + self._burst_seconds + DELAY_SECONDS_MAX)

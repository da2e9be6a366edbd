"""Gives each namespace a share of the time of one network task.

A namespace that has used up its share waits. Its changes are coalesced and applied later, never dropped.
"""

import asyncio
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

from knarr.kits.shares import FairRate

CPU_SHARE = 0.1
BURST_CPU_SECONDS = 2.0
TURN_SECONDS = 0.02
"""How long a task computes before it lets the others run."""
ELEMENT_CPU_SECONDS, RULE_CPU_SECONDS = 30e-6, 100e-6
"""The estimated CPU cost in libnftables and the kernel. Namespaces share a transaction, so it cannot be measured."""


class Pacer:
    """Tracks a task's CPU time per namespace. `charged_seconds` is the total."""

    def __init__(
        self, clock: Callable[[], float] = time.monotonic, cpu_clock: Callable[[], float] = time.thread_time
    ) -> None:
        self._rate = FairRate(CPU_SHARE, BURST_CPU_SECONDS, clock)
        self._cpu_clock = cpu_clock
        self.charged_seconds = 0.0

    def delay(self, namespace: str) -> float:
        """Return the seconds until the namespace may continue."""
        return self._rate.delay(namespace)

    def charge(self, namespace: str, cpu_seconds: float) -> None:
        self.charged_seconds += cpu_seconds
        self._rate.charge(cpu_seconds, namespace)

    @contextmanager
    def charging(self, namespace: str) -> Iterator[None]:
        began = self._cpu_clock()
        try:
            yield
        finally:
            self.charge(namespace, self._cpu_clock() - began)

    def charging_steps(self, namespace: str, steps: Iterable[None]) -> Iterator[None]:
        """Charges the namespace for the CPU time of a generator's steps, but not for the time between the steps."""
        used = 0.0
        began = self._cpu_clock()
        for _ in steps:
            used += self._cpu_clock() - began
            yield
            began = self._cpu_clock()
        self.charge(namespace, used + self._cpu_clock() - began)


class ResumeTimer:
    """Calls `resume` as soon as one of the waiting namespaces may continue."""

    def __init__(self, pacer: Pacer, resume: Callable[[], None]) -> None:
        self._pacer = pacer
        self._resume = resume
        self._timer: asyncio.TimerHandle | None = None

    def set(self, namespaces: Iterable[str]) -> None:
        if self._timer is not None:
            self._timer.cancel()
        delay = min(map(self._pacer.delay, namespaces), default=None)
        self._timer = None if delay is None else asyncio.get_running_loop().call_later(delay, self._resume)


async def run_cooperatively(steps: Iterable[None]) -> None:
    """Exhaust a generator, and let other tasks run in between."""
    began = time.monotonic()
    for _ in steps:
        if time.monotonic() - began > TURN_SECONDS:
            # Sleep instead of just yielding, because another task's request needs many iterations of the event loop.
            await asyncio.sleep(TURN_SECONDS / 10)
            began = time.monotonic()

"""Polls the free space of the node's disks, and enforces `disk_shares`. It scans files only on a nearly full disk."""

import asyncio
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Protocol

from knarr.kits.tasks import report_healthy
from knarr.kits.ticks import until_tick

from ..events import NodeRecorder
from ..pods.worker import PodWorker
from ..runtime import ContainerState, Runtime
from . import pressure
from .disk_accounting import DiskAccounting
from .disk_shares import FLOOR_FRACTION, FORECAST_SECONDS, GRACE_FRACTION, KILL_SECONDS, DiskShares, Forecast
from .pressure import NamespaceUsage, Observation

POLL_SECONDS, FAST_POLL_SECONDS = 1.0, 0.1


class Reclaimer(Protocol):
    """Frees disk space before any pod is evicted. The bin of local volumes has one."""

    @property
    def is_busy(self) -> bool: ...

    async def make_room(self, signals: Iterable[str], thresholds: Mapping[str, str]) -> list[str]:
        """Free space for these disk signals. Returns the signals for which pods must be evicted."""


@dataclass(frozen=True, kw_only=True)
class DiskMonitor:
    shares: DiskShares
    disk: DiskAccounting
    thresholds: Mapping[str, str]
    runtime: Runtime
    workers: Callable[[], Sequence[PodWorker]]
    recorder: NodeRecorder
    remove_garbage: Callable[[], Awaitable[object]]
    bin: Reclaimer
    report_changed: Callable[[], None]
    _forecasts: defaultdict[str, Forecast] = field(default_factory=lambda: defaultdict(Forecast))  # by signal

    async def run(self) -> None:
        while True:
            began = time.monotonic()
            interval = await self.check(began)
            report_healthy()
            await asyncio.sleep(max(until_tick(interval), time.monotonic() - began))  # Scan at most half of the time.

    async def check(self, now: float) -> float:
        """Measure the disks and enforce the shares. Returns the seconds until the next check."""
        shares, before = self.shares, self.shares.namespaces
        claims_before = shares.describe_claims()
        seen, unrelieved = await self._measure_after_reclaiming()
        for signal, disk in seen.items():
            self._forecasts[signal].record(disk.available, now)
        low = pressure.signals_below_threshold(self.thresholds, seen)
        # An existing shortage continues while the bin is being emptied. Otherwise a tenant could reset its growth
        # allowance by deleting a claim.
        short = {signal: seen[signal] for signal in low if signal in unrelieved or signal in shares.shortages}
        shares.update_signals(short, now)
        await self._shorten_grace_periods(short)  # Do not wait for the scan, which can be slow.
        for worker in self.workers() if short else ():
            if worker.namespace in before or (worker.pod.get("status") or {}).get("reason") == "Evicted":
                await worker.remove_dead()  # A writable layer lasts until its container is removed.
        if any(shares.shortages[signal].is_scan_due(disk, now) for signal, disk in short.items()):
            stats = {each.id: each for each in await self.runtime.stats()}
            usages = await self.disk.usage_by_signal(short, self.workers(), stats)
            for signal, disk in short.items():
                shares.shortages[signal].record_scan(usages[signal], disk, self._threshold(signal, disk), now)
            # Free space in the bin again before evicting, because a claim may have been deleted during the scan.
            for signal in await self.bin.make_room(short, self.thresholds):
                self._evict_victims(signal, short[signal], usages[signal], now)
            await self._shorten_grace_periods(short)
        shares.is_measured |= len(short) == len(low)
        if shares.namespaces != before or shares.describe_claims() != claims_before:
            self.report_changed()
        for name in set(shares.namespaces).difference(before):
            text = f"The disk is nearly full, and the namespace {name} has used up its share"
            self.recorder.node("Warning", pressure.BEYOND_SHARE_REASON, text)
            text = f"Pods that keep writing will be evicted: {shares.explain(name)}"
            for worker in self.workers():
                if worker.namespace == name and worker.is_running():
                    self.recorder.pod(worker.pod, "Warning", pressure.BEYOND_SHARE_REASON, text)
        is_filling = any(self._is_nearing_floor(each, disk, FORECAST_SECONDS) for each, disk in seen.items())
        return FAST_POLL_SECONDS if is_filling else POLL_SECONDS

    async def _measure_after_reclaiming(self) -> tuple[dict[str, Observation], list[str]]:
        """If a disk is low, delete the data that no pod needs.

        Returns all measurements, and the signals that are still low although nothing is left to delete.
        """
        seen = await self.disk.measure_signals()
        if not (low := pressure.signals_below_threshold(self.thresholds, seen)):
            return seen, []
        if not self.shares.shortages and not self.bin.is_busy:
            await self.remove_garbage()
        unrelieved = await self.bin.make_room(low, self.thresholds)
        return await self.disk.measure_signals(), unrelieved

    def _threshold(self, signal: str, disk: Observation) -> int:
        return pressure.threshold_value(self.thresholds[signal], disk.capacity)

    def _is_nearing_floor(self, signal: str, disk: Observation, seconds: float) -> bool:
        """Whether the free amount is falling, and will be below the floor in `seconds`."""
        soon = self._forecasts[signal].available_in(seconds)
        return signal in self.thresholds and soon < min(disk.available, self._threshold(signal, disk) * FLOOR_FRACTION)

    async def _shorten_grace_periods(self, short: Mapping[str, Observation]) -> None:
        to_kill = set[str]()
        for signal, disk in short.items():
            soon = self._forecasts[signal].available_in(FORECAST_SECONDS)
            if soon >= self._threshold(signal, disk) * GRACE_FRACTION and self.shares.is_within_reserve(signal, disk):
                continue
            for worker in self.workers():
                if worker.uid in self.shares.shortages[signal].evicted:
                    worker.end_grace_period()
                    if self._is_nearing_floor(signal, disk, KILL_SECONDS):
                        to_kill |= {c.id for c in worker.containers.values() if c.state is ContainerState.RUNNING}
        if not to_kill:
            return
        # A container that hangs must not stall the monitor. Its worker keeps trying, and reports errors.
        with suppress(TimeoutError):
            async with asyncio.timeout(KILL_SECONDS):
                await asyncio.gather(*(self.runtime.stop_container(c, 0) for c in to_kill), return_exceptions=True)

    def _evict_victims(self, signal: str, disk: Observation, usage: NamespaceUsage, now: float) -> None:
        shortage = self.shares.shortages[signal]
        victims = shortage.select_victims(usage, disk.capacity, not self.shares.is_within_reserve(signal, disk))
        shortage.evicted |= victims
        text = f"The node was low on resource: {pressure.resource(signal)}, and "
        for worker in self.workers():
            if worker.uid in victims and not worker.ended:
                self.shares.record_eviction(worker.pod, now)
                worker.evict_gracefully(signal, text + self.shares.explain(worker.namespace), disruption=True)

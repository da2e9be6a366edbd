"""Polls the free space of the node's disks, and enforces `disk_shares`. It scans files only on a nearly full disk."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass

from knarr.kits.tasks import report_healthy

from ..events import NodeRecorder
from ..pods.worker import PodWorker
from ..runtime import Runtime
from . import pressure
from .disk_accounting import DiskAccounting
from .disk_shares import GRACE_FRACTION, DiskShares
from .pressure import NamespaceUsage, Observation

POLL_SECONDS = 1.0


@dataclass(frozen=True, kw_only=True)
class DiskMonitor:
    shares: DiskShares
    disk: DiskAccounting
    thresholds: Mapping[str, str]
    runtime: Runtime
    workers: Callable[[], Sequence[PodWorker]]
    recorder: NodeRecorder
    remove_garbage: Callable[[], Awaitable[object]]
    namespaces_changed: Callable[[], None]

    async def run(self) -> None:
        while True:
            began = time.monotonic()
            await self.check(began)
            report_healthy()
            await asyncio.sleep(max(POLL_SECONDS, time.monotonic() - began))  # Scan at most half of the time.

    async def check(self, now: float) -> None:
        shares, before = self.shares, self.shares.namespaces
        short = await self._signals_below_threshold()
        if short and not shares.shortages:
            await self.remove_garbage()
            short = await self._signals_below_threshold()
        shares.update_signals(short, now)
        urgent = [signal for signal, disk in short.items() if self._is_reserve_running_out(signal, disk, now)]
        self._end_grace_periods(urgent)  # Do not wait for the scan, which can be slow.
        for worker in self.workers() if short else ():
            if worker.namespace in before or (worker.pod.get("status") or {}).get("reason") == "Evicted":
                await worker.remove_dead()  # A writable layer lasts until its container is removed.
        if any(shares.shortages[signal].is_scan_due(disk, now) for signal, disk in short.items()):
            stats = {each.id: each for each in await self.runtime.stats()}
            usages = await self.disk.usage_by_signal(short, self.workers(), stats)
            for signal, disk in short.items():
                shares.shortages[signal].record_scan(usages[signal], disk, self._threshold(signal, disk), now)
            for signal, disk in short.items():
                self._evict_victims(signal, disk, usages[signal], now)
            self._end_grace_periods(urgent)
        shares.is_measured = True
        if shares.namespaces != before:
            self.namespaces_changed()
        for name in set(shares.namespaces).difference(before):
            text = f"The disk is nearly full, and the namespace {name} has used up its share"
            self.recorder.node("Warning", pressure.BEYOND_SHARE_REASON, text)
            text = f"Pods that keep writing will be evicted: {shares.explain(name)}"
            for worker in self.workers():
                if worker.namespace == name and worker.is_running():
                    self.recorder.pod(worker.pod, "Warning", pressure.BEYOND_SHARE_REASON, text)

    def _threshold(self, signal: str, disk: Observation) -> int:
        return pressure.threshold_value(self.thresholds[signal], disk.capacity)

    def _is_reserve_running_out(self, signal: str, disk: Observation, now: float) -> bool:
        soon = self.shares.shortages[signal].forecast_available(disk, now)
        return soon < self._threshold(signal, disk) * GRACE_FRACTION or not self.shares.is_within_reserve(signal, disk)

    def _end_grace_periods(self, signals: Sequence[str]) -> None:
        for worker in self.workers() if signals else ():
            if any(worker.uid in self.shares.shortages[signal].evicted for signal in signals):
                worker.end_grace_period()

    async def _signals_below_threshold(self) -> dict[str, Observation]:
        seen = await self.disk.measure_signals()
        return {signal: seen[signal] for signal in pressure.signals_below_threshold(self.thresholds, seen)}

    def _evict_victims(self, signal: str, disk: Observation, usage: NamespaceUsage, now: float) -> None:
        shortage = self.shares.shortages[signal]
        victims = shortage.select_victims(usage, disk.capacity, not self.shares.is_within_reserve(signal, disk))
        shortage.evicted |= victims
        text = f"The node was low on resource: {pressure.resource(signal)}, and "
        for worker in self.workers():
            if worker.uid in victims and not worker.ended:
                self.shares.record_eviction(worker.pod, now)
                worker.evict_gracefully(signal, text + self.shares.explain(worker.namespace), disruption=True)

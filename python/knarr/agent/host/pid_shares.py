"""Gives each namespace a share of the process ids that pods may use.

Pods are grouped by QoS class, so a namespace has no cgroup to limit. Instead, the unused part of the namespace's share
is divided among its pods at short intervals. Each pod's `pids.max` is set to the pod's usage plus its portion.
"""

import asyncio
import time
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from knarr.conventions.pod_causes import share_message
from knarr.kits.tasks import Latch, report_healthy
from knarr.kits.ticks import until_tick

from ..runtime import Limits
from .cgroups import Cgroups

SHARE = 7 / 8
"""A namespace may use this fraction of the ids that other namespaces leave."""
BURST = 1024
"""A pod's minimum headroom while its namespace has pids left, because servers start many threads at once."""
SANDBOX_PIDS = 16
"""The number of pids that runc needs to create a sandbox."""
PERIOD_SECONDS, BATCH_SECONDS = 2.0, 0.2


def compute_pid_limits(total: int, namespaces: Mapping[str, str], used: Mapping[str, int]) -> dict[str, int]:
    """Return the limit of each pod. All mappings have the pods' cgroups as keys."""
    pod_counts = Counter(namespaces.values())
    held = Counter[str]()
    for path, namespace in namespaces.items():
        held[namespace] += used[path]
    free = total - held.total()
    limits = {}
    for path, namespace in namespaces.items():
        left = max(int((free + held[namespace]) * SHARE) - held[namespace], 0)
        limits[path] = used[path] + max(left // pod_counts[namespace], min(left, BURST))
    return limits


@dataclass
class PidShares:
    cgroups: Cgroups
    total: Callable[[], int]
    pod_max: int | None
    namespaces: Callable[[], Mapping[str, str]]  # maps each pod's cgroup to its namespace
    _limits: dict[str, int] = field(default_factory=dict)
    _changed: Latch = field(default_factory=Latch)

    async def configure_pod(self, path: str, limits: Limits) -> None:
        """Create or update a pod's cgroup. Raises OSError."""

        def configure() -> None:
            self.cgroups.create(path, limits, self.pod_max)
            self._write(path, self._limits.get(path, BURST))

        await asyncio.to_thread(configure)
        self._changed.set()

    def check_sandbox_headroom(self, path: str) -> None:
        """Raises OSError if the pod's limit is too low for a sandbox. The runtime's own error would not say why."""
        if self._limits.get(path, BURST) < SANDBOX_PIDS:
            raise OSError(share_message("process ids"))

    def rebalance(self, namespaces: Mapping[str, str]) -> None:
        """Recompute and write all limits, even unchanged ones, because a systemd reload resets them. Blocks."""
        self._limits = compute_pid_limits(
            self.total(), namespaces, {path: self.cgroups.processes(path) for path in namespaces}
        )
        for path, limit in self._limits.items():
            self._write(path, limit)

    def _write(self, path: str, limit: int) -> None:
        self.cgroups.limit_processes(path, min(limit, self.pod_max or limit))

    async def run(self) -> None:
        while True:
            if (namespaces := self.namespaces()) or self._limits:
                await asyncio.to_thread(self.rebalance, namespaces)
            report_healthy()
            earliest = time.monotonic() + BATCH_SECONDS
            if await self._changed.wait(until_tick(PERIOD_SECONDS)):
                await asyncio.sleep(earliest - time.monotonic())

"""Weights and limits of the cgroups above the pods: one for all pods, and one for each lower QoS class.

Guaranteed pods compete for CPU with the Burstable and BestEffort groups. Every pod must get the CPU that it requested.
So the Burstable group's weight is the sum of its pods' weights, and the BestEffort group has the minimum weight.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from knarr.kits.tasks import Latch, report_failure, report_healthy

from ..host.cgroups import Cgroups, missing_controller_message, qos_class_path, root_path
from ..pods.resources import SHARES_MIN, pod_total, qos_class, shares
from ..runtime import CgroupDriver, Limits

if TYPE_CHECKING:
    from ..pods import v1

SYNC_SECONDS = 10.0
BATCH_SECONDS = 0.5
"""Pods that arrive within this time cause one update."""

Settings = tuple[Limits, int | None]
"""A cgroup's CPU and memory settings, and its pid limit."""


def _burstable_weight(pods: Iterable[v1.Pod]) -> Settings:
    requested = sum(pod_total(pod["spec"], "requests")["cpu"] for pod in pods if qos_class(pod) == "Burstable")
    return Limits(cpu_shares=shares(requested)), None


@dataclass(frozen=True)
class QosGroups:
    cgroups: Cgroups
    instance: str
    driver: CgroupDriver
    unreserved: Callable[[], Mapping[str, int]]  # the resources for all pods together
    pods: Callable[[], Iterable[v1.Pod]]  # the pods that have not ended
    pods_changed: Latch
    _applied: dict[str, Settings] = field(default_factory=dict)

    def _desired_settings(self) -> dict[str, Settings]:
        instance, driver, total = self.instance, self.driver, self.unreserved()
        memory = total["memory"] if self.cgroups.has("memory") else 0
        pids = total["pid"] if self.cgroups.has("pids") else None
        everything = Limits(cpu_shares=shares(total["cpu"]), memory=memory), pids
        return {
            root_path(instance, driver): everything,
            qos_class_path(instance, "Guaranteed", driver): everything,
            qos_class_path(instance, "Burstable", driver): _burstable_weight(self.pods()),
            qos_class_path(instance, "BestEffort", driver): (Limits(cpu_shares=SHARES_MIN), None),
        }

    async def prepare(self) -> None:
        """Create the top group before any pod: its files show what the kernel supports."""
        path = root_path(self.instance, self.driver)
        with suppress(OSError):  # `run` retries and reports the error.
            await self._apply(path, self._desired_settings()[path])

    async def sync(self) -> None:
        """Create the groups and write what has changed. Raises OSError."""
        for path, settings in self._desired_settings().items():
            await self._apply(path, settings)

    async def _apply(self, path: str, settings: Settings) -> None:
        if self._applied.get(path) != settings:
            await asyncio.to_thread(self.cgroups.create, path, *settings)
            self._applied[path] = settings

    async def run(self) -> None:
        while True:
            await self.sync()
            if missing := [name for name in ("cpu", "memory") if not self.cgroups.has(name)]:
                report_failure(missing_controller_message(missing[0]))
            else:
                report_healthy()
            await asyncio.sleep(BATCH_SECONDS)
            await self.pods_changed.wait(SYNC_SECONDS)

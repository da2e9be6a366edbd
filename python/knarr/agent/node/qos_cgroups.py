"""Weights and limits of the cgroups above the pods: one for all pods, and one for each lower QoS class.

Guaranteed pods compete for CPU with the Burstable and BestEffort groups. Every pod must get the CPU that it requested.
So the Burstable group's weight is the sum of its pods' weights, and the BestEffort group has the minimum weight.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from knarr.kits.tasks import Latch, report_failure, report_healthy

from ..host.cgroups import Cgroups, legacy_burstable_path, missing_controller_message, qos_class_path, root_path
from ..pods.resources import SHARES_MIN, pod_total, qos_class, shares
from ..runtime import CgroupDriver, Limits

if TYPE_CHECKING:
    from ..pods import v1

SYNC_SECONDS = 10.0
BATCH_SECONDS = 0.5
"""Pods that arrive within this time cause one update."""

Settings = tuple[Limits, int | None]
"""A cgroup's CPU and memory settings, and its pid limit."""


def _weight_of(pods: Iterable[v1.Pod], *classes: str) -> Settings:
    requested = sum(pod_total(pod["spec"], "requests")["cpu"] for pod in pods if qos_class(pod) in classes)
    return Limits(cpu_shares=shares(requested)), None


@dataclass(frozen=True)
class QosGroups:
    cgroups: Cgroups
    instance: str
    driver: CgroupDriver
    unreserved: Callable[[], Mapping[str, int]]  # the resources for all pods together
    pods: Callable[[], Iterable[v1.Pod]]  # the pods that have not ended
    pods_changed: Latch
    legacy_uids: Collection[str] = ()  # the pods in legacy slices
    _applied: dict[str, Settings] = field(default_factory=dict)

    def _desired_settings(self) -> dict[str, Settings]:
        instance, driver, total = self.instance, self.driver, self.unreserved()
        legacy: list[v1.Pod] = []
        current: list[v1.Pod] = []
        for pod in self.pods():
            (legacy if self.legacy_uids and pod["metadata"]["uid"] in self.legacy_uids else current).append(pod)
        memory = total["memory"] if self.cgroups.has("memory") else 0
        pids = total["pid"] if self.cgroups.has("pids") else None
        everything = Limits(cpu_shares=shares(total["cpu"]), memory=memory), pids
        settings: dict[str, Settings] = {
            root_path(instance, driver): everything,
            qos_class_path(instance, "Guaranteed", driver): everything,
            qos_class_path(instance, "Burstable", driver): _weight_of(current, "Burstable"),
            qos_class_path(instance, "BestEffort", driver): (Limits(cpu_shares=SHARES_MIN), None),
        }
        # The legacy groups compete for CPU with `kubepods` as a whole. So give `kubepods` only the weight of its own
        # pods' requests. Otherwise it would outweigh the legacy groups.
        if legacy:
            settings[qos_class_path(instance, "Guaranteed", driver)] = _weight_of(current, "Guaranteed", "Burstable")
            settings[legacy_burstable_path(instance)] = _weight_of(legacy, "Burstable")
        return settings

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

"""Resizes one pod: requests resources from the node and applies them. `resize` has the decisions."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from ..runtime import Container, ContainerState, RuntimeCallError
from . import resize
from .observed import reported_statuses
from .podspec import cgroup
from .resize import ResizeCondition, Resources
from .resources import container_limits, pod_limits
from .shared import WorkerContext

RETRY_SECONDS = 5.0
"""Time until a deferred or failed resize is tried again."""


@dataclass
class Resizer:
    shared: WorkerContext
    uid: str
    wanted: dict[str, Any]
    restart: Callable[[Container, str], None]  # restarts a container, with this message in the Event
    record_event: Callable[[str, str], None]
    allocated: dict[str, Resources] = field(default_factory=dict)  # the allocated resources, by container name
    applied: dict[str, Resources] = field(default_factory=dict)  # the resources in effect, by container id
    pending: ResizeCondition | None = None
    progress: ResizeCondition | None = None
    due: float = 0.0

    def __post_init__(self) -> None:
        self.allocated = {c["name"]: c.get("resources") or {} for c in resize.resizable_containers(self.wanted)}
        self.allocated |= resize.allocated_resources(self.wanted)
        for entry in reported_statuses(self.wanted.get("status") or {}):
            if entry.get("containerID") and entry.get("resources"):
                self.applied[entry["containerID"].partition("://")[2]] = entry["resources"]

    def update_pod(self, pod: dict[str, Any]) -> dict[str, Any]:
        """Store a new revision of the pod, and return it with the allocated resources."""
        self.wanted = pod
        return resize.with_allocated_resources(pod, self.allocated)

    def allocate(self, pod: dict[str, Any], now: float) -> dict[str, Any]:
        """Allocate the requested resources and return the pod with them. If the node has no room, return `pod`."""
        if resize.with_allocated_resources(self.wanted, self.allocated) is self.wanted:
            self.pending = None
            return pod
        if self.pending is not None and now < self.due:
            return pod
        self.pending = self.shared.check_resize(self.uid, self.wanted)
        if self.pending is not None:
            self.due = now + RETRY_SECONDS
            return pod
        self.allocated = {c["name"]: c.get("resources") or {} for c in resize.resizable_containers(self.wanted)}
        self.progress = ResizeCondition("", "")
        self.due = 0.0
        return {**self.wanted, "status": pod.get("status") or {}}

    def started(self, container_id: str, resources: Resources | None) -> None:
        self.applied[container_id] = resources or {}

    def outdated_containers(
        self, pod: Mapping[str, Any], containers: Mapping[str, Container]
    ) -> list[tuple[Any, Container]]:
        """Running containers whose resources differ from the allocated ones, with their specs."""
        if len(self.applied) > len(containers):
            self.applied = {key: value for key, value in self.applied.items() if key in containers}
        running = {c.name: c for c in containers.values() if c.state is ContainerState.RUNNING}
        found = []
        for spec in resize.resizable_containers(pod):
            container = running.get(spec["name"])
            if container is None:
                continue
            has = self.applied.setdefault(container.id, spec.get("resources") or {})
            if not resize.same_resources(has, spec.get("resources")):
                found.append((spec, container))
        return found

    def wake_at(self) -> float:
        return self.due if self.pending is not None or (self.progress and self.progress.reason) else math.inf

    async def finish(self, pod: Mapping[str, Any]) -> None:
        """Set the final limits of the pod's cgroup, after all containers have been resized."""
        if self.shared.pid_shares is not None:
            await self.shared.pid_shares.configure_pod(cgroup(pod, self.shared.facts()), pod_limits(pod))
        self.progress = None
        self.record_event("ResizeCompleted", resize.completion_message(pod))

    async def apply(self, pod: Mapping[str, Any], outdated: list[tuple[Any, Container]]) -> None:
        """Apply the allocated resources to running containers."""
        shared, facts = self.shared, self.shared.facts()
        before = {spec["name"]: self.applied[container.id] for spec, container in outdated}
        try:
            await self._check_memory(outdated)
            if shared.pid_shares is not None:
                old = pod_limits(resize.with_allocated_resources(dict(pod), before))
                await shared.pid_shares.configure_pod(cgroup(pod, facts), resize.max_limits(old, pod_limits(pod)))
            for spec, container in outdated:
                if resize.needs_restart(spec, self.applied[container.id]):
                    self.restart(container, f"Container {spec['name']} resize requires restart")
                    continue
                limits = container_limits(pod, spec, facts.memory_capacity, facts.unified)
                await shared.runtime.update_container(container.id, limits)
                self.applied[container.id] = spec.get("resources") or {}
        except (RuntimeCallError, OSError) as error:
            self.progress = ResizeCondition(resize.ERROR, str(error))
            self.due = shared.clock() + RETRY_SECONDS

    async def _check_memory(self, outdated: list[tuple[Any, Container]]) -> None:
        """Raise RuntimeCallError if a new memory limit is below the container's usage, which would get it killed."""
        limits = {c.id: resize.lowered_memory_limit(spec, self.applied[c.id]) for spec, c in outdated}
        if not any(limits.values()):
            return
        used = {stats.id: stats.working_set for stats in await self.shared.runtime.stats()}
        for _, container in outdated:
            if 0 < limits[container.id] <= used.get(container.id, 0):
                raise RuntimeCallError(
                    f'cannot decrease memory limits: attempting to set container "{container.name}" memory limit '
                    f"({limits[container.id]}) below current usage ({used[container.id]})"
                )

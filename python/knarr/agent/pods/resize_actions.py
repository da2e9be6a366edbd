"""Resizes one pod: requests resources from the node and applies them. The module `resize` makes the decisions."""

import asyncio
import math
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from ..runtime import Container, ContainerState, Limits, RuntimeCallError
from . import resize
from .observed import reported_statuses
from .podspec import cgroup
from .resize import POD_LEVEL, DeferredResize, ResizeCondition
from .resources import container_limits, init_and_main_containers, pod_limits
from .shared import WorkerContext

if TYPE_CHECKING:
    from . import v1

RETRY_SECONDS = 5.0
"""Time until a deferred or failed resize is tried again."""


class Resizer:
    """Carries out the in-place resizes of one pod.

    restart: restarts a container, with the given message in the Event. record_event: takes type, reason and message.
    """

    def __init__(
        self,
        shared: WorkerContext,
        pod: v1.Pod,
        restart: Callable[[Container, str], None],
        record_event: Callable[[str, str, str], None],
    ) -> None:
        self._shared, self._wanted, self._restart, self._record_event = shared, pod, restart, record_event
        self._allocated = resize.requested_resources(pod) | resize.allocated_resources(pod)
        self._applied_pod_level = self._allocated[POD_LEVEL]
        self._widened: Limits | None = None  # the limits of the pod's cgroup while containers are being resized
        self._allocate_at = self.apply_at = 0.0
        self.pending: ResizeCondition | None = None
        self.progress: ResizeCondition | None = None
        self.deferred: DeferredResize | None = None
        status = pod.get("status") or {}
        allocated = self.update_pod(pod)
        self.applied: dict[
            str, v1.ResourceRequirements
        ] = {  # the resources in effect, with inherited limits, by container id
            entry["containerID"].partition("://")[2]: resize.effective_resources(allocated, entry)
            for entry in reported_statuses(status)
            if entry.get("containerID") and "resources" in entry
        }
        self.totals = resize.status_totals(allocated)
        if not resize.same_resources(status.get("resources", self.totals["resources"]), self.totals["resources"]):
            # An earlier agent has not finished a resize.
            self.totals["resources"] = status["resources"]
            self.progress = ResizeCondition(_generation(pod))

    def update_pod(self, pod: v1.Pod) -> v1.Pod:
        """Store a new revision of the pod, and return it with the allocated resources."""
        self._wanted = pod
        return resize.with_allocated_resources(pod, self._allocated)

    def allocate(self, pod: v1.Pod, now: float) -> v1.Pod:
        """Allocate the requested resources and return the updated pod. Without room on the node, return `pod` as is."""
        wanted, generation = self._wanted, _generation(self._wanted)
        if resize.with_allocated_resources(wanted, self._allocated) is wanted:
            self.pending = self.deferred = None
            return pod
        if self.pending is not None and self.pending.generation == generation and now < self._allocate_at:
            return pod
        request = DeferredResize(wanted, now if self.deferred is None else self.deferred.since)
        if (rejection := self._shared.check_resize(request)) is not None:
            reason = resize.INFEASIBLE if rejection.reason == resize.INFEASIBLE else resize.DEFERRED
            if self.pending is None or (self.pending.generation, self.pending.reason) != (generation, reason):
                message = resize.event_message(rejection.reason, wanted, generation, rejection.message)
                self._record_event("Warning", f"Resize{reason}", message)
            self.pending, self.deferred = ResizeCondition(generation, reason, rejection.message), request
            self._allocate_at = now + RETRY_SECONDS
            return pod
        self._allocated = resize.requested_resources(wanted)
        self.totals = resize.status_totals(wanted) | {"resources": self.totals["resources"]}
        self.pending, self.deferred, self.progress, self.apply_at = None, None, ResizeCondition(generation), 0.0
        self._record_event("Normal", "ResizeStarted", resize.event_message("started", wanted, generation))
        return {**wanted, "status": pod.get("status") or {}}

    def started(self, container_id: str, pod: v1.Pod, spec: v1.Container) -> None:
        self.applied[container_id] = resize.effective_resources(pod, spec)

    def outdated_containers(
        self, pod: v1.Pod, containers: Mapping[str, Container]
    ) -> list[tuple[v1.Container, Container]]:
        """Running containers whose resources differ from the allocated ones. Their specs include inherited limits."""
        if len(self.applied) > len(containers):
            self.applied = {key: value for key, value in self.applied.items() if key in containers}
        running = {c.name: c for c in containers.values() if c.state is ContainerState.RUNNING}
        outdated: list[tuple[v1.Container, Container]] = []
        for spec in init_and_main_containers(pod):
            if (container := running.get(spec["name"])) is not None:
                wanted = resize.effective_resources(pod, spec)
                if not resize.same_resources(self.applied.setdefault(container.id, wanted), wanted):
                    outdated.append(({**spec, "resources": wanted}, container))
        if outdated and self.progress is None:
            self.progress = ResizeCondition(_generation(pod))
        return outdated

    def wake_at(self, now: float) -> float:
        allocate_at = math.inf if self.pending is None else self._allocate_at
        return min(allocate_at, self.apply_at if self.apply_at > now else math.inf)

    async def advance(
        self, pod: v1.Pod, outdated: list[tuple[v1.Container, Container]], progress: ResizeCondition
    ) -> None:
        """Resize the outdated containers. If there are none, give the pod's cgroup its final limits."""
        try:
            await (self._resize_containers(pod, outdated) if outdated else self._resize_pod(pod))
        except (RuntimeCallError, OSError) as error:
            if self.progress is not progress:  # A newer resize has been allocated meanwhile.
                return
            if not progress.reason:
                message = resize.event_message("error", pod, progress.generation, str(error))
                self._record_event("Warning", "ResizeError", message)
            self.progress = ResizeCondition(progress.generation, resize.ERROR, str(error))
            self.apply_at = self._shared.clock() + RETRY_SECONDS
        else:
            if not outdated and self.progress is progress:
                self.progress = None
                message = resize.event_message("completed", pod, progress.generation)
                self._record_event("Normal", "ResizeCompleted", message)

    async def _resize_pod(self, pod: v1.Pod) -> None:
        shared, path, limits = self._shared, cgroup(pod, self._shared.facts()), pod_limits(pod)
        if shared.cgroups is not None and shared.pid_shares is not None:
            if 0 < limits.memory < (used := await asyncio.to_thread(shared.cgroups.working_set, path)):
                raise _below_usage("pod", limits.memory, used)
            await shared.pid_shares.configure_pod(path, limits)
        self._widened, self._applied_pod_level = None, pod["spec"].get("resources") or {}
        self.totals = self.totals | {"resources": resize.status_totals(pod)["resources"]}

    async def _resize_containers(self, pod: v1.Pod, outdated: list[tuple[v1.Container, Container]]) -> None:
        shared, facts = self._shared, self._shared.facts()
        before = {spec["name"]: self.applied[container.id] for spec, container in outdated}
        await self._check_memory(outdated)
        if shared.pid_shares is not None:
            old = resize.with_allocated_resources(pod, before | {POD_LEVEL: self._applied_pod_level})
            widened = resize.max_limits(self._widened or pod_limits(old), pod_limits(pod))
            await shared.pid_shares.configure_pod(cgroup(pod, facts), widened)
            self._widened = widened
        for spec, container in outdated:
            if resize.needs_restart(spec, before[spec["name"]]):
                self._restart(container, f"Container {spec['name']} resize requires restart")
                continue
            limits = container_limits(pod, resize.for_update(spec), facts.memory_capacity, facts.unified)
            await shared.runtime.update_container(container.id, limits)
            self.applied[container.id] = spec["resources"]

    async def _check_memory(self, outdated: list[tuple[v1.Container, Container]]) -> None:
        """Raise RuntimeCallError if a new memory limit is below current usage. The limit would kill the container."""
        limits = {c.id: resize.lowered_memory_limit(spec, self.applied[c.id]) for spec, c in outdated}
        if not any(limits.values()):
            return
        used = {stats.id: stats.working_set for stats in await self._shared.runtime.stats()}
        for _, container in outdated:
            if 0 < limits[container.id] <= used.get(container.id, 0):
                raise _below_usage(f'container "{container.name}"', limits[container.id], used[container.id])


def _generation(pod: v1.Pod) -> int:
    return int(pod["metadata"].get("generation", 0))


def _below_usage(what: str, limit: int, used: int) -> RuntimeCallError:
    text = f"attempting to set {what} memory limit ({limit}) below current usage ({used})"
    return RuntimeCallError(f"cannot decrease memory limits: {text}")

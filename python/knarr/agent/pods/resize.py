"""In-place resize of pods: the resources that a spec asks for, those the node has allocated, and those in effect. Pure.

    spec  --enough room on the node?-->  allocated  --cgroups and runtime-->  applied
            not now: Deferred                         (or a restart, if the container's resizePolicy says so)
            never: Infeasible

The rest of the agent sees the allocated resources (`with_allocated_resources`). After an agent restart, they
are read from the pod's status. Source: Kubernetes, pkg/kubelet/allocation/allocation_manager.go,
kuberuntime_manager.go (computePodResizeAction).
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from fractions import Fraction
from typing import Any, NamedTuple

from knarr.kits.text.quantity import milli_value, resource_amount, whole_value

from ..runtime import Limits
from .admission import FIT_HANDLERS, PodRequirements, admit, demands
from .observed import reported_statuses
from .resources import is_sidecar

Resources = Mapping[str, Any]
NAMES = ("cpu", "memory")
PENDING, IN_PROGRESS = "PodResizePending", "PodResizeInProgress"
DEFERRED, INFEASIBLE, ERROR = "Deferred", "Infeasible", "Error"


class ResizeCondition(NamedTuple):
    """Why a resize is not finished: reason and message of the condition."""

    reason: str
    message: str


def resizable_containers(pod: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
    """Yield the pod's sidecars and main containers."""
    yield from (c for c in pod["spec"].get("initContainers") or () if is_sidecar(c))
    yield from pod["spec"]["containers"]


def request_and_limit(resources: Resources | None, name: str) -> tuple[Fraction, Fraction]:
    """Return the request and the limit of one resource, each 0 if it is not set."""
    resources = resources or {}
    return resource_amount(resources.get("requests"), name), resource_amount(resources.get("limits"), name)


def same_resources(one: Resources | None, other: Resources | None) -> bool:
    return one == other or all(request_and_limit(one, name) == request_and_limit(other, name) for name in NAMES)


def allocated_resources(pod: Mapping[str, Any]) -> dict[str, Resources]:
    """Allocated resources by container, from the status of a pod that was running before the agent started."""
    found: dict[str, Resources] = {}
    entries = {entry["name"]: entry for entry in reported_statuses(pod.get("status") or {})}
    for container in resizable_containers(pod):
        entry = entries.get(container["name"]) or {}
        reported, spec = entry.get("resources") or {}, container.get("resources") or {}
        if "running" not in (entry.get("state") or {}) or not reported:
            continue
        requests = {**(reported.get("requests") or {}), **(entry.get("allocatedResources") or {})}
        allocated = dict(spec)
        for part, have in (("requests", requests), ("limits", reported.get("limits") or {})):
            if part in spec:
                allocated[part] = {**spec[part], **{name: have[name] for name in NAMES if name in have}}
        found[container["name"]] = allocated
    return found


def with_allocated_resources(pod: dict[str, Any], allocated: Mapping[str, Resources]) -> dict[str, Any]:
    """The pod with its allocated resources in the spec. Returns `pod` itself if nothing differs."""
    if all(
        same_resources(c.get("resources"), allocated.get(c["name"], c.get("resources")))
        for c in resizable_containers(pod)
    ):
        return pod
    spec = dict(pod["spec"])
    for field in ("containers", "initContainers"):
        if field in spec:
            spec[field] = [
                {**c, "resources": allocated[c["name"]]}
                if c["name"] in allocated and not same_resources(c.get("resources"), allocated[c["name"]])
                else c
                for c in spec[field]
            ]
    return {**pod, "spec": spec}


def check_resize(
    pod: Mapping[str, Any], node: Mapping[str, Any], others: Iterable[PodRequirements]
) -> ResizeCondition | None:
    """Why the node cannot provide what the spec asks for, or None. others: demands of the other pods."""
    own = demands(pod)
    allocatable = (node.get("status") or {}).get("allocatable") or {}
    cpu, memory = milli_value(resource_amount(allocatable, "cpu")), whole_value(resource_amount(allocatable, "memory"))
    lacking = ""
    if own.requests[1] > memory:
        lacking = f"memory, requested: {own.requests[1]}, capacity: {memory}"
    elif own.requests[0] > cpu:
        lacking = f"cpu, requested: {own.requests[0]}, capacity: {cpu}"
    if lacking:
        return ResizeCondition(INFEASIBLE, f"Node didn't have enough capacity: {lacking}")
    refused = admit(pod, node, others, FIT_HANDLERS)
    return None if refused is None else ResizeCondition(DEFERRED, refused.message)


def needs_restart(container: Mapping[str, Any], applied: Resources | None) -> bool:
    """Whether the resizePolicy requires a restart for this change."""
    policy = {p["resourceName"]: p.get("restartPolicy") for p in container.get("resizePolicy") or ()}
    wanted = container.get("resources")
    return any(
        policy.get(n) == "RestartContainer" and request_and_limit(wanted, n) != request_and_limit(applied, n)
        for n in NAMES
    )


def lowered_memory_limit(container: Mapping[str, Any], applied: Resources | None) -> int:
    """The new memory limit in bytes, if it is lower than the one in effect and is set without a restart; else 0."""
    (_, new), (_, old) = request_and_limit(container.get("resources"), "memory"), request_and_limit(applied, "memory")
    return whole_value(new) if (new < old or not old) and not needs_restart(container, applied) else 0


def max_limits(one: Limits, other: Limits) -> Limits:
    """Return the larger of each limit, which keeps the pod's cgroup above its containers during a resize."""

    def larger(a: int, b: int) -> int:
        return max(a, b) if a and b else 0

    return Limits(
        cpu_shares=max(one.cpu_shares, other.cpu_shares),
        cpu_quota=larger(one.cpu_quota, other.cpu_quota),
        cpu_period=one.cpu_period or other.cpu_period,
        memory=larger(one.memory, other.memory),
    )


def conditions(pending: ResizeCondition | None, progress: ResizeCondition | None) -> list[dict[str, str]]:
    """Return the conditions of a resize, without times. `progress` has a reason only after an error."""
    return [
        {"type": kind, "status": "True", **{key: text for key, text in why._asdict().items() if text}}
        for kind, why in ((PENDING, pending), (IN_PROGRESS, progress))
        if why is not None
    ]


def completion_message(pod: Mapping[str, Any]) -> str:
    """The message of the event ResizeCompleted."""
    reported = {
        field: [{"name": c["name"], "resources": c.get("resources") or {}} for c in pod["spec"].get(field) or ()]
        for field in ("initContainers", "containers")
    }
    return f"Pod resize completed: {json.dumps({k: v for k, v in reported.items() if v}, separators=(',', ':'))}"

"""In-place resize of pods: the resources that a spec asks for, those the node has allocated, and those in effect. Pure.

    spec  --enough room on the node?-->  allocated  --cgroups and runtime-->  applied
            not now: Deferred                         (or a restart, if the container's resizePolicy says so)
            never: Infeasible

The rest of the agent sees the allocated resources (`with_allocated_resources`). After an agent restart, they
are read from the pod's status. Source: Kubernetes, pkg/kubelet/allocation/allocation_manager.go,
kuberuntime_manager.go (computePodResizeAction).
"""

import json
from collections.abc import Iterable, Mapping
from dataclasses import replace
from fractions import Fraction
from typing import TYPE_CHECKING, Any, NamedTuple

from knarr.conventions.pod_amounts import Amounts, parse_amounts, peak_total, sum_amounts
from knarr.kits.text.quantity import milli_value, resource_amount, whole_value

from ..runtime import Limits
from .admission import FIT_HANDLERS, PodRequirements, admit, demands
from .observed import Rejection, reported_statuses
from .resources import CONTAINER_LISTS, Part, init_and_main_containers, qos_class

if TYPE_CHECKING:
    from . import v1

PARTS: tuple[Part, ...] = ("limits", "requests")
NAMES = ("cpu", "memory")
PENDING, IN_PROGRESS = "PodResizePending", "PodResizeInProgress"
DEFERRED, INFEASIBLE, ERROR = "Deferred", "Infeasible", "Error"
POD_LEVEL = ""
"""The key of `spec.resources` among the resources by container name."""


class ResizeCondition(NamedTuple):
    """Why a resize is not finished. `generation` is the pod generation that requested the resize."""

    generation: int
    reason: str = ""
    message: str = ""


class DeferredResize(NamedTuple):
    """A resize that waits for room. pod: has the requested resources. since: the Unix time when the wait began."""

    pod: v1.Pod
    since: float

    def rank(self) -> tuple[int, bool, float]:
        """Lower ranks get free resources first."""
        return -(self.pod["spec"].get("priority") or 0), qos_class(self.pod) != "Guaranteed", self.since


def requested_resources(pod: v1.Pod) -> dict[str, v1.ResourceRequirements]:
    by_name = {each["name"]: each.get("resources") or {} for each in init_and_main_containers(pod)}
    return by_name | {POD_LEVEL: pod["spec"].get("resources") or {}}


def effective_resources(pod: v1.Pod, container: v1.Container | v1.ContainerStatus) -> v1.ResourceRequirements:
    """The container's resources, with the pod-level limits where it has none."""
    own: v1.ResourceRequirements = container.get("resources") or {}
    shared, limits = (pod["spec"].get("resources") or {}).get("limits") or {}, own.get("limits") or {}
    inherited = {n: shared[n] for n in NAMES if resource_amount(shared, n) and not resource_amount(limits, n)}
    return {**own, "limits": limits | inherited} if inherited else own


def status_totals(pod: v1.Pod) -> v1.PodStatus:
    """Compute the status fields `resources` and `allocatedResources` from a pod's spec. They include overhead."""
    totals: v1.ResourceRequirements = {}
    for part in PARTS:
        if total := _total(pod["spec"], part):
            totals[part] = total
    if "requests" in totals:
        return {"resources": totals, "allocatedResources": totals["requests"]}
    return {"resources": totals}


def _total(spec: v1.PodSpec, part: Part) -> dict[str, str]:
    def amounts_of(owner: v1.Container | v1.PodSpec) -> Amounts:
        return parse_amounts((owner.get("resources") or {}).get(part))

    total, overhead = peak_total(spec, amounts_of) | amounts_of(spec), parse_amounts(spec.get("overhead"))
    if part == "limits":
        overhead = {name: amount for name, amount in overhead.items() if total.get(name)}
    return {name: str(amount) for name, amount in sum_amounts([total, overhead]).items()}


def request_and_limit(resources: v1.ResourceRequirements | None, name: str) -> tuple[Fraction, Fraction]:
    """Return the request and the limit of one resource, each 0 if it is not set."""
    resources = resources or {}
    return resource_amount(resources.get("requests"), name), resource_amount(resources.get("limits"), name)


def same_resources(one: v1.ResourceRequirements | None, other: v1.ResourceRequirements | None) -> bool:
    return one == other or all(request_and_limit(one, name) == request_and_limit(other, name) for name in NAMES)


def allocated_resources(pod: v1.Pod) -> dict[str, v1.ResourceRequirements]:
    """Allocated resources by container, from the status of a pod that was running before the agent started."""
    by_name: dict[str, v1.ResourceRequirements] = {}
    entries = {entry["name"]: entry for entry in reported_statuses(pod.get("status") or {})}
    for container in init_and_main_containers(pod):
        entry = entries.get(container["name"]) or {}
        reported, spec = entry.get("resources") or {}, container.get("resources") or {}
        if "resources" not in entry:
            continue
        requests = {**(reported.get("requests") or {}), **(entry.get("allocatedResources") or {})}
        allocated = spec.copy()
        for part in PARTS:
            have = requests if part == "requests" else reported.get("limits") or {}
            if part in spec:
                resizable = [name for name in NAMES if resource_amount(spec[part], name)]
                fixed = {name: amount for name, amount in spec[part].items() if name not in resizable}
                allocated[part] = fixed | {name: have[name] for name in resizable if name in have}
        by_name[container["name"]] = allocated
    shown = {name: entries[name]["resources"] for name in by_name}
    return by_name | {POD_LEVEL: _allocated_pod_level(pod, by_name, shown)}


def _allocated_pod_level(
    pod: v1.Pod, own: Mapping[str, v1.ResourceRequirements], shown: Mapping[str, v1.ResourceRequirements]
) -> v1.ResourceRequirements:
    """The allocated resources of the pod as a whole.

    own: the containers' own resources. shown: the resources in their statuses, which include inherited limits.
    """
    wanted: v1.ResourceRequirements = pod["spec"].get("resources") or {}
    status = pod.get("status") or {}
    if not wanted or "resources" not in status:
        return wanted
    overhead = parse_amounts(pod["spec"].get("overhead"))
    allocated: v1.ResourceRequirements = {}
    for part in PARTS:
        texts = status.get("allocatedResources") if part == "requests" else status["resources"].get("limits")
        totals = parse_amounts({name: texts[name] for name in wanted.get(part) or () if texts and name in texts})
        allocated[part] = {name: str(total and total - overhead.get(name, 0)) for name, total in totals.items()}
    # Without a pod-level limit, the status shows the sum of the containers' limits. Do not mistake that sum for a
    # pod-level limit, which containers would inherit.
    specs = (with_allocated_resources(pod, {**each, POD_LEVEL: {}})["spec"] for each in (own, shown))
    sums = [status["resources"].get("limits"), *(_total(spec, "limits") for spec in specs)]
    for name in NAMES:
        is_resized = resource_amount(allocated["limits"], name) != resource_amount(wanted.get("limits"), name)
        if is_resized and len({resource_amount(each, name) for each in sums}) == 1:
            allocated["limits"].pop(name, None)
    return allocated


def with_allocated_resources(pod: v1.Pod, allocated: Mapping[str, v1.ResourceRequirements]) -> v1.Pod:
    """The pod with its allocated resources in the spec. Returns `pod` itself if nothing differs."""
    requested = requested_resources(pod).items()
    changed = {name for name, wanted in requested if not same_resources(wanted, allocated.get(name, wanted))}
    if not changed:
        return pod
    spec = pod["spec"].copy()
    if POD_LEVEL in changed:
        spec["resources"] = allocated[POD_LEVEL]
    for field in CONTAINER_LISTS:
        if field in spec:
            spec[field] = [{**c, "resources": allocated[c["name"]]} if c["name"] in changed else c for c in spec[field]]
    return {**pod, "spec": spec}


def check_in_turn(
    request: DeferredResize,
    node: Mapping[str, Any],
    held: Mapping[str, PodRequirements],
    deferred: Iterable[DeferredResize],
) -> Rejection | None:
    """Check whether a resize fits. Deferred resizes that have precedence get their room first, if they fit.
    held: the demands of all pods, by uid."""
    reserved = dict(held)

    def check(pod: v1.Pod) -> Rejection | None:
        return check_resize(pod, node, (each for uid, each in reserved.items() if uid != pod["metadata"]["uid"]))

    if (rejection := check(request.pod)) is not None:
        return rejection
    for other in sorted(deferred, key=DeferredResize.rank):
        if other.rank() < request.rank() and check(other.pod) is None:
            uid = other.pod["metadata"]["uid"]
            larger = tuple(map(max, held[uid].requests, demands(other.pod).requests, strict=False))
            reserved[uid] = replace(held[uid], requests=larger)
    return check(request.pod)


def check_resize(pod: v1.Pod, node: Mapping[str, Any], others: Iterable[PodRequirements]) -> Rejection | None:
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
        return Rejection(INFEASIBLE, f"Node didn't have enough capacity: {lacking}")
    return admit(pod, node, others, FIT_HANDLERS)


def needs_restart(container: v1.Container, applied: v1.ResourceRequirements | None) -> bool:
    """Whether the resizePolicy requires a restart for this change."""
    policy = {p["resourceName"]: p.get("restartPolicy") for p in container.get("resizePolicy") or ()}
    wanted = container.get("resources")
    return any(
        policy.get(n) == "RestartContainer" and request_and_limit(wanted, n) != request_and_limit(applied, n)
        for n in NAMES
    )


def lowered_memory_limit(container: v1.Container, applied: v1.ResourceRequirements | None) -> int:
    """The new memory limit in bytes, if the resize lowers the limit without a restart. Otherwise 0."""
    (_, new), (_, old) = request_and_limit(container.get("resources"), "memory"), request_and_limit(applied, "memory")
    return whole_value(new) if (new < old or not old) and not needs_restart(container, applied) else 0


def for_update(container: v1.Container) -> v1.Container:
    """The spec for an in-place update. A missing CPU request becomes 0, whereas a container start uses the limit."""
    resources = container.get("resources") or {}
    return {**container, "resources": {**resources, "requests": {"cpu": "0", **(resources.get("requests") or {})}}}


def max_limits(one: Limits, other: Limits) -> Limits:
    """For each limit, return the larger value. This keeps a pod's limits above its containers' during a resize."""

    def larger(a: int, b: int) -> int:
        return max(a, b) if a and b else 0

    return Limits(
        cpu_shares=max(one.cpu_shares, other.cpu_shares),
        cpu_quota=larger(one.cpu_quota, other.cpu_quota),
        cpu_period=one.cpu_period or other.cpu_period,
        memory=larger(one.memory, other.memory),
    )


def conditions(pending: ResizeCondition | None, progress: ResizeCondition | None) -> list[v1.PodCondition]:
    """Return the conditions of a resize, without times. `progress` has a reason only after an error."""
    return [_condition(kind, why) for kind, why in ((PENDING, pending), (IN_PROGRESS, progress)) if why is not None]


def _condition(kind: str, why: ResizeCondition) -> v1.PodCondition:
    condition: v1.PodCondition = {"type": kind, "status": "True", "observedGeneration": why.generation}
    return {**condition, "reason": why.reason, "message": why.message} if why.reason else condition


def event_message(stage: str, pod: v1.Pod, generation: int, error: str = "") -> str:
    reported: dict[str, Any] = {
        field: [{"name": c["name"], "resources": c.get("resources") or {}} for c in pod["spec"].get(field) or ()]
        for field in CONTAINER_LISTS
    }
    reported |= {"generation": generation, "error": error}
    return f"Pod resize {stage}: {json.dumps({k: v for k, v in reported.items() if v}, separators=(',', ':'))}"

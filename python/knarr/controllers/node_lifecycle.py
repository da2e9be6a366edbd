"""Node lifecycle: a node that stops renewing its Lease becomes Unknown and is tainted, so that its pods leave it.

    heartbeat (Lease renewTime, or Ready's lastHeartbeatTime) older than 50 s
        -> conditions Ready, MemoryPressure, DiskPressure, PIDPressure become Unknown (NodeStatusUnknown);
           its pods become not ready
    Ready False   -> taints node.kubernetes.io/not-ready NoSchedule, and NoExecute when its zone may (_node/zones.py)
    Ready Unknown -> the same with node.kubernetes.io/unreachable
    pressures, network, unschedulable -> their NoSchedule taints

Heartbeats are compared with this process's clock only through when a change of them was seen, as
kube-controller-manager does: which time a node's clock shows does not matter. A node that was heard is looked at again
when its grace period would be over, not every few seconds, so that tens of thousands of nodes cost little; when its
last heartbeat came is then told by how far its own clock went on between two of them. Source: kubernetes
`pkg/controller/nodelifecycle/node_lifecycle_controller.go`.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import Annotated, Any, Final, NamedTuple

from knarr.client.protocol import Object
from knarr.controllers._node.zones import Zones, rates
from knarr.controllers.runtime.declare import Controller, Views, Watch, Writes
from knarr.controllers.runtime.objects import LEASES, NODES, PODS, condition, format_time, parse_time, split
from knarr.controllers.runtime.plan import Event, Plan, Write, reference
from knarr.controllers.runtime.wakes import Itself

_PERIOD: Final = 5.0  # seconds between looks at a node in trouble (kube-controller-manager's node-monitor-period)
_MARGIN: Final = 0.1  # a check happens this many seconds after the end of a grace period
_GRACE: Final = 50.0  # seconds without heartbeat
_STARTUP: Final = 60.0  # grace period in seconds for a node that has never reported
_KUBELET_CONDITIONS: Final = ("Ready", "MemoryPressure", "DiskPressure", "PIDPressure")
_NOT_READY: Final = "node.kubernetes.io/not-ready"
_UNREACHABLE: Final = "node.kubernetes.io/unreachable"
_BY_CONDITION: Final = {
    "MemoryPressure": "node.kubernetes.io/memory-pressure",
    "DiskPressure": "node.kubernetes.io/disk-pressure",
    "PIDPressure": "node.kubernetes.io/pid-pressure",
    "NetworkUnavailable": "node.kubernetes.io/network-unavailable",
}
_UNSCHEDULABLE: Final = "node.kubernetes.io/unschedulable"
_EVICTING: Final = {(_NOT_READY, "NoExecute"), (_UNREACHABLE, "NoExecute")}
_OURS: Final = _EVICTING | {
    (key, "NoSchedule") for key in (_NOT_READY, _UNREACHABLE, _UNSCHEDULABLE, *_BY_CONDITION.values())
}


class Node(NamedTuple):
    namespace: str
    name: str
    uid: str
    revision: int
    created: Annotated[str | None, "metadata.creationTimestamp"]
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    taints: Annotated[list[dict[str, Any]] | None, "spec.taints"]
    unschedulable: Annotated[bool | None, "spec.unschedulable"]
    conditions: Annotated[list[dict[str, Any]] | None, "status.conditions"]
    region: Annotated[str | None, "metadata.labels['topology.kubernetes.io/region']"]
    zone: Annotated[str | None, "metadata.labels['topology.kubernetes.io/zone']"]


class ZoneMember(NamedTuple):
    """A Node, for counting all of them."""

    namespace: str
    name: str
    uid: str
    revision: int
    ready: Annotated[str | None, "status.conditions[type=Ready].status"]
    region: Annotated[str | None, "metadata.labels['topology.kubernetes.io/region']"]
    zone: Annotated[str | None, "metadata.labels['topology.kubernetes.io/zone']"]
    excluded: Annotated[str | None, "metadata.labels['node.kubernetes.io/exclude-disruption']"]


class Heard(NamedTuple):
    """What is remembered about a node. signs: renewTime, lastHeartbeatTime, and whether Ready was Unknown. at: when the
    last sign arrived. looked: the time of the last check."""

    signs: tuple[str | None, str | None, bool]
    at: datetime
    looked: datetime


class Lease(NamedTuple):
    namespace: str
    name: str
    uid: str
    revision: int
    renewed: Annotated[str | None, "spec.renewTime"]


class Pod(NamedTuple):
    namespace: str
    name: str
    uid: str
    revision: int
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    node: Annotated[str | None, "spec.nodeName"]
    phase: Annotated[str | None, "status.phase"]
    ready: Annotated[str | None, "status.conditions[type=Ready].status"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """key: /name of a Node."""
    plan = Plan()
    node = views[Node].get("", split(key)[1])
    seen: dict[str, Heard] = views.memory.setdefault("heartbeats", {})
    if node is None:
        seen.pop(key, None)
        return plan
    conditions = list(node.conditions or [])
    left = _grace_left(views, node, seen, key, now)
    silent = left < 0
    plan.requeue_after = max(left + _MARGIN, _MARGIN)
    if silent:
        plan.requeue_after = _PERIOD
        unknown = _unknown(conditions, now)
        if unknown != conditions:
            conditions = unknown
            body = {"status": {"conditions": conditions}}
            plan.writes.append(
                Write("patch", NODES, "", node.name, body, "status", "strategic", uid=node.uid, missing_ok=True)
            )
            regarding = reference(NODES, "", node.name, node.uid)
            plan.events.append(Event(regarding, "NodeNotReady", f"Node {node.name} status is now: NodeNotReady"))
    ready = condition(conditions, "Ready")
    well = ready is not None and ready.get("status") == "True"
    wait = 0.0 if well or ready is None else _wait(views, node, now)
    taints = _taints(node, conditions, now, leave=wait == 0)
    if taints is not None:
        plan.writes.append(
            Write(
                "patch",
                NODES,
                "",
                node.name,
                {"spec": {"taints": taints}},
                uid=node.uid,
                revision=0 if silent and plan.writes else node.revision,
                group=1,
                missing_ok=True,
            )
        )
    if well or ready is None:  # a new node has its grace period to report
        return plan
    plan.requeue_after = min(plan.requeue_after, _PERIOD, wait + _MARGIN)
    _unready(views, plan, node, now)
    return plan


def _wait(views: Views, node: Node, now: datetime) -> float:
    """Seconds until the pods of a node that is not ready may be evicted. 0: now, or they already are. The node's state
    is written first, so that it counts in its zone."""
    if _is_ready(node):
        return _MARGIN
    zones: Zones = views.memory.setdefault("zones", Zones())
    if not zones.fresh(now):
        states = ((_zone(one), one.ready == "True") for one in views[ZoneMember].all() if one.excluded is None)
        zones.look(states, rates(views.settings), now)
    if zones.stopped:
        return float("inf")
    told = any((taint["key"], taint["effect"]) in _EVICTING for taint in node.taints or ())
    return 0.0 if told else zones.wait(_zone(node), now)


def _zone(node: Node | ZoneMember) -> str:
    return f"{node.region or ''}/{node.zone or ''}"


def _is_ready(node: Node) -> bool:
    return (condition(node.conditions, "Ready") or {}).get("status") == "True"


def _grace_left(views: Views, node: Node, seen: dict[str, Heard], key: str, now: datetime) -> float:
    """Seconds that the node may stay silent; negative if it has been silent for too long. Its first appearance counts
    as a sign."""
    lease = views[Lease].get("kube-node-lease", node.name)
    ready = condition(node.conditions, "Ready") or {}
    signs = (lease.renewed if lease else None, ready.get("lastHeartbeatTime"), ready.get("status") == "Unknown")
    before = seen.get(key)
    if before is None:
        # For a node that was considered silent before a restart, the first check is not a sign of life.
        at = now - timedelta(seconds=_GRACE + _STARTUP) if signs[2] else now
    else:
        at = before.at if before.signs[:2] == signs[:2] else _came(before, signs[0], now)
    seen[key] = Heard(signs, at, now)
    if ready:
        grace = float(views.settings.get("node_grace_seconds", _GRACE))
    else:
        at, grace = parse_time(node.created) or at, _STARTUP
    return grace - (now - at).total_seconds()


def _came(before: Heard, renewed: str | None, now: datetime) -> datetime:
    """The time of a node's latest heartbeat: after the last check, by the difference between the heartbeats on the
    node's own clock."""
    times = parse_time(before.signs[0]), parse_time(renewed)
    if times[0] is None or times[1] is None or times[0] == times[1]:
        return now
    return min(now, max(before.looked, before.at + (times[1] - times[0])))


def _unknown(conditions: list[Object], now: datetime) -> list[Object]:
    """The kubelet's conditions, set to Unknown. Conditions that already are stay unchanged."""
    time = format_time(now)
    after = list(conditions)
    for kind in _KUBELET_CONDITIONS:
        current = condition(after, kind)
        if current is None:
            after.append(
                {
                    "type": kind,
                    "status": "Unknown",
                    "reason": "NodeStatusNeverUpdated",
                    "message": "Kubelet never posted node status.",
                    "lastHeartbeatTime": time,
                    "lastTransitionTime": time,
                }
            )
        elif current.get("status") != "Unknown":
            after[after.index(current)] = current | {
                "status": "Unknown",
                "reason": "NodeStatusUnknown",
                "message": "Kubelet stopped posting node status.",
                "lastTransitionTime": time,
            }
    return after


def _taints(node: Node, conditions: list[Object], now: datetime, *, leave: bool) -> list[Object] | None:
    """The correct taints of the node; None if it already has them. Only this controller's own change. leave: if the
    node is not ready, its pods must leave."""
    wanted: dict[tuple[str, str], Object] = {}

    def want(key: str, effect: str) -> None:
        wanted[(key, effect)] = {"key": key, "effect": effect}

    ready = condition(conditions, "Ready")
    state = ready.get("status") if ready else None
    if state in ("False", "Unknown"):
        for effect in ("NoSchedule", "NoExecute") if leave else ("NoSchedule",):
            want(_NOT_READY if state == "False" else _UNREACHABLE, effect)
    for kind, key in _BY_CONDITION.items():
        found = condition(conditions, kind)
        if found is not None and found.get("status") == "True":
            want(key, "NoSchedule")
    if node.unschedulable:
        want(_UNSCHEDULABLE, "NoSchedule")
    before = node.taints or []
    after: list[Object] = []
    for taint in before:
        place = (taint["key"], taint["effect"])
        # A node registers with not-ready:NoSchedule before it has any condition.
        if place not in _OURS or wanted.pop(place, None) is not None or (state is None and taint["key"] == _NOT_READY):
            after.append(taint)
    for taint in wanted.values():
        after.append(taint | {"timeAdded": format_time(now)})
    return None if after == before else after


def _unready(views: Views, plan: Plan, node: Node, now: datetime) -> None:
    """Mark the node's pods as not ready, so that Services exclude them."""
    for pod in views[Pod].with_field("spec.nodeName", node.name):
        if pod.ready != "True":
            continue
        unready = {
            "type": "Ready",
            "status": "False",
            "reason": "NodeNotReady",
            "message": "",
            "lastTransitionTime": format_time(now),
        }
        body = {"status": {"conditions": [unready]}}
        where = (PODS, pod.namespace, pod.name, body, "status")
        plan.writes.append(Write("patch", *where, patch_type="strategic", uid=pod.uid, group=1, missing_ok=True))


CONTROLLER = Controller(
    name="node-lifecycle",
    account="node-controller",
    watches=(
        Watch(NODES, Node, (Itself(fields=("spec.taints", "spec.unschedulable", "status.conditions")),)),
        Watch(NODES, ZoneMember),
        Watch(LEASES, Lease),
        Watch(PODS, Pod, indexes=("spec.nodeName",)),
    ),
    writes=(
        Writes(NODES, ("patch",), fields=("spec.taints",)),
        Writes(NODES, ("patch",), "status", ("status.conditions",)),
        Writes(PODS, ("patch",), "status"),
    ),
    reconcile=reconcile,
)

"""Node lifecycle: a node that stops renewing its Lease becomes Unknown and is tainted, so that its pods leave it.

    heartbeat (Lease renewTime, or Ready's lastHeartbeatTime) older than the grace period, which is 50 s unless the
    Lease states a long interval (knarr.conventions.node_leases)
        -> conditions Ready, MemoryPressure, DiskPressure, PIDPressure become Unknown (NodeStatusUnknown);
           its pods become not ready
    Ready False   -> taints node.kubernetes.io/not-ready NoSchedule, and NoExecute at a limited rate (_zones.py)
    Ready Unknown -> the same with node.kubernetes.io/unreachable
    pressures, network, unschedulable -> their NoSchedule taints
    a namespace beyond its share of the node's disk -> taint knarr.dev/disk-low PreferNoSchedule
    labels kubernetes.io/os and /arch -> copied to their beta names

As in kube-controller-manager, a heartbeat is dated when this process sees it, so the time on the node does not matter.
A healthy node that renews its Lease has no timer and is not reconciled. A sweep wakes the node if its Lease is overdue
(_silence.py). All other nodes have a timer. The time of their last heartbeat is estimated from the difference between
two renewTime values. Source: kubernetes `pkg/controller/nodelifecycle/node_lifecycle_controller.go`.
"""

from datetime import UTC, datetime, timedelta
from typing import Annotated, Any, Final, NamedTuple

from knarr.client.errors import ApiError, NotFound
from knarr.client.protocol import Object
from knarr.client.resources import LEASES, NODES, PODS
from knarr.controllers._plans import patch_object, patch_status, reference_to
from knarr.controllers.nodes._silence import Outages, Sweeps
from knarr.controllers.nodes._zones import Zones, rates_from_settings
from knarr.controllers.runtime.cached import core_lens, from_all_rows
from knarr.controllers.runtime.declare import Controller, ObjectRow, Question, Views, Watch, Writes
from knarr.controllers.runtime.host_settings import host_settings
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Delegation, Event, Plan, Write, reference
from knarr.controllers.runtime.wakes import Itself
from knarr.conventions import node_leases
from knarr.kits.objects import condition_status, find_condition
from knarr.kits.text.timestamps import format_time, time_or_none

_SWEEP: Final = "/"  # The key that runs a sweep of the Leases. No node has this key.
_ANY_TIME: Final = datetime.fromtimestamp(0, UTC)
_POLL_SECONDS: Final = 5.0  # seconds between checks of an unhealthy node (node-monitor-period in Kubernetes)
_MARGIN: Final = 0.1  # a check happens this many seconds after the end of a grace period
# A node's timer fires after this fraction of the grace period. If the node's clock is set back, its last heartbeat is
# assumed to have arrived at the previous check. So the rest of the period must be long enough for another heartbeat.
# A node with a long renewal interval has less time to spare, so it is polled instead.
_CHECK_FRACTION: Final = 0.6
_STARTUP_GRACE: Final = 60.0  # grace period in seconds for a node that has never reported
_BETA_LABELS: Final = ("beta.kubernetes.io/os", "beta.kubernetes.io/arch")
_DURATION: Final = "spec.leaseDurationSeconds"
_REASON: Final = "NodeNotReady"
_KUBELET_CONDITIONS: Final = ("Ready", "MemoryPressure", "DiskPressure", "PIDPressure")
_NOT_READY: Final = "node.kubernetes.io/not-ready"
_UNREACHABLE: Final = "node.kubernetes.io/unreachable"
_TAINTS_BY_CONDITION: Final = {
    "MemoryPressure": "node.kubernetes.io/memory-pressure",
    "DiskPressure": "node.kubernetes.io/disk-pressure",
    "PIDPressure": "node.kubernetes.io/pid-pressure",
    "NetworkUnavailable": "node.kubernetes.io/network-unavailable",
}
_UNSCHEDULABLE: Final = "node.kubernetes.io/unschedulable"
_EVICTION_TAINTS: Final = {(_NOT_READY, "NoExecute"), (_UNREACHABLE, "NoExecute")}
_DISK_LOW_TAINT: Final = ("knarr.dev/disk-low", "PreferNoSchedule")
_MANAGED_TAINTS: Final = {*_EVICTION_TAINTS, _DISK_LOW_TAINT} | {
    (key, "NoSchedule") for key in (_NOT_READY, _UNREACHABLE, _UNSCHEDULABLE, *_TAINTS_BY_CONDITION.values())
}


class ZoneLabels(ObjectRow):
    region: Annotated[str | None, "metadata.labels['topology.kubernetes.io/region']"]
    zone: Annotated[str | None, "metadata.labels['topology.kubernetes.io/zone']"]
    beta_region: Annotated[str | None, "metadata.labels['failure-domain.beta.kubernetes.io/region']"]
    beta_zone: Annotated[str | None, "metadata.labels['failure-domain.beta.kubernetes.io/zone']"]


class Node(ZoneLabels):
    created: Annotated[str | None, "metadata.creationTimestamp"]
    taints: Annotated[list[dict[str, Any]] | None, "spec.taints"]
    unschedulable: Annotated[bool | None, "spec.unschedulable"]
    conditions: Annotated[list[dict[str, Any]] | None, "status.conditions"]
    os: Annotated[str | None, "metadata.labels['kubernetes.io/os']"]
    arch: Annotated[str | None, "metadata.labels['kubernetes.io/arch']"]
    beta_os: Annotated[str | None, "metadata.labels['beta.kubernetes.io/os']"]
    beta_arch: Annotated[str | None, "metadata.labels['beta.kubernetes.io/arch']"]


class ZoneMember(ZoneLabels):
    """The fields of a Node that are needed to compute the health of its zone."""

    ready: Annotated[str | None, "status.conditions[type=Ready].status"]
    excluded: Annotated[str | None, "metadata.labels['node.kubernetes.io/exclude-disruption']"]


class NodeHealth(NamedTuple):
    """The last observed heartbeat of a node."""

    uid: str
    heartbeats: tuple[str | None, str | None]  # renewTime and lastHeartbeatTime
    received_at: datetime  # when the heartbeat arrived
    checked: datetime  # the time of the last check
    interval: int  # the seconds between two renewals


class LeaseDuration(ObjectRow):
    duration: Annotated[int | None, _DURATION]


class Lease(LeaseDuration):
    renewed: Annotated[str | None, "spec.renewTime"]


class Pod(ObjectRow):
    node: Annotated[str | None, "spec.nodeName"]
    ready: Annotated[str | None, "status.conditions[type=Ready].status"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Check a Node's heartbeat, and update its conditions, taints and pods. The key is its `/name`."""
    plan = Plan()
    health: dict[str, NodeHealth] = views.memory.setdefault("heartbeats", {})
    if key == _SWEEP:
        return _sweep(views, health, now)
    node = views[Node].get("", split(key)[1])
    if node is None:
        health.pop(key, None)
        return plan
    state = condition_status(node.conditions, "Ready")
    left = _remaining_grace(views, node, health, key, now)
    interval = health[key].interval
    plan.requeue_after = _next_check_seconds(views, left, interval)
    if left < 0 and state != "Unknown":
        # Mark the node Unknown and do nothing else, because the node may still report before that write succeeds. Its
        # taints and pods are updated in a later reconcile, once the view shows the write.
        if _outages(views).occurred_within(_grace_seconds(views, interval), now):
            plan.report.append("the node is silent, but gets more time, because this master was slow or down")
        elif _is_lease_current(views, node):
            plan.writes.append(_mark_unknown(node, now))
        return plan
    unhealthy = state in ("False", "Unknown")  # A new node has no state yet, and is not unhealthy in its grace period.
    wait = _eviction_delay(views, node, now) if unhealthy else 0.0
    patch: Object = {}
    if (taints := _desired_taints(node, now, evict=wait == 0)) is not None:
        patch["spec"] = {"taints": taints}
    if labels := _beta_labels(node):
        patch["metadata"] = {"labels": labels}
    if patch:
        plan.writes.append(patch_object(NODES, node, patch, revision=node.revision, missing_ok=True))
    elif state == "True" and _renews_lease(views, node):
        del health[key]
        return Plan()
    if unhealthy:
        plan.requeue_after = min(plan.requeue_after, _POLL_SECONDS, wait + _MARGIN if wait else _POLL_SECONDS)
    if state == "Unknown":  # a node that still reports knows best whether its pods are ready
        plan.writes += _mark_pods_not_ready(views, node, now)
    return plan


def _next_check_seconds(views: Views, left: float, interval: int) -> float:
    if left < 0:
        return _POLL_SECONDS
    is_long = interval > node_leases.USUAL_INTERVAL_SECONDS
    return min(left + _MARGIN, _POLL_SECONDS if is_long else _grace_seconds(views) * _CHECK_FRACTION)


def _sweeps(views: Views) -> Sweeps:
    sweeps: Sweeps = views.memory.setdefault("sweeps", Sweeps(_grace_seconds(views)))
    return sweeps


def _outages(views: Views) -> Outages:
    outages: Outages = views.memory.setdefault("outages", Outages())
    return outages


def _check_server(views: Views, health: dict[str, NodeHealth], now: datetime) -> None:
    """Find out whether the server responds, but only while some node is late."""
    outages, responses = _outages(views), []
    if health:
        outages.begin_request(now)
        responses += views.ask(Question(LEASES.path(node_leases.NAMESPACE, min(health)[1:])))
    outages.end_request(now, any(isinstance(each, ApiError) and not isinstance(each, NotFound) for each in responses))


def _sweep(views: Views, health: dict[str, NodeHealth], now: datetime) -> Plan:
    """Wake the nodes whose Lease is overdue or missing, unless they have a timer."""
    _check_server(views, health, now)
    sweeps, leases = _sweeps(views), core_lens(views, Lease)
    intervals = from_all_rows(views, LeaseDuration, _node_duration, _intervals_by_duration)
    sweeps.record(leases.revision(), max(intervals.values(), default=node_leases.USUAL_INTERVAL_SECONDS))
    usual = sweeps.overdue_revision(node_leases.USUAL_INTERVAL_SECONDS)
    by_duration = [(str(duration), sweeps.overdue_revision(interval)) for duration, interval in intervals.items()]
    names = core_lens(views, Node).names_without_newer(leases, node_leases.NAMESPACE, usual, _DURATION, by_duration)
    keys = [key for name in names if (key := f"/{name}") not in health]
    _outages(views).expect_check(sweeps.period)
    return Delegation(keys=keys, requeue_after=sweeps.period)


def _node_duration(lease: LeaseDuration) -> int | None:
    return lease.duration if lease.namespace == node_leases.NAMESPACE else None


def _intervals_by_duration(durations: list[int | None]) -> dict[int, int]:
    return {duration: node_leases.interval_for(duration) for duration in set(durations) if duration}


def _renews_lease(views: Views, node: Node) -> bool:
    lease = views[Lease].get(node_leases.NAMESPACE, node.name)
    if lease is None:
        return False
    return lease.revision > _sweeps(views).overdue_revision(node_leases.interval_for(lease.duration))


def _may_need_write(views: Views, key: str) -> bool:
    """Whether the node needs a reconcile. False if it is Ready, has no timer, and has the right taints and labels."""
    if key in views.memory.get("heartbeats", ()):
        return True
    node = views[Node].get("", key[1:])
    return node is not None and (
        condition_status(node.conditions, "Ready") != "True"
        or bool(_beta_labels(node))
        or _desired_taints(node, _ANY_TIME, evict=False) is not None
    )


def _is_lease_current(views: Views, node: Node) -> bool:
    """Whether the server confirms that the view has missed no heartbeat. A stalled watch must not evict pods."""
    (live,) = views.ask(Question(LEASES.path(node_leases.NAMESPACE, node.name)))
    if isinstance(live, ApiError):
        return isinstance(live, NotFound)
    cached = views[Lease].get(node_leases.NAMESPACE, node.name)
    return cached is not None and cached.renewed == (live.get("spec") or {}).get("renewTime")


def _mark_unknown(node: Node, now: datetime) -> Write:
    event = Event(reference(NODES, "", node.name, node.uid), _REASON, f"Node {node.name} status is now: {_REASON}")
    body = {"status": {"conditions": _unknown_conditions(node, now)}}
    on_success = event if condition_status(node.conditions, "Ready") == "True" else None
    return patch_status(
        NODES, node, body, patch_type="strategic", revision=node.revision, missing_ok=True, on_success=on_success
    )


def _beta_labels(node: Node) -> dict[str, str]:
    """The beta labels to set, because they are missing or differ from the corresponding stable labels."""
    labels = zip(_BETA_LABELS, (node.os, node.arch), (node.beta_os, node.beta_arch), strict=True)
    return {key: stable for key, stable, beta in labels if stable is not None and stable != beta}


def _eviction_delay(views: Views, node: Node, now: datetime) -> float:
    """Seconds until the pods of a node that is not ready may be evicted. 0 if eviction may begin or has begun."""
    zones: Zones = views.memory.setdefault("zones", Zones())
    if not zones.fresh(now):
        states = from_all_rows(views, ZoneMember, _zone_and_readiness, tuple)
        zones.refresh(states, rates_from_settings(views.settings), now)
    if zones.stopped:
        return float("inf")
    is_evicting = any((taint["key"], taint["effect"]) in _EVICTION_TAINTS for taint in node.taints or ())
    return 0.0 if is_evicting else zones.wait(_zone_key(node), now)


def _zone_and_readiness(node: ZoneMember) -> tuple[str, bool | None]:
    return _zone_key(node), node.ready == "True" if node.excluded is None else None


def _zone_key(node: ZoneLabels) -> str:
    region = node.region if node.beta_region is None else node.beta_region
    zone = node.zone if node.beta_zone is None else node.beta_zone
    return f"{region or ''}/{zone or ''}"


def _grace_seconds(views: Views, interval: int = node_leases.USUAL_INTERVAL_SECONDS) -> float:
    configured = float(host_settings(views).node_monitor_grace_period)
    return node_leases.grace_seconds(interval, configured)


def _interval(views: Views, lease: Lease | None, before: NodeHealth | None) -> int:
    if lease is not None:
        return node_leases.interval_for(lease.duration)
    return before.interval if before else _sweeps(views).longest_interval


def _remaining_grace(views: Views, node: Node, health: dict[str, NodeHealth], key: str, now: datetime) -> float:
    """Seconds left of the node's grace period; negative once it has expired.

    The first check of a node counts as a heartbeat. The exceptions are a node with neither a status nor a Lease, and a
    node whose Lease was already unchanged in earlier sweeps.
    """
    lease = views[Lease].get(node_leases.NAMESPACE, node.name)
    ready = find_condition(node.conditions, "Ready") or {}
    before = health[key] if key in health and health[key].uid == node.uid else None
    # A deleted Lease does not count as a heartbeat.
    renewed = lease.renewed if lease else before.heartbeats[0] if before else None
    heartbeats = (renewed, ready.get("lastHeartbeatTime"))
    if before is None and lease and ready:
        received_at = _last_swept_heartbeat(views, node, lease, heartbeats[1], now)
    elif before is None:
        received_at = now if ready or lease else time_or_none(node.created) or now
    else:
        received_at = before.received_at if before.heartbeats == heartbeats else _heartbeat_time(before, renewed, now)
    interval = _interval(views, lease, before)
    health[key] = NodeHealth(node.uid, heartbeats, received_at, now, interval)
    grace = _grace_seconds(views, interval) if ready else node_leases.grace_seconds(interval, _STARTUP_GRACE)
    return grace - (now - received_at).total_seconds()


def _last_swept_heartbeat(views: Views, node: Node, lease: Lease, reported: str | None, now: datetime) -> datetime:
    """Estimate the time of the last heartbeat from the sweeps.

    A heartbeat is a Lease renewal, a later status report, or the creation of the Node.
    """

    def written_by(revision: int) -> datetime:
        return now - timedelta(seconds=_sweeps(views).seconds_since(revision))

    received_at, latest = written_by(lease.revision), written_by(max(lease.revision, node.revision))
    renewed_at, reported_at = time_or_none(lease.renewed), time_or_none(reported)
    if renewed_at and reported_at and reported_at > renewed_at:
        received_at += min(reported_at - renewed_at, latest - received_at)
    return min(latest, max(received_at, time_or_none(node.created) or received_at))


def _heartbeat_time(before: NodeHealth, renewed: str | None, now: datetime) -> datetime:
    """Estimate when the latest heartbeat arrived, from the interval between heartbeats on the node's own clock. The
    result is never before the last check."""
    times = time_or_none(before.heartbeats[0]), time_or_none(renewed)
    if times[0] is None or times[1] is None or times[0] == times[1]:
        return now
    return min(now, max(before.checked, before.received_at + (times[1] - times[0])))


def _unknown_conditions(node: Node, now: datetime) -> list[Object]:
    """The node's conditions, with those of the kubelet set to Unknown unless they already are."""
    time = format_time(now)
    after = list(node.conditions or ())
    for kind in _KUBELET_CONDITIONS:
        current = find_condition(after, kind)
        if current is None:
            after.append(
                {
                    "type": kind,
                    "status": "Unknown",
                    "reason": "NodeStatusNeverUpdated",
                    "message": "Kubelet never posted node status.",
                    "lastHeartbeatTime": node.created,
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


def _desired_taints(node: Node, now: datetime, *, evict: bool) -> list[Object] | None:
    """The node's desired taints, or None if it already has them. Taints set by others are kept.
    With `evict`, a node that is not ready also gets the NoExecute taint."""
    wanted: dict[tuple[str, str], Object] = {}

    def add_taint(key: str, effect: str) -> None:
        wanted[(key, effect)] = {"key": key, "effect": effect}

    state = condition_status(node.conditions, "Ready")
    if state in ("False", "Unknown"):
        for effect in ("NoSchedule", "NoExecute") if evict else ("NoSchedule",):
            add_taint(_NOT_READY if state == "False" else _UNREACHABLE, effect)
    for kind, key in _TAINTS_BY_CONDITION.items():
        if condition_status(node.conditions, kind) == "True":
            add_taint(key, "NoSchedule")
    if (find_condition(node.conditions, "DiskPressure") or {}).get("reason") == "NamespaceBeyondShare":
        add_taint(*_DISK_LOW_TAINT)
    if node.unschedulable:
        add_taint(_UNSCHEDULABLE, "NoSchedule")
    before = node.taints or []
    after: list[Object] = []
    for taint in before:
        identity = (taint["key"], taint["effect"])
        # Keep not-ready:NoSchedule while there is no Ready condition, because a new node registers with that taint.
        if (
            identity not in _MANAGED_TAINTS
            or wanted.pop(identity, None) is not None
            or (state is None and taint["key"] == _NOT_READY)
        ):
            after.append(taint)
    for taint in wanted.values():
        after.append(taint | {"timeAdded": format_time(now)})
    return None if after == before else after


def _mark_pods_not_ready(views: Views, node: Node, now: datetime) -> list[Write]:
    """Mark the node's pods as not ready, so that Services exclude them."""
    unready = {
        "type": "Ready",
        "status": "False",
        "reason": _REASON,
        "message": "",
        "lastTransitionTime": format_time(now),
    }
    writes = []
    for pod in views[Pod].with_field("spec.nodeName", node.name):
        if pod.ready not in (None, "False"):
            event = Event(reference_to(PODS, pod), _REASON, "Node is not ready", "Warning")
            body = {"status": {"conditions": [unready]}}
            writes.append(patch_status(PODS, pod, body, patch_type="strategic", missing_ok=True, on_success=event))
    return writes


CONTROLLER = Controller(
    name="node-lifecycle",
    account="node-controller",
    watches=(
        Watch(NODES, Node, (Itself(only_if=_may_need_write),)),
        Watch(NODES, ZoneMember),
        Watch(LEASES, Lease),
        Watch(LEASES, LeaseDuration),
        Watch(PODS, Pod, indexes=("spec.nodeName",)),
    ),
    writes=(
        Writes(LEASES, ("get",)),
        Writes(NODES, ("patch",), fields=("spec.taints", *(f"metadata.labels['{key}']" for key in _BETA_LABELS))),
        Writes(NODES, ("patch",), "status", ("status.conditions",)),
        Writes(PODS, ("patch",), "status"),
    ),
    reconcile=reconcile,
    initial=(_SWEEP,),
)

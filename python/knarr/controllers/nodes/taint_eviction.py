"""Taint eviction: deletes pods that do not tolerate their node's NoExecute taints, or whose toleration has expired.

    no toleration for one of the taints  -> at once
    tolerationSeconds                    -> after the shortest one; later changes never postpone that deadline
    taints removed before the deadline   -> the pod stays

The time counts only while this controller sees the pod and the taint, not while the cluster is switched off.
A node cannot report its recovery to a master that is slow or down, so the node gets a grace period after an outage.

Source: kubernetes `pkg/controller/tainteviction/taint_eviction.go`.

If the Node of a waiting pod is deleted, the pod is left to the pod garbage collector. Kubernetes differs: it keeps the
pod's timer running as well.
"""

import math
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Annotated, Any, Final

from knarr.client.errors import ApiError, Forbidden, NotFound
from knarr.client.protocol import Object
from knarr.client.resources import NODES, PODS
from knarr.controllers._disruption_target import DisruptablePod, disruption_target
from knarr.controllers._plans import delete_object, patch_status, reference_to, requeue
from knarr.controllers.nodes._silence import Outages
from knarr.controllers.runtime.declare import Controller, ObjectRow, Question, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Event, Plan, Write
from knarr.controllers.runtime.wakes import Itself, NamedByField
from knarr.pods import Placement

_REASON: Final = "DeletionByTaintManager"
_HEALTH_TAINTS: Final = ("node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable")
_RECOVERY_SECONDS: Final = 50.0  # the grace period after an outage
_POLL_SECONDS: Final = 5.0


class Node(ObjectRow):
    taints: Annotated[list[dict[str, Any]] | None, "spec.taints"]


class Pod(DisruptablePod):
    node: Annotated[str | None, "spec.nodeName"]
    tolerations: Annotated[list[dict[str, Any]] | None, "spec.tolerations"]
    disruption: Annotated[str | None, "status.conditions[type=DisruptionTarget].reason"]


@dataclass(slots=True)
class PendingEvictions:
    """The pods of one node that must leave."""

    deadlines: dict[str, float] = field(default_factory=dict)  # by uid, as POSIX times
    outages: Outages = field(default_factory=Outages)


def _eviction_taints(views: Views, key: str) -> list[dict[str, Any]]:
    node = views[Node].get("", split(key)[1])
    return [taint for taint in (node.taints if node else None) or () if taint.get("effect") == "NoExecute"]


def _is_evicting(views: Views, key: str) -> bool:
    return key in views.memory or bool(_eviction_taints(views, key))


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Evict the pods that do not tolerate a Node's NoExecute taints. The key is its `/name`."""
    plan = Plan()
    taints = _eviction_taints(views, key)
    pending: PendingEvictions = views.memory.get(key) or PendingEvictions()
    may_have_recovered = _may_have_recovered(views, key, pending, now)
    views.memory.pop(key, None)
    old_deadlines = pending.deadlines
    if not taints and not old_deadlines:
        return plan
    deadlines: dict[str, float] = {}
    for pod in views[Pod].with_field("spec.nodeName", split(key)[1]):
        if pod.deleted is not None and _has_eviction_condition(pod):
            continue
        tolerated = seconds_tolerated(pod.tolerations or [], taints)
        if tolerated is None:
            if pod.uid in old_deadlines:
                plan.events.append(_event(pod, f"Cancelling deletion of Pod {pod.namespace}/{pod.name}"))
            continue
        deadlines[pod.uid] = min(now.timestamp() + tolerated, old_deadlines.get(pod.uid, math.inf))
        if (left := deadlines[pod.uid] - now.timestamp()) > 0:
            requeue(plan, left)
        elif may_have_recovered and tolerated:
            requeue(plan, _POLL_SECONDS)
        else:
            plan.writes += _evict(pod, now)
    if deadlines:
        pending.outages.expect_check(plan.requeue_after or math.inf)
        views.memory[key] = replace(pending, deadlines=deadlines)
    return plan


def _may_have_recovered(views: Views, key: str, pending: PendingEvictions, now: datetime) -> bool:
    """Whether the node has only health taints, and an outage may have kept the node from reporting its recovery.

    To detect an outage, this sends a request to the server, but only when an eviction is due.
    """
    taints, outages = _eviction_taints(views, key), pending.outages
    if not taints or any(taint["key"] not in _HEALTH_TAINTS for taint in taints):
        return False
    responses: list[Object | ApiError] = []
    if any(deadline <= now.timestamp() for deadline in pending.deadlines.values()):
        outages.begin_request(now)
        responses = views.ask(Question(NODES.path("", split(key)[1])))
    errors = [each for each in responses if isinstance(each, ApiError) and not isinstance(each, NotFound | Forbidden)]
    outages.end_request(now, has_failed=bool(errors))
    return outages.occurred_within(_RECOVERY_SECONDS, now)


def _has_eviction_condition(pod: Pod) -> bool:
    return (pod.disrupted, pod.disruption) == ("True", _REASON)


def _evict(pod: Pod, now: datetime) -> list[Write]:
    """Write the reason into the pod's status, then delete the pod. A terminating pod gets the reason too, because
    a Job's podFailurePolicy may ignore the pods of a lost node."""
    target = disruption_target(pod, "True", _REASON, "Taint manager: deleting due to NoExecute taint", now)
    status = {"status": {"conditions": [target]}}
    event = _event(pod, f"Marking for deletion Pod {pod.namespace}/{pod.name}")
    failed = replace(_event(pod, "Cannot mark the pod for deletion: {error}"), type="Warning")
    mark = patch_status(PODS, pod, status, patch_type="strategic", missing_ok=True, on_failure=failed)
    if pod.deleted is not None:
        return [mark]
    # If the pod already has the condition, delete it in group 0, where another pod's failed write cannot block it.
    writes = [] if _has_eviction_condition(pod) else [mark]
    return [*writes, delete_object(PODS, pod, group=len(writes), on_success=event)]


def _event(pod: Pod, message: str) -> Event:
    return Event(reference_to(PODS, pod), "TaintManagerEviction", message)


def seconds_tolerated(tolerations: list[Object], taints: list[Object]) -> float | None:
    """How long a pod may stay: None for forever, 0 for not at all. For each taint, the first toleration that matches
    counts."""
    limits: list[float] = []
    for taint in taints:
        matching = (one for one in tolerations if Placement({"tolerations": [one]}).tolerates([taint], taint["effect"]))
        if (first := next(matching, None)) is None:
            return 0.0
        if first.get("tolerationSeconds") is not None:
            limits.append(max(0.0, first["tolerationSeconds"]))
    return min(limits, default=None)


CONTROLLER = Controller(
    name="taint-eviction",
    account="taint-eviction-controller",
    watches=(
        Watch(NODES, Node, (Itself(fields=("spec.taints",), only_if=_is_evicting),)),
        Watch(
            PODS,
            Pod,
            (NamedByField("spec.nodeName", fields=("spec.nodeName", "spec.tolerations"), only_if=_is_evicting),),
            indexes=("spec.nodeName",),
        ),
    ),
    writes=(Writes(NODES, ("get",)), Writes(PODS, ("delete",)), Writes(PODS, ("patch",), "status")),
    reconcile=reconcile,
)

"""Deletes pods that no kubelet will ever remove.

It deletes the pods of a missing node after 40 s, in case the node comes back. It deletes a terminating pod if the pod
was never bound, or if its node is out of service. It also deletes finished pods beyond a threshold of 12,500. These are
taken from the namespaces that have the most finished pods: evicted pods first, then the oldest.
Source: kubernetes `pkg/controller/podgc/gc_controller.go`.
"""

import itertools
from collections import defaultdict
from collections.abc import Iterator
from datetime import datetime
from typing import Annotated, Any, Final

from knarr.client.errors import NotFound
from knarr.client.protocol import Object
from knarr.client.resources import NODES, PODS
from knarr.controllers._disruption_target import DisruptablePod, disruption_target
from knarr.controllers._plans import delete_object, patch_status
from knarr.controllers.runtime.cached import from_all_rows
from knarr.controllers.runtime.declare import Controller, Identity, ObjectRow, Question, Views, Watch, Writes
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.runtime.wakes import Itself

_PERIOD: Final = 20.0  # seconds between checks of all pods
_QUARANTINE_SECONDS: Final = 40.0  # how many seconds a node must be gone
_FINISHED_MAX: Final = 12_500
_OUT_OF_SERVICE: Final = "node.kubernetes.io/out-of-service"
_NODE_GONE: Final = "PodGC: node no longer exists"
_KEY: Final = "/all"
_NODE, _DELETED, _PHASE = "spec.nodeName", "metadata.deletionTimestamp", "status.phase"
_ENDED: Final = ("Succeeded", "Failed")


class Node(ObjectRow):
    ready: Annotated[str | None, "status.conditions[type=Ready].status"]
    taints: Annotated[list[dict[str, Any]] | None, "spec.taints"]

    @property
    def out_of_service(self) -> bool:
        return self.ready != "True" and any(taint.get("key") == _OUT_OF_SERVICE for taint in self.taints or ())


class Pod(DisruptablePod):
    created: Annotated[str | None, "metadata.creationTimestamp"]
    node: Annotated[str | None, "spec.nodeName"]
    phase: Annotated[str | None, "status.phase"]
    reason: Annotated[str | None, "status.reason"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Check all pods. If the key names a deleted node, only start that node's quarantine."""
    if key != _KEY:
        if _is_node_gone(views, key):
            views.memory.setdefault("missing", {}).setdefault(key[1:], now)
        return Plan()
    plan = Plan(requeue_after=_PERIOD)
    limit = int(views.settings.get("terminated_pod_gc_threshold", _FINISHED_MAX))
    # Only indexes are read, because there may be a million pods.
    nodes, pods = views[Node], views[Pod]
    gone = pods.field_values(_NODE).keys() - from_all_rows(views, Identity, _name, frozenset) - {""}
    for name in _confirm_deleted_nodes(views, plan, sorted(gone), now):
        for pod in pods.with_field(_NODE, name):
            plan.writes += _fail_and_delete(pod, disruption_target(pod, "True", "DeletionByPodGC", _NODE_GONE, now))
    for pod in (pod for time in sorted(pods.field_values(_DELETED)) for pod in pods.with_field(_DELETED, time)):
        node = nodes.get("", pod.node or "")
        if not pod.node or (node is not None and node.out_of_service):
            plan.writes += _fail_and_delete(pod, None)
    phases = pods.field_values(_PHASE)
    if 0 < limit < sum(phases.get(phase, 0) for phase in _ENDED):
        ended = (pod for phase in _ENDED for pod in pods.with_field(_PHASE, phase))
        finished = [pod for pod in ended if pod.deleted is None and pod.node not in gone]
        plan.writes += map(_delete, _surplus_pods(finished, limit))
    return plan


def _is_node_gone(views: Views, key: str) -> bool:
    return views[Node].get("", key[1:]) is None


def _name(node: Identity) -> str:
    return node.name


def _surplus_pods(finished: list[Pod], limit: int) -> list[Pod]:
    """Choose the finished pods to delete to meet `limit`, from the namespaces that have the most."""
    finished.sort(key=lambda pod: (pod.reason != "Evicted", pod.created or "", pod.name, pod.namespace), reverse=True)
    ranks: defaultdict[str, Iterator[int]] = defaultdict(itertools.count)
    ranked = [(next(ranks[pod.namespace]), pod) for pod in finished]
    return [pod for _, pod in sorted(ranked, key=lambda pair: pair[0])[limit:]]


def _confirm_deleted_nodes(views: Views, plan: Plan, names: list[str], now: datetime) -> list[str]:
    """Return the missing nodes whose quarantine is over and whose deletion the server confirms."""
    missing = {name: views.memory.get("missing", {}).get(name, now) for name in names}
    due = [name for name, since in missing.items() if (now - since).total_seconds() >= _QUARANTINE_SECONDS]
    responses = views.ask(*(Question(NODES.path("", name)) for name in due))
    views.memory["missing"] = missing
    plan.report += [f"node {name} is gone; waiting to see whether it returns" for name in sorted(missing.keys() - due)]
    return [name for name, response in zip(due, responses, strict=True) if isinstance(response, NotFound)]


def _fail_and_delete(pod: Pod, reason: Object | None) -> list[Write]:
    """Mark the pod Failed, so that its owner counts it correctly. Then delete it without a grace period, because no
    kubelet will stop it."""
    writes = []
    if pod.phase not in _ENDED:
        status: Object = {"phase": "Failed", "observedGeneration": pod.generation}
        if reason is not None:
            status["conditions"] = [reason]
        writes.append(patch_status(PODS, pod, {"status": status}, patch_type="strategic", missing_ok=True))
    # An ended pod is deleted in group 0, so that it does not wait for other pods' status writes, which may fail.
    return [*writes, _delete(pod, group=len(writes))]


def _delete(pod: Pod, group: int = 0) -> Write:
    return delete_object(PODS, pod, grace_period=0, group=group)


CONTROLLER = Controller(
    name="pod-garbage-collector",
    account="pod-garbage-collector",
    watches=(
        Watch(NODES, Node, (Itself(fields=(), only_if=_is_node_gone),)),
        Watch(NODES, Identity),
        Watch(PODS, Pod, indexes=(_NODE, _DELETED, _PHASE)),
    ),
    writes=(Writes(PODS, ("delete",)), Writes(PODS, ("patch",), "status"), Writes(NODES, ("get",))),
    reconcile=reconcile,
    initial=(_KEY,),
    workers=1,
)

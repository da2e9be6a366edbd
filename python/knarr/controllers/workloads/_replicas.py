"""Keeps the requested number of pods running: the common part of ReplicaSet and ReplicationController.

It adopts matching pods without a controller, and releases pods that no longer match. It creates pods in growing
batches (slow start), and deletes the least valuable ones first. The view counts the pods. Individual pods are read
only when some must be deleted (`_deletion_order.py`). Source: kubernetes `pkg/controller/replicaset/replica_set.go`.
Kubernetes also has one implementation for both kinds: an adapter turns a ReplicationController into a ReplicaSet
(`pkg/controller/replication/conversion.go`). Here, only the resource and the form of the selector differ.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Annotated, Any, Final, NamedTuple

from knarr.client.protocol import Object, Resource
from knarr.client.resources import PODS, REPLICA_SETS
from knarr.controllers._ownership import confirm_adoptable, in_same_namespace
from knarr.controllers._plans import patch_status, reference_to, requeue
from knarr.controllers._pods import (
    create_pods,
    delete_pod,
    pod_from_template,
    pods_per_plan_max,
    seconds_until_available,
)
from knarr.controllers.runtime.declare import Controller, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.kept import KEPT_PODS_MIN, keep_state, take_state
from knarr.controllers.runtime.objects import adopt, controller_reference, release, split
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.runtime.wakes import ItsController, Itself, SelectedBy
from knarr.controllers.workloads._backoff import Replacements
from knarr.controllers.workloads._deletion_order import ENDED, DeletionOrder, Pod
from knarr.controllers.workloads._release_gate import (
    GATE_FIELD,
    has_other_gate,
    request_drain,
    update_gates,
    with_gate,
)
from knarr.conventions.release_gate import DRAIN
from knarr.kits.objects import find_condition
from knarr.kits.text.timestamps import format_time

_BURST: Final = 500  # pods created or deleted per reconcile
_COUNTS: Final = ("replicas", "fullyLabeledReplicas", "readyReplicas", "availableReplicas", "observedGeneration")
_POD_FIELDS: Final = (
    "metadata.deletionTimestamp",
    "metadata.labels",
    "metadata.ownerReferences",
    "status.phase",
    "status.conditions[type=Ready].status",
    "status.conditions[type=Ready].lastTransitionTime",
)


class Owner(ObjectRow):
    """A ReplicaSet or a ReplicationController; their fields have the same names."""

    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    generation: Annotated[int | None, "metadata.generation"]
    replicas: Annotated[int | None, "spec.replicas"]
    selector: Annotated[dict[str, Any] | None, "spec.selector"]
    template: Annotated[dict[str, Any] | None, "spec.template"]
    min_ready: Annotated[int | None, "spec.minReadySeconds"]
    status: Annotated[dict[str, Any] | None, "status"]
    gate: Annotated[str | None, GATE_FIELD]
    drains: Annotated[str | None, f"metadata.annotations['{DRAIN}']"]


class PodGroup(NamedTuple):
    """The pods of one owner that are counted together."""

    number: int
    labels: Annotated[dict[str, str] | None, "metadata.labels"]
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    phase: Annotated[str | None, "status.phase"]
    ready: Annotated[str | None, "status.conditions[type=Ready].status"]
    gate: Annotated[str | None, GATE_FIELD]


class ReadyGroup(NamedTuple):
    """Pods that became ready in the same second. These counts are read only if minReadySeconds is set."""

    number: int
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    phase: Annotated[str | None, "status.phase"]
    ready: Annotated[str | None, "status.conditions[type=Ready].status"]
    ready_since: Annotated[str | None, "status.conditions[type=Ready].lastTransitionTime"]


class OwnerParent(ObjectRow):
    """The owner references of an `Owner`, such as a ReplicaSet's Deployment. They are needed only to delete pods."""

    owners: Annotated[list[dict[str, Any]] | None, "metadata.ownerReferences"]


@dataclass(frozen=True, slots=True)
class ReplicaReconciler:
    """Reconciles either ReplicaSets or ReplicationControllers."""

    resource: Resource
    labels: bool = False  # the selector is a map of labels, not a LabelSelector

    def controller(self, name: str, account: str) -> Controller:
        kind, group = self.resource.kind, self.resource.group
        changed = ("metadata.labels", "metadata.ownerReferences")
        selected = SelectedBy(Owner, "spec.selector", plain=self.labels, orphans=True, fields=changed)
        finalizers = {"apiGroups": [group], "resources": [f"{self.resource.plural}/finalizers"], "verbs": ["update"]}
        return Controller(
            name=name,
            account=account,
            watches=(
                Watch(self.resource, Owner, (Itself(),)),
                Watch(self.resource, OwnerParent),
                Watch(
                    PODS,
                    Pod,
                    (ItsController(kind, fields=_POD_FIELDS), selected),
                    labels=True,
                    counts=(PodGroup, ReadyGroup),
                ),
            ),
            writes=(
                Writes(PODS, ("create", "delete", "patch")),
                Writes(self.resource, ("get",)),
                Writes(self.resource, ("patch",), "status", ("status",)),
            ),
            reconcile=self.reconcile,
            extra_rules=(finalizers,),
        )

    def reconcile(self, views: Views, key: str, now: datetime) -> Plan:
        """Sync the pods and status of the ReplicaSet or ReplicationController with the key `namespace/name`."""
        plan = Plan()
        found = views[Owner].get(*split(key))
        if found is None:
            views.memory.pop(key, None)
            take_state(views, key)
            return plan
        selector = self.selector(found)
        if found.deleted is None and (claims := self._adopt_and_release(views, found, selector)):
            # Do nothing else, because these writes change the pod counts. The writes trigger another reconcile.
            return Plan(claims)
        state = _ReconcileState(self.resource, views, plan, found, selector, now)
        groups = views.counts(PodGroup).of(found.uid, selector, found.namespace)
        active = [pods for pods in groups if _is_active(pods)]
        if found.deleted is None:
            _scale_pods(state, key, groups)
            if any(has_other_gate(pods.ready, pods.gate, found.gate) for pods in active):
                plan.writes += update_gates(in_same_namespace(found, views[Pod].controlled_by(found.uid)), found.gate)
        _write_status(state, active, sum(pods.number for pods in groups if pods.deleted and pods.phase not in ENDED))
        return plan

    def _adopt_and_release(self, views: Views, found: Owner, selector: dict[str, Any] | None) -> list[Write]:
        """Build the writes that release and adopt active pods."""
        pods = views[Pod]
        strays = in_same_namespace(found, filter(_is_active, pods.strays(found.uid, selector)))
        orphans = confirm_adoptable(
            views, self.resource, found, filter(_is_active, pods.orphans(selector, found.namespace))
        )
        owner = controller_reference(self.resource, found.name, found.uid)
        return [
            *(release(PODS, pod.namespace, pod.name, pod.uid, found.uid) for pod in strays),
            *(adopt(PODS, pod.namespace, pod.name, pod.uid, owner) for pod in orphans),
        ]

    def selector(self, found: Owner) -> dict[str, Any] | None:
        """The owner's selector as a LabelSelector. An empty map selects nothing."""
        if not self.labels:
            return found.selector
        return {"matchLabels": found.selector} if found.selector else None


@dataclass(frozen=True, slots=True)
class _ReconcileState:
    resource: Resource
    views: Views
    plan: Plan
    found: Owner
    selector: dict[str, Any] | None
    now: datetime


def _is_active(pod: Pod | PodGroup | ReadyGroup) -> bool:
    return pod.deleted is None and pod.phase not in ENDED


def _count_delayed(state: _ReconcileState, key: str, groups: Sequence[PodGroup], missing: int) -> int:
    """How many of the missing pods wait, because they replace failed ones.

    Failed pods stay, so the memory has the number of those that are replaced already.
    """
    found, memory = state.found, state.views.memory
    replacements = Replacements(state.views, (found.uid, found.generation))
    if missing <= 0 and all(pods.ready == "True" for pods in groups if _is_active(pods)):
        replacements.reset()
    failed = sum(pods.number for pods in groups if pods.phase == "Failed" and pods.deleted is None)
    delayed = max(min(failed - memory.pop(key, 0), missing), 0)
    if delayed and replacements.try_next(state.plan, state.now):
        delayed = 0
    if failed:
        memory[key] = failed - delayed
    return delayed


def _scale_pods(state: _ReconcileState, key: str, groups: Sequence[PodGroup]) -> None:
    """Plan the pod creations or deletions that reach the desired count. Failures are reported in the status."""
    plan, found = state.plan, state.found
    wanted = 1 if found.replicas is None else found.replicas
    active = sum(pods.number for pods in groups if _is_active(pods))
    missing = wanted - active
    due = missing - _count_delayed(state, key, groups, missing)
    regarding = reference_to(state.resource, found)
    if due > 0:
        body = pod_from_template(found.template, controller_reference(state.resource, found.name, found.uid))
        body = with_gate(body, found.gate)
        plan.writes += create_pods(regarding, [body] * min(due, _BURST, pods_per_plan_max(body)))
    elif missing < 0:
        surplus = _surplus_pods(state, key, min(-missing, _BURST), wanted)
        drains = request_drain(regarding, surplus, 0) if found.drains else []
        plan.writes += [*drains, *(delete_pod(regarding, pod, 1 if drains else 0) for pod in surplus)]
    if missing:
        plan.report.append(f"{active} pods, {wanted} wanted")


def _surplus_pods(state: _ReconcileState, key: str, count: int, wanted: int) -> list[Pod]:
    """The `count` pods to delete. The set has already released the pods that it no longer selects."""
    views, found = state.views, state.found
    version = found, _related_sets(views, found), found.min_ready or 0, state.now
    order: DeletionOrder | None = take_state(views, key)
    if order is None or not order.is_valid(*version):
        order = DeletionOrder(*version)
    surplus = order.first(views, count, state.now)
    if wanted >= KEPT_PODS_MIN:
        keep_state(views, key, order, len(order), len(views[Pod]))
    return surplus


def _related_sets(views: Views, found: Owner) -> set[str]:
    """The uids of this owner and of the other sets of the same Deployment."""
    members = {found.uid}
    owners = views[OwnerParent].of_uid(found.uid)
    for owner in (owners.owners if owners else None) or ():
        if owner.get("controller"):
            members.update(row.uid for row in in_same_namespace(found, views[OwnerParent].controlled_by(owner["uid"])))
    return members


def _count_available(state: _ReconcileState, ready: int) -> int:
    """The number of available pods. The plan requeues when the next one becomes available."""
    min_ready = state.found.min_ready or 0
    if not min_ready:
        return ready
    groups = filter(
        _is_active, state.views.counts(ReadyGroup).of(state.found.uid, state.selector, state.found.namespace)
    )
    waits = [
        (seconds_until_available(group.ready, group.ready_since, min_ready, state.now), group.number)
        for group in groups
    ]
    later = [wait for wait, _ in waits if wait]
    if later:
        requeue(state.plan, min(later) + 0.01)
    return sum(number for wait, number in waits if wait == 0.0)


def _write_status(state: _ReconcileState, active: list[PodGroup], terminating: int) -> None:
    resource, plan, found, now = state.resource, state.plan, state.found, state.now
    template = (((found.template or {}).get("metadata") or {}).get("labels") or {}).items()
    ready = sum(pods.number for pods in active if pods.ready == "True")
    status: Object = {
        "replicas": sum(pods.number for pods in active),
        "fullyLabeledReplicas": sum(pods.number for pods in active if template <= (pods.labels or {}).items()),
        "readyReplicas": ready,
        "availableReplicas": _count_available(state, ready),
        "observedGeneration": found.generation or 0,
    }
    before = found.status or {}
    if resource == REPLICA_SETS:
        status["terminatingReplicas"] = terminating
    # The server omits a field of _COUNTS if it is 0, but stores a terminatingReplicas of 0.
    stale = any(before.get(field, 0 if field in _COUNTS else None) != value for field, value in status.items())
    creating = any(write.verb == "create" for write in plan.writes)
    conditions = before.get("conditions") or []
    # Keep the ReplicaFailure condition only while pods are still being created.
    kept = conditions if creating else [c for c in conditions if c.get("type") != "ReplicaFailure"]
    if stale or kept != conditions:
        plan.writes.append(_status_write(resource, found, status | {"conditions": kept}, group=99 if creating else 2))

    def failed(error: str) -> list[Write]:
        if find_condition(conditions, "ReplicaFailure"):
            return [_status_write(resource, found, status | {"conditions": conditions}, group=0)] if stale else []
        failure = {
            "type": "ReplicaFailure",
            "status": "True",
            "reason": "FailedCreate" if creating else "FailedDelete",
            "message": error,
            "lastTransitionTime": format_time(now),
        }
        return [_status_write(resource, found, status | {"conditions": [*kept, failure]}, group=0)]

    if any(write.resource is PODS and write.verb in ("create", "delete") for write in plan.writes):
        plan.failed = failed


def _status_write(resource: Resource, found: Owner, status: Object, group: int) -> Write:
    return patch_status(resource, found, {"status": status}, revision=found.revision, group=group, missing_ok=True)

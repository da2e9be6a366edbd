"""Deployment: moves its pods from one ReplicaSet to the next when the template changes.

                       paused or a new size?  ---> scale: every active set keeps its share
    Deployment --+---- Recreate:       old sets to 0, wait for their pods to end, then the new set
                 +---- RollingUpdate:  the new set up within maxSurge, the old ones down within maxUnavailable
                 +---- complete:       old sets beyond revisionHistoryLimit are deleted

Each reconcile takes one step. When that changes the status of the sets, the next reconcile follows. The arithmetic
is in `_deployment/rollout.py`, the conditions are in `_deployment/status.py`. Source: kubernetes
`pkg/controller/deployment/{deployment_controller,sync,rolling,recreate,progress}.go`.
"""

from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Final

from knarr.client.protocol import Object
from knarr.client.resources import DEPLOYMENTS, PODS, REPLICA_SETS
from knarr.controllers._ownership import confirm_adoptable, controlled_rows, in_same_namespace, wake_possible_adopters
from knarr.controllers._plans import delete_object, patch_object, patch_status, reference_to, with_kind
from knarr.controllers.runtime.declare import Controller, Identity, Views, Watch, Writes
from knarr.controllers.runtime.objects import adopt, controller_reference, release, split, stable_hash, with_condition
from knarr.controllers.runtime.plan import Event, Plan, Write
from knarr.controllers.runtime.wakes import ItsController, Itself
from knarr.controllers.workloads._annotations import NUMBER_MAX, parse_number
from knarr.controllers.workloads._deployment import rollout, status
from knarr.controllers.workloads._deployment.rollout import DESIRED, HISTORY, REVISION, Deployment, Pod, ReplicaSet
from knarr.controllers.workloads._deployment.template import HASH, template_key
from knarr.controllers.workloads._release_gate import (
    GATE_FIELD,
    end_gate,
)
from knarr.controllers.workloads._restart.hold import seconds_held
from knarr.conventions.release_gate import DRAIN, GATE
from knarr.conventions.rollouts import COMPLETED_REVISION, ROLLBACK_ON_FAILURE, is_on
from knarr.kits.objects import find_condition

_OLD_PODS_PERIOD: Final = 0.5  # seconds between checks for old pods that are terminating
_NAME_MAX: Final = 253  # characters in the name of a set
_CREATE_ERROR: Final = "ReplicaSetCreateError"


@dataclass(slots=True)
class _ReconcileState:
    views: Views
    plan: Plan
    deployment: Deployment
    sets: list[ReplicaSet]
    new: ReplicaSet | None
    old: list[ReplicaSet]
    conditions: list[Object]  # the conditions of the new status
    collisions: int  # status.collisionCount
    now: datetime
    awaits_old_pods: bool = False
    revision: str = ""  # the new set's revision, for the Deployment's annotation
    created: str = ""  # the name of the set that the plan creates
    patches: dict[str, tuple[ReplicaSet, Object, Event | None]] = field(default_factory=dict)

    def event(self, reason: str, message: str, kind: Any = "Normal") -> Event:
        return Event(reference_to(DEPLOYMENTS, self.deployment), reason, message, kind)


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Plan the next rollout or scaling step of the Deployment with the key `namespace/name`."""
    plan = Plan()
    deployment = views[Deployment].get(*split(key))
    if wait := seconds_held(views, key, deployment, now):
        return Plan(requeue_after=wait)
    if deployment is None:
        return plan
    spec, before = deployment.spec or {}, deployment.status or {}
    selector = spec.get("selector") or {}
    if not selector.get("matchLabels") and not selector.get("matchExpressions"):
        message = "This deployment is selecting all pods. A non-empty selector is required."
        regarding = reference_to(DEPLOYMENTS, deployment)
        if (before.get("observedGeneration") or 0) < (deployment.generation or 0):
            plan.events.append(Event(regarding, "SelectingAll", message, "Warning"))
            seen = {"status": {"observedGeneration": deployment.generation}}
            plan.writes.append(_status_patch(deployment, seen))
        return plan
    sets, adopting = _claim_sets(views, plan, deployment, selector)
    if adopting:
        # An orphan may be the new ReplicaSet, so decide nothing else until adoption is done.
        return plan
    new = rollout.find_new_replica_set(deployment, sets)
    old = [row for row in sets if new is None or row.uid != new.uid]
    conditions = list(before.get("conditions") or [])
    collisions = int(before.get("collisionCount") or 0)
    state = _ReconcileState(
        views=views,
        plan=plan,
        deployment=deployment,
        sets=sets,
        new=new,
        old=old,
        conditions=conditions,
        collisions=collisions,
        now=now,
    )
    if deployment.deleted is not None:
        _write_status(state, rolling=False)
        return plan
    if is_on(deployment.annotations, ROLLBACK_ON_FAILURE):
        _label_completed_sets(state)
    state.conditions = status.with_pause_condition(deployment, state.conditions, now)
    if spec.get("paused") or _was_resized(state):
        _ensure_new_replica_set(state, create=False)
        _resize(state)
        if spec.get("paused"):
            _prune_old_sets(state)
        _write_status(state, rolling=False)
        plan.writes += _patch_writes(state)
        return plan
    steady = _rolling_update(state) if deployment.rolling else _recreate(state)
    is_complete = steady and state.new is not None and status.is_complete(deployment, _new_status(state))
    if is_complete:
        _prune_old_sets(state)
    _write_status(state, rolling=True)
    plan.writes += _patch_writes(state)
    if is_complete and not plan.writes:
        plan.writes += end_gate(DEPLOYMENTS, deployment, deployment.annotations)
    return plan


def _claim_sets(
    views: Views, plan: Plan, deployment: Deployment, selector: dict[str, Any]
) -> tuple[list[ReplicaSet], bool]:
    """The deployment's sets, and whether more are being adopted. Releases sets that no longer match the selector."""
    lens = views[ReplicaSet]
    strays = in_same_namespace(deployment, views[Identity].strays(deployment.uid, selector))
    gone = {row.uid for row in strays}
    sets = [
        row for row in controlled_rows(views, ReplicaSet, deployment.namespace, deployment.uid) if row.uid not in gone
    ]
    adopting = False
    if deployment.deleted is None:
        owner = controller_reference(DEPLOYMENTS, deployment.name, deployment.uid)
        plan.writes += (release(REPLICA_SETS, row.namespace, row.name, row.uid, deployment.uid) for row in strays)
        orphans = (row for row in lens.orphans(selector, deployment.namespace) if row.deleted is None)
        for row in confirm_adoptable(views, DEPLOYMENTS, deployment, orphans):
            plan.writes.append(adopt(REPLICA_SETS, row.namespace, row.name, row.uid, owner))
            adopting = True
    return sets, adopting


def _label_completed_sets(state: _ReconcileState) -> None:
    """Label each set that has had all replicas available, because a rollback may return to that set.

    Old sets are labelled too. The rollback annotation may have been added together with the new template, and the old
    sets then have no label yet.
    """
    for row in state.sets:
        if row.completed_revision != parse_number(row.completed_label):
            _add_patch(state, row, {"metadata": {"labels": {COMPLETED_REVISION: str(row.completed_revision)}}})


def _was_resized(state: _ReconcileState) -> bool:
    """Whether the number of replicas has changed since the active sets were sized.

    During a gated release, only the new set is checked, and the rollout itself does the scaling. Scaling the old sets
    first would start pods without a gate, or stop pods without a drain.
    """
    sets = state.sets if state.deployment.gate is None else filter(None, [state.new])
    return any(_has_stale_size(state.deployment, row) for row in sets)


def _has_stale_size(deployment: Deployment, row: ReplicaSet) -> bool:
    return row.replicas > 0 and row.annotated_size(DESIRED) not in (None, deployment.replicas)


def _resize(state: _ReconcileState) -> None:
    """Fit the sets to the number of replicas, without advancing the rollout."""
    sizes = rollout.sizes_after_scaling(state.deployment, state.new, state.old)
    if sizes is None:
        state.plan.report.append("waiting for the status of a set")
        return
    for row in state.sets:
        # Even a set whose size stays the same must record the Deployment's new replica count, or the rollout stalls.
        if row.uid in sizes or _has_stale_size(state.deployment, row):
            _scale_replica_set(state, row, sizes.get(row.uid, row.replicas))


def _ensure_new_replica_set(state: _ReconcileState, *, create: bool) -> bool:
    """Update the new set's annotations, or plan its creation. Returns whether it already exists."""
    deployment, new = state.deployment, state.new
    revision = min(max((parse_number(row.annotation(REVISION)) for row in state.old), default=0) + 1, NUMBER_MAX)
    if new is None:
        if create:
            _create_replica_set(state, revision)
        return False
    change = rollout.annotation_changes(deployment, dict(new.annotations or {}), revision, exists=True)
    body: Object = {}
    if change:
        body["metadata"] = {"annotations": change}
    min_ready = (deployment.spec or {}).get("minReadySeconds") or 0
    if (new.min_ready or 0) != min_ready:
        body["spec"] = {"minReadySeconds": min_ready}
    if body:
        _add_patch(state, new, body)
    state.revision = change.get(REVISION) or new.annotation(REVISION)
    current = find_condition(state.conditions, "Progressing")
    if current is None or (REVISION in change and is_on(deployment.annotations, ROLLBACK_ON_FAILURE)):
        _record_progress(state, "FoundNewReplicaSet", f'Found new replica set "{new.name}"')
    elif REVISION not in change and _is_creation_unrecorded(deployment, new, current):
        _record_creation(state, new.name)
    return not body


def _is_creation_unrecorded(deployment: Deployment, new: ReplicaSet, progress: Object) -> bool:
    """Whether the status write after the set's creation was skipped or rejected. The revision annotation shows this.

    The condition Progressing then still describes the previous rollout, so the new rollout would have no deadline."""
    if (deployment.spec or {}).get("paused") or new.annotation(HISTORY):
        return False
    recorded = parse_number((deployment.annotations or {}).get(REVISION))
    return progress.get("reason") == _CREATE_ERROR or 0 < recorded < parse_number(new.annotation(REVISION))


def _record_creation(state: _ReconcileState, name: str) -> None:
    _record_progress(state, "NewReplicaSetCreated", f'Created new replica set "{name}"')


def _record_progress(state: _ReconcileState, reason: str, message: str) -> None:
    if is_on(state.deployment.annotations, ROLLBACK_ON_FAILURE):
        # Drop the old condition. Kubernetes may keep the last rollout's verdict or time in it, but an automatic
        # rollback must judge each template by itself.
        state.conditions = [each for each in state.conditions if each.get("type") != "Progressing"]
    if state.deployment.deadline is not None:
        progress = status.new_condition("Progressing", "True", reason, message, state.now)
        state.conditions = with_condition(state.conditions, progress)


def _create_replica_set(state: _ReconcileState, revision: int) -> None:
    """Plan the creation of the new ReplicaSet. If its name is taken, raise the collision count to get another."""
    deployment = state.deployment
    spec = deployment.spec or {}
    template = spec.get("template") or {}
    salt = str(state.collisions) if state.collisions else ""
    digest = stable_hash(template_key(template), salt)
    name = f"{deployment.name[: _NAME_MAX - len(digest) - 1].rstrip('.')}-{digest}"
    if state.views[ReplicaSet].get(deployment.namespace, name) is not None:
        state.collisions += 1
        state.plan.report.append(f"{name} already exists with another template")
        return
    metadata = dict(template.get("metadata") or {})
    labels = {**(metadata.get("labels") or {}), HASH: digest}
    metadata["labels"] = labels
    selector = dict(spec.get("selector") or {})
    selector["matchLabels"] = {**(selector.get("matchLabels") or {}), HASH: digest}
    size = rollout.new_set_size(deployment, 0, sum(row.replicas for row in state.old))
    annotations = rollout.annotation_changes(deployment, {}, revision, exists=False) | rollout.size_annotations(
        deployment
    )
    set_metadata = {
        "name": name,
        "namespace": deployment.namespace,
        "labels": labels,
        "annotations": annotations,
        "ownerReferences": [controller_reference(DEPLOYMENTS, deployment.name, deployment.uid)],
    }
    set_spec = {
        "replicas": size,
        "minReadySeconds": spec.get("minReadySeconds") or 0,
        "selector": selector,
        "template": {"metadata": metadata, "spec": template.get("spec") or {}},
    }
    body = with_kind(REPLICA_SETS, metadata=set_metadata, spec=set_spec)
    scaled = state.event("ScalingReplicaSet", f"Scaled up replica set {name} from 0 to {size}") if size else None
    prefix = f'Failed to create new replica set "{name}": '
    refused = state.event(_CREATE_ERROR, prefix + "{error}", "Warning")
    state.plan.writes.append(
        Write("create", REPLICA_SETS, deployment.namespace, body=body, on_success=scaled, on_failure=refused)
    )
    state.revision, state.created = str(revision), name
    kept = state.conditions
    _record_creation(state, name)

    def failed(error: str) -> list[Write]:
        progress = status.new_condition("Progressing", "False", _CREATE_ERROR, prefix + error, state.now)
        conditions = with_condition(kept, progress)
        return [] if conditions == kept else [_status_patch(deployment, {"status": {"conditions": conditions}})]

    if deployment.deadline is not None:
        state.plan.failed = failed


def _rolling_update(state: _ReconcileState) -> bool:
    """One step of a rolling update. Returns whether nothing is left to do."""
    deployment = state.deployment
    steady = _ensure_new_replica_set(state, create=True)
    new = state.new
    if new is None:
        return False
    _mark_draining_sets(state)
    if new.replicas > deployment.replicas:
        size = deployment.replicas
    else:
        size = rollout.new_set_size(deployment, new.replicas, sum(row.replicas for row in state.sets))
    if size != new.replicas:
        _scale_replica_set(state, new, size)
        return False
    shrunk = rollout.scale_down_old_sets(deployment, new, state.old)
    for row in state.old:
        if row.uid in shrunk:
            _scale_replica_set(state, row, shrunk[row.uid])
    return steady and not shrunk


def _mark_draining_sets(state: _ReconcileState) -> None:
    """Mark the old sets for draining, during a release or the rollback of an unfinished release.

    With one replica and no surge, the pod does not drain, because it may hold a volume or a port that its successor
    needs.
    """
    deployment = state.deployment
    is_release = deployment.gate is not None
    has_other_pods = deployment.replicas > 1 or rollout.rolling_update_limits(deployment)[0] > 0
    for row in state.old:
        drains = has_other_pods and not row.empty and (is_release or bool(row.annotation(GATE)))
        if drains != bool(row.annotation(DRAIN)):
            _add_patch(state, row, {"metadata": {"annotations": {DRAIN: "true" if drains else None}}})


def _recreate(state: _ReconcileState) -> bool:
    """One step of the Recreate strategy. Returns whether nothing is left to do."""
    gone = _old_pods_gone(state)
    steady = _ensure_new_replica_set(state, create=gone)
    for row in state.old:
        if row.replicas > 0:
            _scale_replica_set(state, row, 0)
    if state.new is None or not gone:
        return False
    if state.new.replicas != state.deployment.replicas:
        _scale_replica_set(state, state.new, state.deployment.replicas)
        return False
    return steady


def _old_pods_gone(state: _ReconcileState) -> bool:
    """Whether all old pods have ended.

    This checks both the sets and their pods, because a set's status omits terminating pods, and the view of pods may
    lag behind.
    """
    if not all(row.empty for row in state.old):
        return False
    pods = state.views[Pod]
    running = sum(
        pod.phase not in ("Succeeded", "Failed")
        for row in state.old
        for pod in in_same_namespace(row, pods.controlled_by(row.uid))
    )
    if running:
        state.plan.report.append(f"waiting for {running} old pods to end")
        state.awaits_old_pods = True
    return not running


def _scale_replica_set(state: _ReconcileState, row: ReplicaSet, size: int) -> None:
    """Plan a set's size and the annotations that record it."""
    body: Object = {}
    wanted = rollout.size_annotations(state.deployment)
    change = {key: value for key, value in wanted.items() if row.annotation(key) != value}
    if change:
        body["metadata"] = {"annotations": change}
    event = None
    if size != row.replicas:
        body["spec"] = {"replicas": size}
        direction = "up" if size > row.replicas else "down"
        message = f"Scaled {direction} replica set {row.name} from {row.replicas} to {size}"
        event = state.event("ScalingReplicaSet", message)
    if body:
        _add_patch(state, row, body, event)


def _add_patch(state: _ReconcileState, row: ReplicaSet, body: Object, event: Event | None = None) -> None:
    """Merge `body` into the single patch that this plan sends to a ReplicaSet."""
    _, before, earlier = state.patches.get(row.uid, (row, {}, None))
    merged = {part: {**before.get(part, {}), **body.get(part, {})} for part in before | body}
    annotations: dict[str, Any] = {}
    for part in (before, body):
        annotations |= (part.get("metadata") or {}).get("annotations") or {}
    if annotations:
        merged["metadata"]["annotations"] = annotations
    state.patches[row.uid] = (row, merged, event or earlier)


def _patch_writes(state: _ReconcileState) -> list[Write]:
    """The ReplicaSet patches. Scale-downs go first, so the total stays within the surge whichever write fails."""
    writes = []
    for row, body, event in state.patches.values():
        group = 1 if body.get("spec", {}).get("replicas", 0) > row.replicas else 0
        writes.append(patch_object(REPLICA_SETS, row, body, revision=row.revision, group=group, on_success=event))
    return writes


def _prune_old_sets(state: _ReconcileState) -> None:
    for row in rollout.sets_to_prune(state.deployment, state.old):
        if row.uid in state.patches:  # a paused Deployment is scaling this set up
            continue
        state.plan.writes.append(
            delete_object(REPLICA_SETS, row, revision=row.revision, propagation="Background", group=1)
        )


def _new_status(state: _ReconcileState) -> Object:
    return status.calculate_status(state.deployment, state.new, state.sets, state.conditions, state.now)


def _write_status(state: _ReconcileState, *, rolling: bool) -> None:
    deployment = state.deployment
    after = _new_status(state)
    if rolling:
        new = state.new.name if state.new else state.created
        state.plan.requeue_after = status.set_rollout_conditions(deployment, new, state.sets, after, state.now)
    if state.awaits_old_pods:  # poll, because a ReplicaSet's status may not count the last old pod
        state.plan.requeue_after = _OLD_PODS_PERIOD
    before = deployment.status or {}
    omitted: Object = {"conditions": [], "terminatingReplicas": None}  # Any other missing field means 0.
    same = all(before.get(field, omitted.get(field, 0)) == value for field, value in after.items())
    if state.collisions != int(before.get("collisionCount") or 0):
        after["collisionCount"] = state.collisions
        same = False
    body: Object = {"status": after}
    if state.revision and (deployment.annotations or {}).get(REVISION) != state.revision:
        # Write the annotation with the status, because a write to the object itself would bump the generation.
        body["metadata"] = {"annotations": {REVISION: state.revision}}
        same = False
    if not same:
        state.plan.writes.append(_status_patch(deployment, body))


def _status_patch(deployment: Deployment, body: Object) -> Write:
    # The uid is the only precondition. The status has observedGeneration, so a spec change does not make it wrong.
    return patch_status(DEPLOYMENTS, deployment, body, group=2, missing_ok=True)


CONTROLLER = Controller(
    name="deployment",
    account="deployment-controller",
    watches=(
        Watch(DEPLOYMENTS, Deployment, (Itself(),)),
        Watch(
            REPLICA_SETS,
            ReplicaSet,
            (ItsController("Deployment"), wake_possible_adopters(Deployment)),
            labels=True,
        ),
        Watch(REPLICA_SETS, Identity),
        Watch(PODS, Pod),
    ),
    writes=(
        Writes(DEPLOYMENTS, ("get",)),
        Writes(
            DEPLOYMENTS,
            ("patch",),
            "status",
            ("status", "metadata.annotations['deployment.kubernetes.io/revision']", GATE_FIELD),
        ),
        Writes(REPLICA_SETS, ("create", "delete", "patch"), fields=("spec", "metadata.annotations")),
    ),
    reconcile=reconcile,
    extra_rules=({"apiGroups": ["apps"], "resources": ["deployments/finalizers"], "verbs": ["update"]},),
)

"""StatefulSet: runs pods with ordinals, each with its own name and volumes.

    missing ordinals          ->  created in ascending order; an ordered set waits until earlier pods are available
    pods that have ended      ->  deleted and created again, after a delay that doubles until the pod becomes ready
    ordinals beyond the size  ->  deleted in descending order; an ordered set waits until the kept pods are available
    pods of an old template   ->  replaced from the last down to the partition, maxUnavailable at a time

An ordered set does only the first step that is needed, and waits for its effect. The former templates are in
ControllerRevisions, and a label on each pod names its revision. Source: kubernetes
`pkg/controller/statefulset/stateful_set_control.go`.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime
from itertools import groupby
from typing import Any, Final, Literal

from knarr.client.protocol import Object
from knarr.client.resources import CONTROLLER_REVISIONS, PERSISTENT_VOLUME_CLAIMS, PODS, STATEFUL_SETS
from knarr.controllers._ownership import confirm_adoptable, in_same_namespace, wake_possible_adopters
from knarr.controllers._plans import patch_status, reference_to, requeue
from knarr.controllers._pods import pods_per_plan_max, seconds_until_available
from knarr.controllers.runtime.declare import Controller, Views, Watch, Writes, paths_of
from knarr.controllers.runtime.objects import adopt, release, split
from knarr.controllers.runtime.plan import Event, Plan, Write, slow_start
from knarr.controllers.runtime.wakes import ItsController, Itself, SelectedBy
from knarr.controllers.workloads import _revisions
from knarr.controllers.workloads._backoff import Replacements
from knarr.controllers.workloads._release_gate import (
    GATE_FIELD,
    end_gate,
    request_drain,
    update_gates,
    with_gate,
)
from knarr.controllers.workloads._restart.hold import seconds_held
from knarr.controllers.workloads._revisions import LatestRevision
from knarr.controllers.workloads._statefulset import claims
from knarr.controllers.workloads._statefulset.claims import Claim
from knarr.controllers.workloads._statefulset.pods import (
    Member,
    Pod,
    StatefulSet,
    desired_and_surplus_members,
    has_identity_label,
    identity_labels,
    new_pod,
    ordinal_of,
)
from knarr.kits.text.timestamps import time_or_none

_HASH: Final = "controller.kubernetes.io/hash"
_CLAIM_PAUSE_MIN, _CLAIM_PAUSE_MAX = 1.0, 30.0  # seconds between checks for a claim that is being deleted
_STATUS, _FIRST = 1, 2  # Write groups. Revisions and owners go first, then the status, then pods.


@dataclass(slots=True)
class _ReconcileState:
    views: Views
    plan: Plan
    found: StatefulSet
    now: datetime
    kept: list[Member] = field(default_factory=list)  # the members within the set's ordinals
    condemned: list[Member] = field(default_factory=list)  # the members to remove, highest first
    templates: dict[str, dict[str, Any]] = field(default_factory=dict)
    owners: dict[str, list[Write]] = field(default_factory=dict)  # the patches of each member's claims
    replaced: set[str] = field(default_factory=set)  # the names of the pods that are deleted for an update
    group: int = _FIRST  # the first write group after the pod creations planned so far
    creations_left: int = 0
    gates: dict[str, str | None] = field(default_factory=dict)  # by the name of a revision

    def seconds_until_available(self, pod: Pod) -> float | None:
        return seconds_until_available(pod.ready, pod.ready_since, self.found.min_ready, self.now)

    def is_unavailable(self, member: Member) -> bool:
        pod = member.pod
        return (
            pod is None or pod.deleted is not None or pod.phase != "Running" or self.seconds_until_available(pod) != 0.0
        )

    def event(self, action: str, member: Member, error: str = "") -> Event:
        """The event for a pod operation. `action` is create, update or delete."""
        found = self.found
        regarding = reference_to(STATEFUL_SETS, found)
        what = f"{action.title()} Pod {member.name} in StatefulSet {found.name}"
        if error:
            return Event(regarding, f"Failed{action.title()}", f"{what} failed error: {error}", "Warning")
        return Event(regarding, f"Successful{action.title()}", f"{what} successful")

    def add_pod_write(
        self, verb: Literal["create", "delete", "patch"], member: Member, group: int, body: Any = None
    ) -> None:
        """Adds a write to a pod, with its events."""
        action = "update" if verb == "patch" else verb
        self.plan.writes.append(
            Write(
                verb,
                PODS,
                self.found.namespace,
                "" if verb == "create" else member.name,
                body,
                uid=member.pod.uid if member.pod else "",
                group=group,
                missing_ok=verb == "delete",
                on_success=self.event(action, member),
                on_failure=self.event(action, member, "{error}"),
            )
        )

    def delete(self, member: Member, *, drains: bool = False) -> None:
        """Plan a pod's deletion. The deletion runs only after the owners of the pod's claims have been corrected."""
        group = max(self.group, _FIRST + bool(self.owners.get(member.name)))
        if drains and member.pod is not None:
            self.plan.writes += request_drain(reference_to(STATEFUL_SETS, self.found), [member.pod], group)
            group += 1
        self.add_pod_write("delete", member, group)


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Sync the pods, claims and status of the StatefulSet with the key `namespace/name`."""
    plan = Plan()
    found = views[StatefulSet].get(*split(key))
    if wait := seconds_held(views, key, found, now):
        return Plan(requeue_after=wait)
    if found is None:
        return plan
    if (warning := claims.limit_warning(found)) is not None:
        return Plan(events=[warning])
    state = _ReconcileState(views, plan, found, now)
    pods = _claim_pods(state)
    if found.deleted is not None:
        status = found.status or {}
        current, update = status.get("currentRevision") or "", status.get("updateRevision") or ""
        state.kept, state.condemned = desired_and_surplus_members(found, pods, current, update)
        _write_status(state, current, LatestRevision(update, "", int(status.get("collisionCount") or 0)))
        return plan
    revisions = _revisions.claim_revisions(views, plan, STATEFUL_SETS, found)
    newest = _revisions.ensure_latest_revision(views, plan, STATEFUL_SETS, found, revisions, _HASH)
    state.templates = {row.name: row.template for row in revisions} | {newest.name: found.spec_field("template")}
    current = (found.status or {}).get("currentRevision") or ""
    if not state.templates.get(current):
        current = newest.name
    state.kept, state.condemned = desired_and_surplus_members(found, pods, current, newest.name)
    state.creations_left = min(
        pods_per_plan_max(state.templates[name], claims.bytes_per_pod(found)) for name in {current, newest.name}
    )
    state.gates = {newest.name: found.gate}
    _protect_claims(state)
    if _sync_held_pods(state, newest.name) and _ensure_pods(state) and _scale_down(state):
        _rolling_update(state, newest.name)
    plan.writes += (write for writes in state.owners.values() for write in writes)
    _write_status(state, current, newest)
    live = {current, newest.name, *(member.template for member in (*state.kept, *state.condemned))}
    plan.writes += _revisions.prune_history(found, [row for row in revisions if row.name not in live], (), _FIRST)
    if not plan.writes and _is_complete(state, newest.name):
        plan.writes += end_gate(STATEFUL_SETS, found, found.annotations)
    return plan


def _is_complete(state: _ReconcileState, update: str) -> bool:
    updated = state.kept[state.found.partition or 0 :]
    return not any(map(state.is_unavailable, state.kept)) and all(member.template == update for member in updated)


def _sync_held_pods(state: _ReconcileState, update: str) -> bool:
    """Update the pods that a release gate holds. Returns False if a pod is deleted.

    Held pods of the current template get the current gate. Held pods of an abandoned release are replaced, because an
    ordered set would otherwise wait for them forever.
    """
    found = state.found
    current = [member.pod for member in state.kept if member.pod is not None and member.template == update]
    state.plan.writes += update_gates(current, state.gates[update])
    if not (found.rolling and found.ordered):
        return True
    for member in state.kept[found.partition or 0 :]:
        pod = member.pod
        if pod is not None and pod.is_held and pod.deleted is None and member.template != update:
            state.delete(member)
            state.replaced.add(member.name)
            return False
    return True


def _claim_pods(state: _ReconcileState) -> list[Pod]:
    """Return the pods that have the set's labels and a matching name. Release the set's other pods."""
    found, lens = state.found, state.views[Pod]
    strays = {pod.uid for pod in lens.strays(found.uid, found.selector)}
    pods = []
    for pod in in_same_namespace(found, lens.controlled_by(found.uid)):
        if pod.uid not in strays and ordinal_of(found, pod.name) is not None:
            pods.append(pod)
        elif found.deleted is None:
            state.plan.writes.append(release(PODS, pod.namespace, pod.name, pod.uid, found.uid))
    if found.deleted is None:
        orphans = lens.orphans(found.selector, found.namespace)
        matching = (pod for pod in orphans if pod.deleted is None and ordinal_of(found, pod.name) is not None)
        for pod in confirm_adoptable(state.views, STATEFUL_SETS, found, matching):
            state.plan.writes.append(adopt(PODS, pod.namespace, pod.name, pod.uid, found.reference()))
            pods.append(pod)
    return pods


def _protect_claims(state: _ReconcileState) -> None:
    """Remove the owner references from retained claims. This runs even while an ordered set waits for a pod."""
    views, found = state.views, state.found
    if not found.claims:
        return
    for member in claims.members_with_stale_owners(views, found):
        state.owners[member.name] = claims.remove_stale_owners(views, found, member, True, _FIRST)
    for condemned, some in ((False, state.kept), (True, state.condemned)):
        for member in some:
            state.owners[member.name] = claims.remove_stale_owners(views, found, member, condemned, _FIRST)


def _ensure_pods(state: _ReconcileState) -> bool:
    """Create or update the desired pods. Returns False if the set must wait for a pod, or has more to create."""
    found = state.found
    missing: list[Member] = []
    for member in state.kept:
        pod = member.pod
        replacements = Replacements(state.views, (found.uid, found.generation, member.name))
        if pod is None:
            if _may_create(state, member):
                _apply_retention(state, member, condemned=False)
                missing.append(member)
        elif pod.ended:
            if pod.deleted is None and replacements.try_next(state.plan, state.now):
                state.delete(member)
        else:
            if pod.ready == "True":
                replacements.reset()
            _repair_pod(state, member, pod)
            if not found.ordered or not state.is_unavailable(member):
                continue
            state.plan.report.append(f"waiting for {member.name} to be available")
        if found.ordered:
            _create_pods(state, missing)
            return False
    _create_pods(state, missing)
    return len(missing) <= state.creations_left


def _may_create(state: _ReconcileState, member: Member) -> bool:
    claim = claims.find_terminating(state.views, state.found, member)
    if claim is None:
        return True
    if claim.deleted:
        state.plan.events.append(state.event("create", member, f"pvc {claim.name} is being deleted"))
    state.plan.report.append(f"{member.name} waits until the claim {claim.name} is gone")
    # Poll, because a claim triggers no reconcile if it lacks the set's labels. The delay doubles each time,
    # which also limits the number of events.
    waited = (state.now - (time_or_none(claim.deleted) or state.now)).total_seconds()
    requeue(state.plan, min(max(waited, _CLAIM_PAUSE_MIN), _CLAIM_PAUSE_MAX))
    return False


def _repair_pod(state: _ReconcileState, member: Member, pod: Pod) -> None:
    """Restore a pod's missing claims, their owner references, and its identity labels."""
    if (
        pod.phase == "Pending"
        and state.creations_left
        and (new := claims.create_missing(state.views, state.found, member, _FIRST))
    ):
        state.plan.writes += new
        state.creations_left -= 1
        if not state.creations_left:  # Poll, because a claim without the set's labels triggers no reconcile.
            requeue(state.plan, _CLAIM_PAUSE_MIN)
    _apply_retention(state, member, condemned=False)
    if not has_identity_label(pod):
        state.add_pod_write("patch", member, _FIRST, {"metadata": {"labels": identity_labels(member)}})


def _apply_retention(state: _ReconcileState, member: Member, *, condemned: bool) -> None:
    """Applies the retention policy to a member's claims. A conflict is not reported again while the pod runs."""
    views, found = state.views, state.found
    if not found.claims:
        return
    writes = state.owners[member.name] = claims.apply_retention(views, found, member, condemned, _FIRST)
    if writes:
        claims.confirm_unchanged(views, found)
    if writes or member.pod is None or member.pod.phase == "Pending":
        state.plan.events += claims.conflict_warnings(views, found, member)


def _create_pods(state: _ReconcileState, missing: Sequence[Member]) -> None:
    """Create pods in growing batches. Each pod is created after its claims.

    A failure ends the plan, so the pods that are likely to fail go last: pods whose name is taken, and pods with
    missing claims, which a quota may refuse.
    """
    views, found = state.views, state.found

    def obstacles(member: Member) -> tuple[bool, bool]:
        return views[Pod].get(found.namespace, member.name) is not None, not claims.all_exist(views, found, member)

    chosen = sorted(missing, key=obstacles)[: state.creations_left]
    batches = zip(slow_start(len(chosen)), chosen, strict=True)
    for _, pairs in groupby(batches, key=lambda pair: pair[0]):
        batch = [member for _, member in pairs]
        if new := [write for member in batch for write in claims.create_missing(views, found, member, state.group)]:
            state.plan.writes += new
            state.group += 1
        for member in batch:
            pod = with_gate(new_pod(found, member, state.templates[member.template]), state.gates.get(member.template))
            state.add_pod_write("create", member, state.group, pod)
        state.group += 1


def _scale_down(state: _ReconcileState) -> bool:
    """Delete pods beyond the last ordinal. Returns False if an ordered set must wait for one of them."""
    found = state.found
    for member in state.condemned:
        _apply_retention(state, member, condemned=True)
    # An ordered set deletes an unavailable pod only if that pod has the lowest ordinal of all unavailable pods.
    first_unavailable = next(
        (one for one in (*state.kept, *reversed(state.condemned)) if state.is_unavailable(one)), None
    )
    for member in state.condemned:
        is_terminating = member.pod is not None and member.pod.deleted is not None
        if not is_terminating and (
            not found.ordered or not state.is_unavailable(member) or member is first_unavailable
        ):
            if claims.are_deleted_on_scale_down(found):
                claims.confirm_unchanged(state.views, found)
            state.delete(member, drains=found.gate is not None and found.replicas > 0)
        elif found.ordered:
            state.plan.report.append(f"waiting for {member.name}")
        if found.ordered:
            return False
    return True


def _rolling_update(state: _ReconcileState, update: str) -> None:
    """Delete pods with an old template, highest first, within maxUnavailable. A later reconcile creates them again.
    Unavailable pods go at once, which costs no availability. An ordered set only gets here if all its pods are
    available.
    """
    found = state.found
    if not found.rolling or len(state.kept) < found.replicas:
        return
    budget = found.max_unavailable - sum(map(state.is_unavailable, state.kept))
    for member in reversed(state.kept[found.partition or 0 :]):
        pod = member.pod
        if pod is None or pod.ended or pod.deleted is not None or member.template == update:
            continue
        if not state.is_unavailable(member):
            budget -= 1
            if budget < 0:
                continue
        # With one replica, no other pod can take the requests, so a drain would only lengthen the outage.
        state.delete(member, drains=state.gates[update] is not None and found.replicas > 1)
        state.replaced.add(member.name)


def _write_status(state: _ReconcileState, current: str, newest: LatestRevision) -> None:
    """Plan the status write. current: the revision before the running update, if there is one."""
    found, before = state.found, state.found.status or {}
    pods = [(member, member.pod) for member in (*state.kept, *state.condemned) if member.pod is not None]
    ready = [pod for _, pod in pods if pod.phase == "Running" and pod.ready == "True"]
    waits = [state.seconds_until_available(pod) for pod in ready]
    if later := [wait for wait in waits if wait]:
        requeue(state.plan, min(later) + 0.01)
    # Do not count the pods that this plan replaces. Without a partition, currentReplicas decides the next pod's
    # template, so that count must decrease before the old pod is deleted.
    staying = [member.template for member, pod in pods if pod.deleted is None and member.name not in state.replaced]
    status: Object = {
        "observedGeneration": found.generation or 0,
        "replicas": len(pods),
        "readyReplicas": len(ready),
        "availableReplicas": sum(wait == 0.0 for wait in waits),
        "currentReplicas": staying.count(current),
        "updatedReplicas": staying.count(newest.name),
        "currentRevision": current,
        "updateRevision": newest.name,
        "collisionCount": newest.collisions,
    }
    counts = {status[count] for count in ("replicas", "readyReplicas", "updatedReplicas")}
    if counts == {found.replicas}:
        status |= {"currentReplicas": status["updatedReplicas"], "currentRevision": newest.name}
    if any((before.get(name) or type(value)()) != value for name, value in status.items()):
        state.plan.writes.append(patch_status(STATEFUL_SETS, found, {"status": status}, group=_STATUS, missing_ok=True))


CONTROLLER = Controller(
    name="statefulset",
    account="statefulset-controller",
    watches=(
        Watch(STATEFUL_SETS, StatefulSet, (Itself(),)),
        *_revisions.revision_watches(STATEFUL_SETS, StatefulSet),
        Watch(
            PERSISTENT_VOLUME_CLAIMS,
            Claim,
            (SelectedBy(StatefulSet, "spec.selector"), ItsController(STATEFUL_SETS.kind)),
        ),
        Watch(
            PODS,
            Pod,
            (
                ItsController(STATEFUL_SETS.kind, fields=(*paths_of(Pod), "metadata.ownerReferences")),
                wake_possible_adopters(StatefulSet),
            ),
            labels=True,
        ),
    ),
    writes=(
        Writes(STATEFUL_SETS, ("get",)),
        Writes(PODS, ("create", "delete", "patch")),
        Writes(PERSISTENT_VOLUME_CLAIMS, ("create", "patch"), fields=("metadata.ownerReferences",)),
        Writes(CONTROLLER_REVISIONS, ("create", "delete", "patch")),
        Writes(STATEFUL_SETS, ("patch",), "status", ("status", GATE_FIELD)),
    ),
    reconcile=reconcile,
    extra_rules=({"apiGroups": ["apps"], "resources": ["statefulsets/finalizers"], "verbs": ["update"]},),
)

"""StatefulSet: runs pods with ordinals, each with its own name and volumes.

    missing ordinals          ->  created from the first to the last; ordered: each when all before it are available
    ordinals beyond the size  ->  deleted from the last to the first, when all of the former are available
    pods of an old template   ->  deleted from the last down to the partition, one at a time, and then created again

An ordered set does only the first of these that is needed, and waits for its effect. The former templates are in
ControllerRevisions, and a label on each pod names its revision. Source: kubernetes
`pkg/controller/statefulset/stateful_set_control.go`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime
from itertools import groupby
from typing import Any, Final, Literal

from knarr.client.protocol import Object
from knarr.client.resources import CONTROLLER_REVISIONS, PERSISTENT_VOLUME_CLAIMS, PODS, STATEFUL_SETS
from knarr.controllers._ownership import confirm_adoptable, in_same_namespace, possible_adopters
from knarr.controllers._plans import patch_status, reference_to, requeue
from knarr.controllers._pods import pods_per_plan_max, seconds_until_available
from knarr.controllers.runtime.declare import Controller, Views, Watch, Writes, paths_of
from knarr.controllers.runtime.objects import adopt, release, split
from knarr.controllers.runtime.plan import Event, Plan, Write, slow_start
from knarr.controllers.runtime.wakes import ItsController, Itself, SelectedBy
from knarr.controllers.workloads import _revisions
from knarr.controllers.workloads._revisions import LatestRevision
from knarr.controllers.workloads._statefulset import claims
from knarr.controllers.workloads._statefulset.claims import Claim
from knarr.controllers.workloads._statefulset.pods import (
    Member,
    Pod,
    StatefulSet,
    has_identity,
    identity_labels,
    members,
    new_pod,
    ordinal_of,
)
from knarr.kits.text.timestamps import time_or_none

_HASH: Final = "controller.kubernetes.io/hash"
_CLAIM_PAUSE_MIN, _CLAIM_PAUSE_MAX = 1.0, 30.0  # seconds between checks for a claim that is being deleted
_STATUS, _FIRST = 1, 2  # groups of writes: revisions and owners before the status, pods after it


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
    replaced: Member | None = None  # the member that is deleted for an update
    group: int = _FIRST  # the write group that waits for the new pods
    creations_left: int = 0

    def seconds_until_available(self, pod: Pod) -> float | None:
        return seconds_until_available(pod.ready, pod.ready_since, self.found.min_ready, self.now)

    def is_unavailable(self, member: Member) -> bool:
        pod = member.pod
        return (
            pod is None or pod.deleted is not None or pod.phase != "Running" or self.seconds_until_available(pod) != 0.0
        )

    def event(self, word: str, member: Member, error: str = "") -> Event:
        """The event for a pod operation. `word` is create, update or delete."""
        found = self.found
        regarding = reference_to(STATEFUL_SETS, found)
        what = f"{word} Pod {member.name} in StatefulSet {found.name}"
        if error:
            return Event(regarding, f"Failed{word.title()}", f"{what} failed error: {error}", "Warning")
        return Event(regarding, f"Successful{word.title()}", f"{what} successful")

    def add_pod_write(
        self, verb: Literal["create", "delete", "patch"], member: Member, group: int, body: Any = None
    ) -> None:
        """Adds a write to a pod, with its events."""
        word = "update" if verb == "patch" else verb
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
                on_success=self.event(word, member),
                on_failure=self.event(word, member, "{error}"),
            )
        )

    def delete(self, member: Member) -> None:
        """Deletes a pod, but only when its claims have the right owners."""
        self.add_pod_write("delete", member, max(self.group, _FIRST + bool(self.owners.get(member.name))))


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """The key is the `namespace/name` of a StatefulSet."""
    plan = Plan()
    found = views[StatefulSet].get(*split(key))
    if found is None:
        return plan
    if (warning := claims.limit_warning(found)) is not None:
        return Plan(events=[warning])
    work = _ReconcileState(views, plan, found, now)
    pods = _claim_pods(work)
    if found.deleted is not None:
        status = found.status or {}
        current, update = status.get("currentRevision") or "", status.get("updateRevision") or ""
        work.kept, work.condemned = members(found, pods, current, update)
        _write_status(work, current, LatestRevision(update, "", int(status.get("collisionCount") or 0)))
        return plan
    revisions = _revisions.claim_revisions(views, plan, STATEFUL_SETS, found)
    newest = _revisions.ensure_latest_revision(views, plan, STATEFUL_SETS, found, revisions, _HASH)
    work.templates = {row.name: row.template for row in revisions} | {newest.name: found.spec_field("template")}
    current = (found.status or {}).get("currentRevision") or ""
    if not work.templates.get(current):
        current = newest.name
    work.kept, work.condemned = members(found, pods, current, newest.name)
    work.creations_left = min(
        pods_per_plan_max(work.templates[name], claims.bytes_per_pod(found)) for name in {current, newest.name}
    )
    _protect_claims(work)
    if _ensure_pods(work) and _scale_down(work):
        _rolling_update(work, newest.name)
    plan.writes += (write for writes in work.owners.values() for write in writes)
    _write_status(work, current, newest)
    live = {current, newest.name, *(member.template for member in (*work.kept, *work.condemned))}
    plan.writes += _revisions.prune_history(found, [row for row in revisions if row.name not in live], (), _FIRST)
    return plan


def _claim_pods(work: _ReconcileState) -> list[Pod]:
    """The set's pods: those with its labels and a matching name. Others are released."""
    found, lens = work.found, work.views[Pod]
    strays = {pod.uid for pod in lens.strays(found.uid, found.selector)}
    pods = []
    for pod in in_same_namespace(found, lens.controlled_by(found.uid)):
        if pod.uid not in strays and ordinal_of(found, pod.name) is not None:
            pods.append(pod)
        elif found.deleted is None:
            work.plan.writes.append(release(PODS, pod.namespace, pod.name, pod.uid, found.uid))
    if found.deleted is None:
        orphans = lens.orphans(found.selector, found.namespace)
        fitting = (pod for pod in orphans if pod.deleted is None and ordinal_of(found, pod.name) is not None)
        for pod in confirm_adoptable(work.views, STATEFUL_SETS, found, fitting):
            work.plan.writes.append(adopt(PODS, pod.namespace, pod.name, pod.uid, found.reference()))
            pods.append(pod)
    return pods


def _protect_claims(work: _ReconcileState) -> None:
    """Remove the owner references of claims that must be retained, even while an ordered set waits for a pod."""
    views, found = work.views, work.found
    if not found.claims:
        return
    for member in claims.wrongly_owned(views, found):
        work.owners[member.name] = claims.remove_stale_owners(views, found, member, True, _FIRST)
    for condemned, some in ((False, work.kept), (True, work.condemned)):
        for member in some:
            work.owners[member.name] = claims.remove_stale_owners(views, found, member, condemned, _FIRST)


def _ensure_pods(work: _ReconcileState) -> bool:
    """Create or update the desired pods. Returns False if the set must wait for a pod, or has more to create."""
    found = work.found
    missing: list[Member] = []
    for member in work.kept:
        pod = member.pod
        if pod is None:
            if _may_create(work, member):
                _apply_retention(work, member, condemned=False)
                missing.append(member)
        elif pod.ended:
            if pod.deleted is None:
                work.delete(member)
        else:
            _repair_pod(work, member, pod)
            if not found.ordered or not work.is_unavailable(member):
                continue
            work.plan.report.append(f"waiting for {member.name} to be available")
        if found.ordered:
            _create_pods(work, missing)
            return False
    _create_pods(work, missing)
    return len(missing) <= work.creations_left


def _may_create(work: _ReconcileState, member: Member) -> bool:
    claim = claims.find_terminating(work.views, work.found, member)
    if claim is None:
        return True
    if claim.deleted:
        work.plan.events.append(work.event("create", member, f"pvc {claim.name} is being deleted"))
    work.plan.report.append(f"{member.name} waits until the claim {claim.name} is gone")
    # Poll, because a claim without the set's labels wakes no key. The delay doubles, which also limits the events.
    waited = (work.now - (time_or_none(claim.deleted) or work.now)).total_seconds()
    requeue(work.plan, min(max(waited, _CLAIM_PAUSE_MIN), _CLAIM_PAUSE_MAX))
    return False


def _repair_pod(work: _ReconcileState, member: Member, pod: Pod) -> None:
    """Restore a pod's missing claims, their owner references, and its identity labels."""
    if (
        pod.phase == "Pending"
        and work.creations_left
        and (new := claims.create_missing(work.views, work.found, member, _FIRST))
    ):
        work.plan.writes += new
        work.creations_left -= 1
        if not work.creations_left:  # poll: a claim without the set's labels wakes no key
            requeue(work.plan, _CLAIM_PAUSE_MIN)
    _apply_retention(work, member, condemned=False)
    if not has_identity(pod):
        work.add_pod_write("patch", member, _FIRST, {"metadata": {"labels": identity_labels(member)}})


def _apply_retention(work: _ReconcileState, member: Member, *, condemned: bool) -> None:
    """Applies the retention policy to a member's claims. A conflict is not reported again while the pod runs."""
    views, found = work.views, work.found
    if not found.claims:
        return
    writes = work.owners[member.name] = claims.apply_retention(views, found, member, condemned, _FIRST)
    if writes:
        claims.confirm_unchanged(views, found)
    if writes or member.pod is None or member.pod.phase == "Pending":
        work.plan.events += claims.conflict_warnings(views, found, member)


def _create_pods(work: _ReconcileState, missing: Sequence[Member]) -> None:
    """Create pods in growing batches, each after its claims. A failure ends the plan, so a pod goes last if its name is
    taken or a quota may refuse its claims."""
    views, found = work.views, work.found

    def obstacles(member: Member) -> tuple[bool, bool]:
        return views[Pod].get(found.namespace, member.name) is not None, not claims.all_exist(views, found, member)

    chosen = sorted(missing, key=obstacles)[: work.creations_left]
    batches = zip(slow_start(len(chosen)), chosen, strict=True)
    for _, pairs in groupby(batches, key=lambda pair: pair[0]):
        batch = [member for _, member in pairs]
        if new := [write for member in batch for write in claims.create_missing(views, found, member, work.group)]:
            work.plan.writes += new
            work.group += 1
        for member in batch:
            work.add_pod_write("create", member, work.group, new_pod(found, member, work.templates[member.template]))
        work.group += 1


def _scale_down(work: _ReconcileState) -> bool:
    """Delete pods beyond the last ordinal. Returns False if an ordered set must wait for one of them."""
    found = work.found
    for member in work.condemned:
        _apply_retention(work, member, condemned=True)
    # While a pod is unavailable, an ordered set deletes an unavailable pod only if it has the lowest such ordinal.
    first_unavailable = next((one for one in (*work.kept, *reversed(work.condemned)) if work.is_unavailable(one)), None)
    for member in work.condemned:
        leaves = member.pod is not None and member.pod.deleted is not None
        if not leaves and (not found.ordered or not work.is_unavailable(member) or member is first_unavailable):
            if claims.deleted_with_pods(found):
                claims.confirm_unchanged(work.views, found)
            work.delete(member)
        elif found.ordered:
            work.plan.report.append(f"waiting for {member.name}")
        if found.ordered:
            return False
    return True


def _rolling_update(work: _ReconcileState, update: str) -> None:
    """Delete the last pod with an old template; the next reconcile creates it again."""
    found = work.found
    if not found.rolling or len(work.kept) < found.replicas:
        return
    for member in reversed(work.kept[found.partition or 0 :]):
        pod = member.pod
        if pod is None or pod.ended:
            return
        if member.template != update and pod.deleted is None:
            work.delete(member)
            work.replaced = member
            return
        if work.is_unavailable(member):
            work.plan.report.append(f"waiting for {member.name} to be available")
            return


def _write_status(work: _ReconcileState, current: str, newest: LatestRevision) -> None:
    """Plan the status write. current: the revision before the running update, if there is one."""
    found, before = work.found, work.found.status or {}
    pods = [(member, member.pod) for member in (*work.kept, *work.condemned) if member.pod is not None]
    ready = [pod for _, pod in pods if pod.phase == "Running" and pod.ready == "True"]
    waits = [work.seconds_until_available(pod) for pod in ready]
    if later := [wait for wait in waits if wait]:
        requeue(work.plan, min(later) + 0.01)
    # Without a partition, currentReplicas decides the next pod's template, so it must fall before the old pod goes.
    staying = [member.template for member, pod in pods if pod.deleted is None and member is not work.replaced]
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
        work.plan.writes.append(patch_status(STATEFUL_SETS, found, {"status": status}, group=_STATUS, missing_ok=True))


CONTROLLER = Controller(
    name="statefulset",
    account="statefulset-controller",
    watches=(
        Watch(STATEFUL_SETS, StatefulSet, (Itself(),)),
        *_revisions.watches(STATEFUL_SETS, StatefulSet),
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
                possible_adopters(StatefulSet),
            ),
            labels=True,
        ),
    ),
    writes=(
        Writes(STATEFUL_SETS, ("get",)),
        Writes(PODS, ("create", "delete", "patch")),
        Writes(PERSISTENT_VOLUME_CLAIMS, ("create", "patch"), fields=("metadata.ownerReferences",)),
        Writes(CONTROLLER_REVISIONS, ("create", "delete", "patch")),
        Writes(STATEFUL_SETS, ("patch",), "status", ("status",)),
    ),
    reconcile=reconcile,
    extra_rules=({"apiGroups": ["apps"], "resources": ["statefulsets/finalizers"], "verbs": ["update"]},),
)

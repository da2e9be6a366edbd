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
from typing import Any, Final, Literal

from knarr.client.protocol import Object
from knarr.controllers import _revisions
from knarr.controllers._ownership import adoptable, beside
from knarr.controllers._pods import available_in
from knarr.controllers._revisions import Newest, Revision
from knarr.controllers._statefulset import claims
from knarr.controllers._statefulset.claims import Claim
from knarr.controllers._statefulset.pods import (
    Member,
    Pod,
    StatefulSet,
    has_identity,
    identity,
    make,
    members,
    ordinal_of,
)
from knarr.controllers.runtime.declare import Controller, Views, Watch, Writes
from knarr.controllers.runtime.objects import (
    CLAIMS,
    CONTROLLER_REVISIONS,
    PODS,
    STATEFUL_SETS,
    adopt,
    release,
    split,
)
from knarr.controllers.runtime.plan import Event, Plan, Write, reference, slow_start
from knarr.controllers.runtime.wakes import ItsController, Itself, SelectedBy

_HASH: Final = "controller.kubernetes.io/hash"
_CLAIM_PERIOD: Final = 1.0  # seconds between checks for a claim that is being deleted
_STATUS, _FIRST = 1, 2  # groups of writes: revisions and owners before the status, pods after it


@dataclass(slots=True)
class _Work:
    """The state of one reconcile. kept, beyond: members within the set's ordinals, and those to remove, highest first.
    group: that of the next writes."""

    views: Views
    plan: Plan
    found: StatefulSet
    now: datetime
    kept: list[Member] = field(default_factory=list)
    beyond: list[Member] = field(default_factory=list)
    templates: dict[str, dict[str, Any]] = field(default_factory=dict)
    group: int = _FIRST

    def wait(self, pod: Pod) -> float | None:
        return available_in(pod.ready, pod.ready_since, self.found.min_ready, self.now)

    def unavailable(self, member: Member) -> bool:
        return member.pod is None or member.pod.deleted is not None or self.wait(member.pod) != 0.0

    def look_again(self, seconds: float) -> None:
        earlier = self.plan.requeue_after
        self.plan.requeue_after = seconds if earlier is None else min(earlier, seconds)

    def add(self, *writes: Write) -> None:
        """Writes that must be finished before the following ones."""
        if writes:
            self.plan.writes.extend(writes)
            self.group = max(write.group for write in writes) + 1

    def write(self, verb: Literal["create", "delete", "patch"], member: Member, body: Any = None) -> Write:
        """A write to a pod, and the event for it."""
        found = self.found
        word = "update" if verb == "patch" else verb
        regarding = reference(STATEFUL_SETS, found.namespace, found.name, found.uid)
        what = f"{word} Pod {member.name} in StatefulSet {found.name}"
        return Write(
            verb,
            PODS,
            found.namespace,
            "" if verb == "create" else member.name,
            body,
            uid=member.pod.uid if member.pod else "",
            group=self.group,
            missing_ok=verb == "delete",
            on_success=Event(regarding, f"Successful{word.title()}", f"{what} successful"),
            on_failure=Event(regarding, f"Failed{word.title()}", f"{what} failed error: {{error}}", "Warning"),
        )


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """key: namespace/name of a StatefulSet."""
    plan = Plan()
    found = views[StatefulSet].get(*split(key))
    if found is None:
        return plan
    work = _Work(views, plan, found, now)
    pods = _claim(work)
    if found.deleted is not None:
        status = found.status or {}
        current, update = status.get("currentRevision") or "", status.get("updateRevision") or ""
        work.kept, work.beyond = members(found, pods, current, update)
        _write_status(work, current, Newest(update, "", int(status.get("collisionCount") or 0)))
        return plan
    revisions = _revisions.history(views, plan, STATEFUL_SETS, found)
    newest = _revisions.newest(views, plan, STATEFUL_SETS, found, revisions, _HASH)
    work.templates = {row.name: row.template for row in revisions} | {newest.name: found.given("template")}
    current = (found.status or {}).get("currentRevision") or ""
    if not work.templates.get(current):
        current = newest.name
    work.kept, work.beyond = members(found, pods, current, newest.name)
    _write_status(work, current, newest)
    if _keep(work) and _shrink(work):
        _roll(work, newest.name)
    live = {current, newest.name, *(member.template for member in (*work.kept, *work.beyond))}
    plan.writes += _revisions.forget(found, revisions, live)
    return plan


def _claim(work: _Work) -> list[Pod]:
    """The set's pods: those with its labels and a matching name. Others are released."""
    found, lens = work.found, work.views[Pod]
    strays = {pod.uid for pod in lens.strays(found.uid, found.selector)}
    pods = []
    for pod in beside(found, lens.controlled_by(found.uid)):
        if pod.uid not in strays and ordinal_of(found, pod) is not None:
            pods.append(pod)
        elif found.deleted is None:
            work.plan.writes.append(release(PODS, pod.namespace, pod.name, pod.uid, found.uid))
    if found.deleted is None:
        orphans = lens.orphans(found.selector, found.namespace)
        fitting = (pod for pod in orphans if pod.deleted is None and ordinal_of(found, pod) is not None)
        for pod in adoptable(work.views, STATEFUL_SETS, found, fitting):
            work.plan.writes.append(adopt(PODS, pod.namespace, pod.name, pod.uid, found.reference()))
            pods.append(pod)
    return pods


def _keep(work: _Work) -> bool:
    """Create or update the wanted pods; False: an ordered set waits for one of them."""
    found = work.found
    missing: list[Member] = []
    for member in work.kept:
        pod = member.pod
        if pod is None:
            claim = claims.leaving(work.views, found, member) if found.claims else ""
            if claim:
                work.plan.report.append(f"{member.name} waits until the claim {claim} is gone")
                work.look_again(_CLAIM_PERIOD)
            else:
                missing.append(member)
        elif pod.phase in ("Succeeded", "Failed"):
            if pod.deleted is None:
                work.add(work.write("delete", member))
        else:
            _mend(work, member, beyond=False)
            if not found.ordered or not work.unavailable(member):
                continue
            work.plan.report.append(f"waiting for {member.name} to be available")
        if found.ordered:
            _create(work, missing)
            return False
    _create(work, missing)
    return True


def _mend(work: _Work, member: Member, *, beyond: bool) -> None:
    """Repairs of an existing pod: its claims, their owners, the labels with its ordinal."""
    found, pod = work.found, member.pod
    if pod is None:
        return
    if found.claims:
        if pod.phase == "Pending" and not beyond:
            work.add(*claims.missing(work.views, found, member, work.group))
        work.add(*claims.retain(work.views, found, member, beyond, work.group))
    if not beyond and not has_identity(pod):
        work.add(work.write("patch", member, {"metadata": {"labels": identity(member)}}))


def _create(work: _Work, missing: Sequence[Member]) -> None:
    """Each pod after its claims; many pods in growing batches."""
    found = work.found
    if found.claims:
        work.add(*(write for member in missing for write in claims.missing(work.views, found, member, work.group)))
    first = work.group
    for member, batch in zip(missing, slow_start(len(missing)), strict=True):
        work.group = first + batch
        work.plan.writes.append(work.write("create", member, make(found, member, work.templates[member.template])))
    work.group += 1


def _shrink(work: _Work) -> bool:
    """Delete pods beyond the last ordinal; False: an ordered set waits for one of them."""
    found = work.found
    for member in work.beyond:
        _mend(work, member, beyond=True)
    # An ordered set deletes no pod while another one is unavailable, unless it is that one.
    unavailable = next((one for one in (*work.kept, *reversed(work.beyond)) if work.unavailable(one)), None)
    gone = []
    for member in work.beyond:
        leaves = member.pod is not None and member.pod.deleted is not None
        if not leaves and (not found.ordered or not work.unavailable(member) or member is unavailable):
            gone.append(work.write("delete", member))
        if found.ordered:
            work.add(*gone)
            if not gone:
                work.plan.report.append(f"waiting for {member.name}")
            return False
    work.add(*gone)
    return True


def _roll(work: _Work, update: str) -> None:
    """Delete the last pod with an old template; the next reconcile creates it again."""
    found = work.found
    if not found.rolling or len(work.kept) < found.replicas:
        return
    for member in reversed(work.kept[found.partition or 0 :]):
        pod = member.pod
        if pod is None or pod.phase in ("Succeeded", "Failed"):
            return
        if member.template != update and pod.deleted is None:
            work.add(work.write("delete", member))
            return
        if work.unavailable(member):
            work.plan.report.append(f"waiting for {member.name} to be available")
            return


def _write_status(work: _Work, current: str, newest: Newest) -> None:
    """current: the revision before the running update, if there is one."""
    found, before = work.found, work.found.status or {}
    pods = [(member, member.pod) for member in (*work.kept, *work.beyond) if member.pod is not None]
    ready = [pod for _, pod in pods if pod.phase == "Running" and pod.ready == "True"]
    waits = [work.wait(pod) for pod in ready]
    if later := [wait for wait in waits if wait]:
        work.look_again(min(later) + 0.01)
    staying = [member.template for member, pod in pods if pod.deleted is None]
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
    if found.rolling and counts == {found.replicas}:
        status |= {"currentReplicas": status["updatedReplicas"], "currentRevision": newest.name}
    if any((before.get(name) or type(value)()) != value for name, value in status.items()):
        work.plan.writes.append(
            Write(
                "patch",
                STATEFUL_SETS,
                found.namespace,
                found.name,
                {"status": status},
                "status",
                uid=found.uid,
                group=_STATUS,
                missing_ok=True,
            )
        )


CONTROLLER = Controller(
    name="statefulset",
    account="statefulset-controller",
    watches=(
        Watch(STATEFUL_SETS, StatefulSet, (Itself(),)),
        Watch(CONTROLLER_REVISIONS, Revision, (ItsController(STATEFUL_SETS.kind),), labels=True),
        Watch(CLAIMS, Claim),
        Watch(
            PODS,
            Pod,
            (
                ItsController(STATEFUL_SETS.kind),
                SelectedBy(
                    StatefulSet, "spec.selector", orphans=True, fields=("metadata.labels", "metadata.ownerReferences")
                ),
            ),
            labels=True,
        ),
    ),
    writes=(
        Writes(STATEFUL_SETS, ("get",)),
        Writes(PODS, ("create", "delete", "patch")),
        Writes(CLAIMS, ("create", "patch"), fields=("metadata.ownerReferences",)),
        Writes(CONTROLLER_REVISIONS, ("create", "delete", "patch")),
        Writes(STATEFUL_SETS, ("patch",), "status", ("status",)),
    ),
    reconcile=reconcile,
    extra_rules=({"apiGroups": ["apps"], "resources": ["statefulsets/finalizers"], "verbs": ["update"]},),
)

"""DaemonSet: runs a pod on every matching node.

    a matching node without a pod             ->  create a pod that requires this node
    a node that does not match (any more)     ->  delete its pods
    pods that have ended, or are too many     ->  delete them; failed ones after a delay that doubles each time
    otherwise                                 ->  replace pods with an old template (`_daemonset/rollout.py`)

`_daemonset/nodes.py` selects the nodes, and `_daemonset/census.py` leaves out those that need nothing.
Source: kubernetes `pkg/controller/daemon/daemon_controller.go`.
"""

from collections import Counter
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from knarr.client.protocol import Object
from knarr.client.resources import CONTROLLER_REVISIONS, DAEMON_SETS, NODES, PODS
from knarr.controllers._ownership import confirm_adoptable, in_same_namespace, wake_possible_adopters
from knarr.controllers._plans import delete_object, patch_object, patch_status, reference_to, requeue
from knarr.controllers._pods import create_pods, delete_pod, pods_per_plan_max
from knarr.controllers.runtime.declare import Controller, Views, Watch, Writes
from knarr.controllers.runtime.objects import adopt, controller_reference, release, split
from knarr.controllers.runtime.plan import Event, Plan, Write
from knarr.controllers.runtime.wakes import Every, ItsController, Itself
from knarr.controllers.workloads import _revisions
from knarr.controllers.workloads._backoff import Replacements
from knarr.controllers.workloads._daemonset.census import Census, drop_census, take_census
from knarr.controllers.workloads._daemonset.nodes import REVISION, DaemonSet, Node, Pod, new_pod
from knarr.controllers.workloads._daemonset.rollout import (
    RolloutStep,
    allows_surge,
    counted_pods,
    has_current_template,
    plan_rolling_update,
    replacements_max,
)
from knarr.controllers.workloads._release_gate import (
    GATE_FIELD,
    end_gate,
    request_drain,
    update_gates,
    with_gate,
)
from knarr.controllers.workloads._restart.hold import seconds_held
from knarr.controllers.workloads._revisions import LatestRevision, Revision

_BURST: Final = 250  # pods created, and pods deleted, per reconcile
_STATUS_GROUP, _PODS_GROUP = 1, 2  # Revisions and owner references are written first, in group 0.


@dataclass(slots=True)
class _ReconcileState:
    views: Views
    plan: Plan
    found: DaemonSet
    newest: LatestRevision
    now: datetime
    census: Census
    pods: dict[str, list[Pod]]  # the pods on each open node (`_daemonset/census.py` defines "open")
    wanted: set[str]  # the open nodes that should run a pod

    def add_event(self, reason: str, message: str, *, warning: bool) -> None:
        regarding = reference_to(DAEMON_SETS, self.found)
        self.plan.events.append(Event(regarding, reason, message, "Warning" if warning else "Normal"))


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Sync the pods, revisions and status of the DaemonSet with the key `namespace/name`."""
    plan = Plan()
    found = views[DaemonSet].get(*split(key))
    if wait := seconds_held(views, key, found, now):
        return Plan(requeue_after=wait)
    if found is None or found.deleted is not None:
        # Leave a terminating DaemonSet alone: its revisions are being deleted, in any order.
        views.memory.pop(key, None)
        drop_census(views, key)
        return plan
    revisions = _revisions.claim_revisions(views, plan, DAEMON_SETS, found)
    newest = _revisions.ensure_latest_revision(views, plan, DAEMON_SETS, found, revisions, REVISION)
    rejections: Counter[str] = views.memory.get(key) or Counter()
    census = take_census(views, key, found, newest.hash, now)
    if newest.duplicates:
        census.open_all()
    census.open_empty(_BURST, rejections)
    if found.rolling is not None:
        census.open_outdated(_next_replacements(found, census), rejections)
    pods = _merge_duplicates(plan, newest, _claim_pods(views, plan, found, census))
    state = _ReconcileState(
        views=views,
        plan=plan,
        found=found,
        newest=newest,
        now=now,
        census=census,
        pods=_group_by_node(pods),
        wanted=census.open & census.wanted,
    )
    step = _sync_nodes(state)
    if found.rolling is not None and not step.delete and not step.create:
        step = plan_rolling_update(
            found, state.pods, state.wanted, newest.hash, now, rejections, census.settled_counts()
        )
    step.create.sort(key=rejections.__getitem__)
    _track_rejections(state, key, step, rejections)
    _write_status(state)
    _plan_pod_writes(state, step)
    _prune_history(state, revisions, pods)
    plan.writes += update_gates((pod for pod in pods if has_current_template(found, pod, newest.hash)), found.gate)
    if not plan.writes and _is_complete(state):
        plan.writes += end_gate(DAEMON_SETS, found, found.annotations)
    return plan


def _next_replacements(found: DaemonSet, census: Census) -> int:
    """An upper bound on the available pods that this reconcile replaces."""
    settled = census.settled_counts()
    busy = settled.surging if allows_surge(found) else settled.scheduled + settled.misscheduled - settled.serving
    return min(_BURST, max(0, replacements_max(found, len(census.wanted)) - busy))


def _is_complete(state: _ReconcileState) -> bool:
    """Whether the rollout is complete. Call this only if the stored status is up to date."""
    counts = ((state.found.status or {}).get(name) or 0 for name in ("updatedNumberScheduled", "numberAvailable"))
    return all(count == len(state.census.wanted) for count in counts)


def _track_rejections(state: _ReconcileState, key: str, step: RolloutStep, rejections: Counter[str]) -> None:
    """If the plan fails, count a rejection for each node of the step, so that these nodes go last next time.

    The step's first node counts twice, so it goes last of all. Admission may reject the pods of only some nodes. A
    rejection ends the plan, so those nodes would otherwise block the rest. Kubernetes uses a random order instead."""
    nodes = [*step.create, *(pod.target for pod in step.delete)]
    if not nodes:
        state.views.memory.pop(key, None)
        return

    def failed(error: str) -> list[Write]:
        counts = rejections + Counter([*nodes, nodes[0]])
        state.views.memory[key] = Counter({node: counts[node] for node in counts.keys() & state.census.staying})
        return []

    state.plan.failed = failed


def _merge_duplicates(plan: Plan, newest: LatestRevision, pods: list[Pod]) -> list[Pod]:
    """Relabel the pods of duplicate revisions with the newest hash, then delete the duplicates. Returns all pods."""
    hashes = {row.hash(REVISION) for row in newest.duplicates} - {newest.hash}
    plan.writes += (delete_object(CONTROLLER_REVISIONS, row, group=_PODS_GROUP) for row in newest.duplicates)
    labels = {REVISION: newest.hash}
    merged = []
    for pod in pods:
        if pod.labels and pod.labels.get(REVISION) in hashes:
            body = {"metadata": {"labels": labels}}
            plan.writes.append(patch_object(PODS, pod, body, missing_ok=True))
            merged.append(pod._replace(labels=pod.labels | labels))
        else:
            merged.append(pod)
    return merged


def _prune_history(state: _ReconcileState, revisions: list[Revision], pods: list[Pod]) -> None:
    """Delete the oldest unused revisions. Unlike in a StatefulSet, revisions in use count towards the limit."""
    current = {state.newest.name, *(row.name for row in state.newest.duplicates)}
    past = [row for row in revisions if row.name not in current]
    hashes = {(pod.labels or {}).get(REVISION) for pod in pods} | state.census.settled_hashes()
    used = {row.name for row in past if row.hash(REVISION) in hashes}
    state.plan.writes += _revisions.prune_history(state.found, past, used, _PODS_GROUP)


def _claim_pods(views: Views, plan: Plan, found: DaemonSet, census: Census) -> list[Pod]:
    """Adopt and release pods according to the selector. Returns the set's pods on the nodes in `census.open`."""
    lens = views[Pod]
    strays = {pod.uid for pod in in_same_namespace(found, lens.strays(found.uid, found.selector))}
    orphans = [pod for pod in lens.orphans(found.selector, found.namespace) if pod.deleted is None]
    if strays or orphans:
        census.open_all()
    pods = []
    for pod in census.open_pods(views):
        if pod.uid in strays:
            plan.writes.append(release(PODS, pod.namespace, pod.name, pod.uid, found.uid))
        else:
            pods.append(pod)
    for pod in confirm_adoptable(views, DAEMON_SETS, found, orphans):
        owner = controller_reference(DAEMON_SETS, found.name, found.uid)
        plan.writes.append(adopt(PODS, pod.namespace, pod.name, pod.uid, owner))
        pods.append(pod)
    return pods


def _group_by_node(pods: list[Pod]) -> dict[str, list[Pod]]:
    on_nodes: dict[str, list[Pod]] = {}
    for pod in counted_pods(pods):
        if pod.target:
            on_nodes.setdefault(pod.target, []).append(pod)
    return on_nodes


def _sync_nodes(state: _ReconcileState) -> RolloutStep:
    """Give each node in `state.wanted` one pod. Delete surplus pods, and pods that may not stay on their node."""
    step = RolloutStep()
    for node in sorted(
        state.wanted | (state.census.nodes.keys() & state.pods.keys()), key=state.census.nodes.__getitem__
    ):
        pods = state.pods.get(node)
        if pods is None:
            step.create.append(node)
        elif node in state.census.staying:
            _delete_surplus(state, node, pods, step)
        else:
            step.delete += [pod for pod in pods if pod.deleted is None]
    # Delete unbound pods whose node is gone: they cannot be scheduled, and nothing else removes them.
    stranded = (pod for node, pods in state.pods.items() if node not in state.census.nodes for pod in pods)
    step.delete += [pod for pod in stranded if not pod.node and pod.deleted is None]
    return step


def _delete_surplus(state: _ReconcileState, node: str, pods: list[Pod], step: RolloutStep) -> None:
    """Delete the surplus pods on a node that is allowed to keep its daemon pod."""
    found = state.found
    running: list[Pod] = []
    for pod in pods:
        if pod.deleted is not None:
            continue
        name = f"daemon pod {pod.namespace}/{pod.name} on node {node}"
        if pod.phase == "Failed":
            if Replacements(state.views, (found.uid, found.generation, node)).try_next(state.plan, state.now):
                state.add_event("FailedDaemonPod", f"Found failed {name}, will try to kill it", warning=True)
                step.delete.append(pod)
        elif pod.phase == "Succeeded":
            state.add_event("SucceededDaemonPod", f"Found succeeded {name}, will try to delete it", warning=False)
            step.delete.append(pod)
        else:
            running.append(pod)
    if not allows_surge(found):
        step.delete += running[1:]
        return
    if not running and node in state.wanted:
        step.create.append(node)
    new = [pod for pod in running if has_current_template(found, pod, state.newest.hash)]
    old = [pod for pod in running if not has_current_template(found, pod, state.newest.hash)]
    step.delete += new[1:] + old[1:]
    if new and old and (old[0].ready != "True" or new[0].seconds_until_available(found, state.now) == 0.0):
        step.delete.append(old[0])


def _plan_pod_writes(state: _ReconcileState, step: RolloutStep) -> None:
    found = state.found
    regarding = reference_to(DAEMON_SETS, found)
    nodes = step.create[: min(_BURST, pods_per_plan_max(found.template))]
    gate = found.gate
    bodies = [with_gate(new_pod(found, state.newest.hash, node), gate) for node in nodes]
    state.plan.writes += create_pods(regarding, bodies, _PODS_GROUP)
    has_other_pods = allows_surge(found) or len(state.census.wanted) > 1
    drains = request_drain(regarding, step.delete[:_BURST], _PODS_GROUP) if gate and has_other_pods else []
    group = _PODS_GROUP + 1 if drains else _PODS_GROUP
    state.plan.writes += [*drains, *(delete_pod(regarding, pod, group) for pod in step.delete[:_BURST])]
    if step.create or step.delete:
        lacking = len(step.create) + len(state.census.empty)
        state.plan.report.append(f"{lacking} nodes lack a pod, {len(step.delete)} pods are too many")


def _write_status(state: _ReconcileState) -> None:
    found, before, settled = state.found, state.found.status or {}, state.census.settled_counts()
    existing = state.census.nodes.keys() & state.pods.keys()
    first = [state.pods[node][0] for node in existing & state.wanted]
    # Check every pod, not just each node's first, because a surge update waits for the second pod to be available.
    waits = {pod.uid: pod.seconds_until_available(found, state.now) for pods in state.pods.values() for pod in pods}
    if later := [wait for wait in (*waits.values(), state.census.seconds_until_available(state.now)) if wait]:
        requeue(state.plan, min(later) + 0.01)
    available = settled.available + sum(waits[pod.uid] == 0.0 for pod in first)
    status: Object = {
        "observedGeneration": found.generation or 0,
        "desiredNumberScheduled": len(state.census.wanted),
        "currentNumberScheduled": settled.scheduled + len(first),
        "numberMisscheduled": settled.misscheduled + len(existing - state.wanted),
        "numberReady": settled.ready + sum(pod.ready == "True" for pod in first),
        "updatedNumberScheduled": settled.updated
        + sum(has_current_template(found, pod, state.newest.hash) for pod in first),
        "numberAvailable": available,
        "numberUnavailable": len(state.census.wanted) - available,
        "collisionCount": state.newest.collisions,
    }
    if any((before.get(name) or 0) != value for name, value in status.items()):
        if not status["collisionCount"]:
            del status["collisionCount"]  # omitted while zero, as in Kubernetes
        state.plan.writes.append(
            patch_status(DAEMON_SETS, found, {"status": status}, group=_STATUS_GROUP, missing_ok=True)
        )


_OWNED_FIELDS: Final = (
    "metadata.deletionTimestamp",
    "metadata.labels",
    "metadata.ownerReferences",
    "spec.nodeName",
    "status.phase",
    "status.conditions[type=Ready].status",
    "status.conditions[type=Ready].lastTransitionTime",
)

CONTROLLER = Controller(
    name="daemonset",
    account="daemon-set-controller",
    source="daemonset-controller",
    watches=(
        Watch(DAEMON_SETS, DaemonSet, (Itself(),)),
        *_revisions.revision_watches(DAEMON_SETS, DaemonSet),
        Watch(NODES, Node, (Every(DaemonSet),)),
        Watch(
            PODS,
            Pod,
            (ItsController(DAEMON_SETS.kind, fields=_OWNED_FIELDS), wake_possible_adopters(DaemonSet)),
            labels=True,
        ),
    ),
    writes=(
        Writes(DAEMON_SETS, ("get",)),
        Writes(PODS, ("create", "delete", "patch")),
        Writes(CONTROLLER_REVISIONS, ("create", "delete", "patch")),
        Writes(DAEMON_SETS, ("patch",), "status", ("status", GATE_FIELD)),
    ),
    reconcile=reconcile,
    extra_rules=({"apiGroups": ["apps"], "resources": ["daemonsets/finalizers"], "verbs": ["update"]},),
)

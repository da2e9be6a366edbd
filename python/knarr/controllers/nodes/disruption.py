"""PodDisruptionBudget: computes how many of its pods may be evicted now.

    expected pods     the total replicas of the pods' controllers; the number of pods if minAvailable is an integer
    desired healthy   minAvailable, or expected pods - maxUnavailable
    healthy           ready, not deleted, and not about to be evicted
    allowed           healthy - desired healthy

Each eviction decrements `allowed` itself and records the pod in `disruptedPods` (the gateway's `eviction.rs`). A
pod that still exists two minutes later can count as healthy again.
Source: kubernetes `pkg/controller/disruption/disruption.go`.

Unlike in Kubernetes, Events are recorded only when the status changes. And if several budgets select the same pod, all
of them are kept up to date.
"""

from collections.abc import Iterable
from datetime import datetime
from typing import Annotated, Any, Final

from knarr.client.protocol import Object
from knarr.client.resources import POD_DISRUPTION_BUDGETS, PODS
from knarr.controllers._plans import patch_status, reference_to
from knarr.controllers._pods import resolve_percentage
from knarr.controllers.nodes import _scales
from knarr.controllers.runtime.cached import Tracker, core_lens
from knarr.controllers.runtime.declare import Controller, Identity, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.kept import keep_state, take_state
from knarr.controllers.runtime.objects import set_condition, split
from knarr.controllers.runtime.plan import Event, Plan
from knarr.controllers.runtime.wakes import Itself, SelectedBy
from knarr.kits.objects import find_condition, find_controller
from knarr.kits.text.timestamps import format_time, time_or_none

_CONDITION_TYPE: Final = "DisruptionAllowed"
_DELETION_TIMEOUT: Final = 120.0  # seconds within which an evicted pod must be deleted
_AMBIGUOUS_SECONDS = 10.0
_RECHECK_SECONDS: Final = 15.0  # seconds until a scale is requested again, because no watch reports its changes


class Budget(ObjectRow):
    generation: Annotated[int | None, "metadata.generation"]
    selector: Annotated[dict[str, Any] | None, "spec.selector"]
    min_available: Annotated[int | str | None, "spec.minAvailable"]
    max_unavailable: Annotated[int | str | None, "spec.maxUnavailable"]
    status: Annotated[dict[str, Any] | None, "status"]


class Pod(ObjectRow):
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    created: Annotated[str | None, "metadata.creationTimestamp"]
    owners: Annotated[list[dict[str, Any]] | None, "metadata.ownerReferences"]
    ready: Annotated[str | None, "status.conditions[type=Ready].status"]
    node: Annotated[str | None, "spec.nodeName"]  # Declared only so that binding a pod causes a reconcile.


class _SelectedPods:
    """The pods that a selector matches, by uid. A large budget keeps them between reconciles (`runtime/kept.py`)."""

    def __init__(self, budget: Budget) -> None:
        self.selector = budget.selector
        self.owner_of: dict[str, str] = {}  # The uid of each pod's controller; "" for none.
        self.healthy: set[str] = set()  # Ready and not deleted.
        self._namespace = budget.namespace
        self._by_owner: dict[str, dict[str, None]] = {}
        self._tracker = Tracker()

    def __len__(self) -> int:
        return len(self.owner_of)

    def update(self, views: Views) -> None:
        changed, gone = self._tracker.selected_changes(core_lens(views, Pod), self.selector, self._namespace)
        for uid in gone:
            self._set_owner(uid, None)
            self.healthy.discard(uid)
        for pod in changed:
            self._set_owner(pod.uid, (find_controller(pod.owners) or {}).get("uid", ""))
            (self.healthy.add if pod.deleted is None and pod.ready == "True" else self.healthy.discard)(pod.uid)

    def named(self, views: Views, names: Iterable[str]) -> list[Pod]:
        pods = (views[Pod].get(self._namespace, name) for name in sorted(names))
        return [pod for pod in pods if pod is not None and pod.uid in self.owner_of]

    def one_of_each_owner(self, views: Views) -> list[Pod]:
        return [pod for uids in self._by_owner.values() if (pod := views[Pod].of_uid(next(iter(uids))))]

    def _set_owner(self, uid: str, owner: str | None) -> None:
        if (before := self.owner_of.get(uid)) == owner:
            return
        if before is not None:
            del self.owner_of[uid], self._by_owner[before][uid]
            if not self._by_owner[before]:
                del self._by_owner[before]
        if owner is not None:
            self.owner_of[uid] = owner
            self._by_owner.setdefault(owner, {})[uid] = None


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Update the status of the PodDisruptionBudget with the key `namespace/name`."""
    plan = Plan()
    budget = views[Budget].get(*split(key))
    pods: _SelectedPods | None = take_state(views, key)
    if budget is None:
        views.memory.pop(key, None)
        return plan
    if pods is None or pods.selector != budget.selector:
        pods = _SelectedPods(budget)
    pods.update(views)
    keep_state(views, key, pods, len(pods), len(views[Pod]))
    before = budget.status or {}
    regarding = reference_to(POD_DISRUPTION_BUDGETS, budget)
    events: list[Event] = []
    try:
        total, desired = _expected_pods(views, budget, pods)
    except _scales.UnknownScale as error:
        plan.requeue_after = _RECHECK_SECONDS
        message = f"Failed to calculate the number of expected pods: {error}"
        events.append(Event(regarding, "CalculateExpectedPodCountFailed", message, "Warning"))
        # Allow no evictions while their effect is unknown.
        status: Object = {"disruptionsAllowed": 0}
        verdict = ("False", "SyncFailed", str(error))
        generation = int(before.get("observedGeneration") or 0)
    else:
        expected, plan.requeue_after = total.replicas, _RECHECK_SECONDS if total.asked else None
        listed, dropped = before.get("disruptedPods") or {}, views.memory.get(key, {})
        evicted = pods.named(views, listed | dropped)
        granted = listed | _late_evictions(dropped, before, evicted, now)
        disrupted = _pending_evictions(plan, budget, granted, evicted, now)
        _save_evictions(views, key, {name: time for name, time in granted.items() if name not in disrupted}, now)
        healthy = len(pods.healthy) - sum(pod.uid in pods.healthy for pod in evicted if pod.name in disrupted)
        if not pods:
            events.append(Event(regarding, "NoPods", "No matching pods found"))
        if total.unmanaged:
            events.append(Event(regarding, "UnmanagedPods", _unmanaged_message(budget), "Warning"))
        allowed = max(0, healthy - desired) if expected > 0 else 0
        generation = budget.generation or 0
        gone = {name: None for name in before.get("disruptedPods") or {} if name not in disrupted}
        status = {
            "currentHealthy": healthy,
            "desiredHealthy": desired,
            "expectedPods": expected,
            "disruptionsAllowed": allowed,
            "disruptedPods": disrupted | gone,
            "observedGeneration": generation,
        }
        verdict = ("True", "SufficientPods", "") if allowed else ("False", "InsufficientPods", "")
    conditions = _updated_conditions(before.get("conditions") or [], verdict, generation, now)
    same = all((before.get(field) or type(value)()) == value for field, value in status.items())
    if same and conditions == before.get("conditions"):
        return plan
    plan.events += events
    if any(status.get(field) not in (None, before.get(field, 0)) for field in ("observedGeneration", "expectedPods")):
        plan.events += _overlap_warnings(views, budget, pods)
    body = {"status": status | {"conditions": conditions}}
    # Check the revision, so that an eviction that was allowed meanwhile is not forgotten.
    plan.writes.append(patch_status(POD_DISRUPTION_BUDGETS, budget, body, revision=budget.revision, missing_ok=True))
    return plan


def _save_evictions(views: Views, key: str, dropped: dict[str, str], now: datetime) -> None:
    """Remember the evictions that are dropped from `disruptedPods`.

    An evicted pod may be missing only because the view lags behind. The pod may then appear later as ready, and must
    not count as healthy. Losing this memory in a restart is harmless, because new views begin with the current state.
    """
    recent = {name: time for name, time in (views.memory.pop(key, {}) | dropped).items() if _is_recent(time, now)}
    if recent:
        views.memory[key] = recent


def _late_evictions(dropped: dict[str, str], status: Object, pods: list[Pod], now: datetime) -> dict[str, str]:
    """The remembered evictions whose pods have only now reached the view. A pod created in the same second as the
    eviction is assumed to be the replacement."""
    listed = status.get("disruptedPods") or {}
    return {
        pod.name: time
        for pod in pods
        if (time := dropped.get(pod.name))
        and pod.name not in listed
        and (pod.created or "") < time
        and _is_recent(time, now)
    }


def _is_recent(time: str, now: datetime) -> bool:
    since = time_or_none(time)
    return since is not None and (now - since).total_seconds() < _DELETION_TIMEOUT


def _pending_evictions(
    plan: Plan, budget: Budget, granted: dict[str, str], pods: list[Pod], now: datetime
) -> dict[str, str]:
    """Map the evicted pods that are not deleted yet to their eviction times, and requeue for the next timeout."""
    disrupted: dict[str, str] = {}
    for pod in pods:
        since, created = time_or_none(granted.get(pod.name)), time_or_none(pod.created)
        if since is None or pod.deleted is not None:
            continue
        if created is not None and created > since:
            continue  # A StatefulSet has already replaced the evicted pod under the same name.
        # Timestamps have whole seconds. So a pod created in the second of the eviction may be the evicted pod or its
        # replacement. If the pod is not deleted soon, it counts as the replacement.
        ambiguous = created == since
        left = (_AMBIGUOUS_SECONDS if ambiguous else _DELETION_TIMEOUT) - (now - since).total_seconds()
        if left < 0 and ambiguous:
            continue
        if left < 0:
            message = f"Pod was expected by PDB {budget.namespace}/{budget.name} to be deleted but it wasn't"
            plan.events.append(Event(reference_to(PODS, pod), "NotDeleted", message, "Warning"))
            continue
        disrupted[pod.name] = granted[pod.name]
        plan.requeue_after = min(left + 0.01, plan.requeue_after or _DELETION_TIMEOUT + 1)
    return disrupted


def _expected_pods(views: Views, budget: Budget, pods: _SelectedPods) -> tuple[_scales.ExpectedPods, int]:
    """The expected number of pods, and how many of them must be healthy. Raises UnknownScale."""
    owners = ((pod.name, pod.owners) for pod in pods.one_of_each_owner(views))
    if budget.max_unavailable is not None:
        total = _scales.count_expected_pods(views, budget.namespace, owners)
        return total, max(0, total.replicas - resolve_percentage(budget.max_unavailable, total.replicas))
    if isinstance(budget.min_available, str):
        total = _scales.count_expected_pods(views, budget.namespace, owners)
        return total, resolve_percentage(budget.min_available, total.replicas)
    if budget.min_available is not None:
        return _scales.ExpectedPods(len(pods)), budget.min_available
    return _scales.ExpectedPods(0), 0


def _overlap_warnings(views: Views, budget: Budget, pods: _SelectedPods) -> list[Event]:
    """Warn if another budget selects one of the pods too, because such a pod cannot be evicted. Only one pod is named.

    The check reads every budget of the namespace, so it runs only when the spec or the number of pods has changed.
    """
    ours = pods.owner_of
    others = (other for other in views[Budget].in_namespace(budget.namespace) if ours and other.uid != budget.uid)
    for other in others:
        for pod in views[Identity].selected(other.selector, budget.namespace):
            if pod.uid in ours:
                message = (
                    f'Pod "{pod.namespace}"/"{pod.name}" matches multiple PodDisruptionBudgets.  '
                    f'Chose "{budget.name}" arbitrarily.'
                )
                regarding = reference_to(PODS, pod)
                return [Event(regarding, "MultiplePodDisruptionBudgets", message, "Warning")]
    return []


def _format_selector(selector: Object) -> str:
    """A selector as Go prints it."""
    labels = "".join(f"{key}: {value}," for key, value in sorted((selector.get("matchLabels") or {}).items()))
    expressions = "".join(
        f"LabelSelectorRequirement{{Key:{each['key']},Operator:{each['operator']},"
        f"Values:[{' '.join(each.get('values') or ())}],}},"
        for each in selector.get("matchExpressions") or ()
    )
    return (
        f"&LabelSelector{{MatchLabels:map[string]string{{{labels}}},"
        f"MatchExpressions:[]LabelSelectorRequirement{{{expressions}}},}}"
    )


def _unmanaged_message(budget: Budget) -> str:
    return (
        f"Pods selected by this PodDisruptionBudget (selector: {_format_selector(budget.selector or {})}) were "
        "found to be unmanaged. As a result, the status of the PDB cannot be calculated correctly, which "
        'may result in undefined behavior. To account for these pods please set ".spec.minAvailable" '
        "field of the PDB to an integer value."
    )


def _updated_conditions(
    before: list[Object], verdict: tuple[str, str, str], generation: int, now: datetime
) -> list[Object]:
    """The conditions with DisruptionAllowed updated. Its time changes only with its status."""
    status, reason, message = verdict
    current = find_condition(before, _CONDITION_TYPE)
    since = current["lastTransitionTime"] if current and current["status"] == status else format_time(now)
    new: Object = {
        "type": _CONDITION_TYPE,
        "status": status,
        "observedGeneration": generation,
        "lastTransitionTime": since,
        "reason": reason,
        "message": message,
    }
    if not generation:
        del new["observedGeneration"]
    return set_condition(before, new)


CONTROLLER = Controller(
    name="disruption",
    account="disruption-controller",
    source="controllermanager",
    watches=(
        Watch(POD_DISRUPTION_BUDGETS, Budget, (Itself(),)),
        Watch(PODS, Pod, (SelectedBy(Budget, "spec.selector"),), labels=True),
        Watch(PODS, Identity),
        *_scales.WATCHES,
    ),
    writes=(Writes(POD_DISRUPTION_BUDGETS, ("patch",), "status", ("status",)),),
    reconcile=reconcile,
    extra_rules=({"apiGroups": ["*"], "resources": ["*/scale"], "verbs": ["get"]},),
)

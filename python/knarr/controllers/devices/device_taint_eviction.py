"""Deletes a pod once its claim no longer tolerates a NoExecute taint on one of its devices.

The taint comes from a ResourceSlice or a DeviceTaintRule. `tolerationSeconds` counts from the taint's `timeAdded`, so
a restart of the controller postpones nothing.

Source: kubernetes `pkg/controller/devicetainteviction`.
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import datetime
from typing import Final

from knarr.client.errors import ApiError
from knarr.client.resources import DEVICE_TAINT_RULES, PODS, RESOURCE_CLAIMS, RESOURCE_SLICES
from knarr.controllers._disruption_target import disruption_target
from knarr.controllers._plans import delete_object, patch_status, reference_to
from knarr.controllers.devices import _taints as taints
from knarr.controllers.devices._rows import HAS_CLAIMS, RESULTS, Pod
from knarr.controllers.devices._rule_status import update_status
from knarr.controllers.devices._taints import NO_EXECUTE, POOL, RULE_EFFECT, SLICE_EFFECT, Claim, Rule, Slice
from knarr.controllers.runtime.cached import core_lens
from knarr.controllers.runtime.declare import Controller, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Delegation, Event, Plan, Write
from knarr.controllers.runtime.wakes import Itself, NamedByField, Related

_MESSAGE: Final = "Device Taint manager: deleting due to NoExecute taint"


@dataclass(frozen=True, slots=True)
class Eviction:
    pod_uid: str
    deadline: float  # A POSIX time.
    rules: dict[str, str]  # The rules that cause the eviction: rule key -> rule uid.


@dataclass(slots=True)
class Progress:
    """The pending and completed evictions. This record serves only for Events and the rules' statuses."""

    pending: dict[str, Eviction] = field(default_factory=dict)  # By the pod's key.
    pods_by_rule: dict[str, set[str]] = field(default_factory=dict)  # The keys of `pending`, by the rule's key.
    evicted: dict[str, Counter[str]] = field(default_factory=dict)  # Rule key -> rule uid -> number of evicted pods.

    def replace(self, key: str, new: Eviction | None) -> Eviction | None:
        """Set or remove a pod's pending eviction. Returns the previous one."""
        old = self.pending.pop(key, None)
        for rule in old.rules if old else ():
            self.pods_by_rule[rule].remove(key)
            if not self.pods_by_rule[rule]:
                del self.pods_by_rule[rule]
        if new:
            self.pending[key] = new
            for rule in new.rules:
                self.pods_by_rule.setdefault(rule, set()).add(key)
        return old

    def count(self, eviction: Eviction, failure: ApiError | None) -> None:
        if failure is None:
            for rule, uid in eviction.rules.items():
                self.evicted.setdefault(rule, Counter())[uid] += 1


def _progress(views: Views) -> Progress:
    progress: Progress = views.memory.get("progress") or views.memory.setdefault("progress", Progress())
    return progress


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Evict the pod with the key `namespace/name` when it is due, or update the status of the rule `/name`."""
    namespace, name = split(key)
    if namespace:
        return _reconcile_pod(views, key, now)
    progress = _progress(views)
    rule = views[Rule].get("", name)
    if rule is None:
        progress.evicted.pop(key, None)
        return Plan()
    evicted = progress.evicted.get(key, Counter())[rule.uid]
    return update_status(views, rule, progress.pods_by_rule.get(key, ()), evicted, now)


def _reconcile_pod(views: Views, key: str, now: datetime) -> Plan:
    progress = _progress(views)
    pod = views[Pod].get(*split(key))
    eviction = _find_eviction(views, pod) if pod else None
    previous = progress.replace(key, eviction)
    plan = Delegation()
    if eviction != previous:
        plan.keys = [rule for each in (eviction, previous) if each for rule in each.rules]
    if pod is None or not pod.is_active:
        return plan
    if eviction is None:
        if previous and previous.pod_uid == pod.uid:
            plan.events.append(_event(pod, "Cancelling deletion"))
    elif eviction.deadline > now.timestamp():
        plan.requeue_after = eviction.deadline - now.timestamp()
    else:
        plan.writes = _evict(pod, now)
        plan.executed = lambda failure: progress.count(eviction, failure)
    return plan


def _find_eviction(views: Views, pod: Pod) -> Eviction | None:
    claims = (views[Claim].get(pod.namespace, each.name) for each in pod.claims if each.name)
    used = (claim for claim in claims if claim and taints.is_evictable(pod, claim))
    deadlines = []
    rules = {}
    for result in (result for claim in used for result in claim.results or ()):
        for taint, rule in taints.evicting_taints(views, result):
            if (deadline := taints.tolerated_until(result, taint)) is not None:
                deadlines.append(deadline)
                if rule:
                    rules[f"/{rule.name}"] = rule.uid
    return Eviction(pod.uid, min(deadlines), rules) if deadlines else None


def _evict(pod: Pod, now: datetime) -> list[Write]:
    target = disruption_target(pod, "True", "DeletionByDeviceTaintManager", _MESSAGE, now)
    return [
        patch_status(PODS, pod, {"status": {"conditions": [target]}}, patch_type="strategic", missing_ok=True),
        delete_object(PODS, pod, group=1, on_success=_event(pod, "Marking for deletion")),
    ]


def _event(pod: Pod, message: str) -> Event:
    return Event(reference_to(PODS, pod), "DeviceTaintManagerEviction", message)


def _is_evicting(views: Views, key: str) -> bool:
    return bool(_progress(views).pending) or taints.has_evicting_taints(views)


def _pod_keys(claims: Iterable[Claim]) -> list[str]:
    return [f"{claim.namespace}/{name}" for claim in claims for name in claim.pods.values()]


def _pods_of_claim(views: Views, key: str) -> list[str]:
    claim = views[Claim].get(*split(key)) if _is_evicting(views, key) else None
    return _pod_keys([claim]) if claim else []


def _pods_of_pool(views: Views, key: str) -> list[str]:
    if not _is_evicting(views, key):
        return []
    return _pod_keys(core_lens(views, Claim).with_item(RESULTS, "pool", split(key)[1]))


def _pods_of_rule(views: Views, key: str) -> list[str]:
    """The pods that a changed rule has affected so far, and those that it may affect now."""
    rule = views[Rule].get(*split(key))
    claims = taints.claims_of_rule(views, rule) if rule and rule.taint["effect"] == NO_EXECUTE else ()
    return [*sorted(_progress(views).pods_by_rule.get(key, ())), *_pod_keys(claims)]


CONTROLLER = Controller(
    name="device-taint-eviction",
    account="device-taint-eviction-controller",
    watches=(
        Watch(PODS, Pod, tuple(Itself(containing=each, only_if=_is_evicting) for each in HAS_CLAIMS)),
        Watch(RESOURCE_CLAIMS, Claim, (Related(Itself(), _pods_of_claim),)),
        Watch(RESOURCE_SLICES, Slice, (Related(NamedByField(POOL), _pods_of_pool),), indexes=(POOL, SLICE_EFFECT)),
        Watch(
            DEVICE_TAINT_RULES,
            Rule,
            (Itself(), Related(Itself(fields=("metadata.generation",)), _pods_of_rule)),
            indexes=(RULE_EFFECT,),
            deferred=True,
        ),
    ),
    writes=(
        Writes(PODS, ("delete",)),
        Writes(PODS, ("patch",), "status"),
        Writes(DEVICE_TAINT_RULES, ("patch",), "status", ("status.conditions",)),
    ),
    reconcile=reconcile,
)

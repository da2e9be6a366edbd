"""The condition EvictionInProgress of a DeviceTaintRule, with Kubernetes' reasons and messages."""

from collections.abc import Collection
from datetime import datetime
from typing import Final

from knarr.client.resources import DEVICE_TAINT_RULES
from knarr.controllers._plans import patch_status
from knarr.controllers.devices import _taints as taints
from knarr.controllers.devices._rows import Pod
from knarr.controllers.devices._taints import NO_EXECUTE, POOL, Rule, Slice
from knarr.controllers.runtime.declare import Views
from knarr.controllers.runtime.objects import set_condition, split
from knarr.controllers.runtime.plan import Plan
from knarr.kits.objects import find_condition
from knarr.kits.text.timestamps import format_time, time_or_none

_TYPE: Final = "EvictionInProgress"
_PERIOD_SECONDS: Final = 10.0  # Progress is reported at most this often.


def update_status(views: Views, rule: Rule, pending: Collection[str], evicted: int, now: datetime) -> Plan:
    """Update a rule's status. pending: the keys of the pods with a known pending eviction by this rule."""
    old = find_condition(rule.conditions, _TYPE) or {}
    effect = rule.taint["effect"]
    if old.get("observedGeneration") != rule.generation:
        pending = _affected_pods(views, rule) if effect in (NO_EXECUTE, "None") else ()
    elif effect != NO_EXECUTE:
        return Plan()
    elif written := time_or_none(old.get("lastTransitionTime")):
        age = (now - written).total_seconds()
        if 0 <= age < _PERIOD_SECONDS:
            return Plan(requeue_after=_PERIOD_SECONDS - age)
    reason, message = _describe(views, rule, pending, evicted)
    if evicted:
        message = f"{message} {_count(evicted, 'pod')} evicted since starting the controller.".lstrip()
    is_in_progress = effect == NO_EXECUTE and bool(pending)
    new = {
        "type": _TYPE,
        "status": str(is_in_progress),
        "reason": reason,
        "message": message,
        "observedGeneration": rule.generation,
    }
    if new.items() <= old.items():
        return Plan()
    conditions = set_condition(rule.conditions or [], new | {"lastTransitionTime": format_time(now)})
    body = {"status": {"conditions": conditions}}
    return Plan([patch_status(DEVICE_TAINT_RULES, rule, body, revision=rule.revision, missing_ok=True)])


def _affected_pods(views: Views, rule: Rule) -> set[str]:
    """The keys of the pods that the rule evicts sooner or later, if its effect is NoExecute."""
    keys: set[str] = set()
    for claim in taints.claims_of_rule(views, rule):
        selected = filter(rule.selects, claim.results or ())
        if any(taints.tolerated_until(result, rule.taint) is not None for result in selected):
            pods = filter(None, map(views[Pod].of_uid, claim.pods))
            keys.update(f"{pod.namespace}/{pod.name}" for pod in pods if taints.is_evictable(pod, claim))
    return keys


def _describe(views: Views, rule: Rule, pending: Collection[str], evicted: int) -> tuple[str, str]:
    """The reason and the message."""
    pods = _count(len(pending), "pod")
    number = len({split(key)[0] for key in pending})
    namespaces = "1 namespace" if number == 1 else f"{number} different namespaces"
    if rule.taint["effect"] == "None":
        return "NoEffect", (
            f"{_describe_selection(views, rule)} {pods} would be evicted in {namespaces} if the effect was NoExecute. "
            "This information will not be updated again. Recreate the DeviceTaintRule to trigger an update."
        )
    if rule.taint["effect"] != NO_EXECUTE:
        return "OtherEffect", "Eviction only happens for the NoExecute effect."
    if pending:
        verb = "needs" if len(pending) == 1 else "need"
        return "PodsPendingEviction", f"{pods} {verb} to be evicted in {namespaces}."
    return "Completed" if evicted else "NotStarted", ""


def _describe_selection(views: Views, rule: Rule) -> str:
    only = (rule.selector or {}).get("pool")
    pools = [only] if only else list(views[Slice].field_values(POOL))
    published = sum(rule.selects(device) for pool in pools for device in taints.published_devices(views, pool))
    claims = taints.claims_of_rule(views, rule)
    allocated = sum(rule.selects(result) for claim in claims for result in claim.results or ())
    return f"{_count(published, 'published device')} selected. {_count(allocated, 'allocated device')} selected."


def _count(number: int, noun: str) -> str:
    return f"1 {noun}" if number == 1 else f"{number} {noun}s"

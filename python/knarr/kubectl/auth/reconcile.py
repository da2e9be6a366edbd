"""Computes the changes of `auth reconcile`: a role must have at least the given rules, a binding the given subjects.

Source: component-helpers `auth/rbac/reconciliation` and `auth/rbac/validation`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from knarr.kubectl.session import Object

_OPT_OUT: Final = "rbac.authorization.kubernetes.io/autoupdate"
_SELECTORS: Final = "clusterRoleSelectors"


@dataclass(frozen=True, slots=True)
class RbacChange:
    """The change to a role or binding."""

    object: Object
    operation: str  # create, update, recreate or none
    missing: list[Object] = field(default_factory=list)  # rules or subjects to add
    extra: list[Object] = field(default_factory=list)  # rules or subjects that were not given
    protected: bool = False  # the object has opted out of reconciliation


def plan_change(existing: Object | None, expected: Object, *, remove_extra: bool) -> RbacChange:
    """The change that makes `existing` cover `expected`. With `remove_extra`, everything else is removed."""
    is_role = "roleRef" not in expected
    name = "rules" if is_role else "subjects"
    wanted = expected.get(name) or []
    if existing is None:
        return RbacChange(expected, "create", wanted)
    meta = existing["metadata"]
    protected = (meta.get("annotations") or {}).get(_OPT_OUT) == "false"
    if not is_role and existing["roleRef"] != expected["roleRef"]:
        return RbacChange(expected, "recreate", protected=protected)
    merged = dict(meta)
    for each in ("annotations", "labels"):
        given = expected["metadata"].get(each) or {}
        if given:
            merged[each] = given | (meta.get(each) or {})
    current = existing.get(name) or []
    if is_role:
        missing = uncovered_rules(current, wanted)
        both = expected.get("aggregationRule") and existing.get("aggregationRule")
        extra = [] if both else uncovered_rules(wanted, current)
    else:
        missing, extra = _list_difference(wanted, current), _list_difference(current, wanted)
    changed = existing | {"metadata": merged}
    if missing or (extra and remove_extra):
        changed[name] = wanted if remove_extra else current + missing
    if is_role:
        changed = _merge_aggregation(changed, expected, remove_extra=remove_extra)
    return RbacChange(changed, "none" if changed == existing else "update", missing, extra, protected)


def _merge_aggregation(role: Object, expected: Object, *, remove_extra: bool) -> Object:
    given = (expected.get("aggregationRule") or {}).get(_SELECTORS) or []
    current = (role.get("aggregationRule") or {}).get(_SELECTORS) or []
    if not expected.get("aggregationRule"):
        return {key: value for key, value in role.items() if key != "aggregationRule"}
    missing = _list_difference(given, current)
    if missing or (remove_extra and _list_difference(current, given)):
        return role | {"aggregationRule": {_SELECTORS: given if remove_extra else current + missing}}
    return role


def _list_difference(items: Sequence[Object], others: Sequence[Object]) -> list[Object]:
    found: list[Object] = []
    for item in items:
        if item not in others and item not in found:
            found.append(item)
    return found


# ---- rules ----


def uncovered_rules(owned: Sequence[Object], wanted: Sequence[Object]) -> list[Object]:
    """The parts of the wanted rules that the owned ones do not allow; each has one verb, and one resource or URL."""
    parts = (part for rule in wanted for part in _split_rule(rule))
    return [part for part in parts if not any(_rule_covers(rule, part) for rule in owned)]


def _split_rule(rule: Object) -> Iterator[Object]:
    for group in rule.get("apiGroups") or []:
        for resource in rule.get("resources") or []:
            for verb in rule["verbs"]:
                part = {"verbs": [verb], "apiGroups": [group], "resources": [resource]}
                names = rule.get("resourceNames") or []
                yield from [part | {"resourceNames": [name]} for name in names] if names else [part]
    for url in rule.get("nonResourceURLs") or []:
        yield from ({"verbs": [verb], "nonResourceURLs": [url]} for verb in rule["verbs"])


def _rule_covers(rule: Object, part: Object) -> bool:
    """Whether a rule allows one result of `_split_rule`."""
    for name in ("verbs", "apiGroups"):
        owned = rule.get(name) or []
        if "*" not in owned and not set(part.get(name, ())) <= set(owned):
            return False
    names = rule.get("resourceNames") or []
    if names and not (part.get("resourceNames") and set(part["resourceNames"]) <= set(names)):
        return False
    resources, urls = rule.get("resources") or [], rule.get("nonResourceURLs") or []
    return all(_has_resource(resources, each) for each in part.get("resources", ())) and all(
        any(_url_covers(url, each) for url in urls) for each in part.get("nonResourceURLs", ())
    )


def _has_resource(owned: Sequence[str], wanted: str) -> bool:
    _, slash, subresource = wanted.partition("/")
    return "*" in owned or wanted in owned or (bool(slash) and f"*/{subresource}" in owned)


def _url_covers(owned: str, url: str) -> bool:
    return owned == url or (owned.endswith("*") and url.startswith(owned.rstrip("*")))

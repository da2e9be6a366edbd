"""Computes the changes of `auth reconcile`, which adds the missing rules to a role, or subjects to a binding.

Source: component-helpers `auth/rbac/reconciliation`."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from knarr.conventions.rbac_rules import uncovered_rules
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


def needed_change(existing: Object | None, expected: Object, *, remove_extra: bool) -> RbacChange:
    """The change that makes `existing` cover `expected`. `remove_extra` also removes other rules or subjects."""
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

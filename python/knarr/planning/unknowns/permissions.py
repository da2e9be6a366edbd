"""Finds RBAC changes that revoke permissions of running pods. A plan does not know which permissions the pods use."""

from collections.abc import Iterator
from itertools import product
from typing import Final

from knarr.client import resources
from knarr.client.protocol import Object
from knarr.kits.objects import labels_of, namespace_of
from knarr.kits.text.wording import format_count, format_names
from knarr.planning.unknowns.census import Pods
from knarr.planning.unknowns.change import Change
from knarr.planning.writes import Write

_QUESTION: Final = "which pods lose rights"
_RULE_FIELDS: Final = ("verbs", "apiGroups", "resources", "resourceNames", "nonResourceURLs")

_Subject = tuple[str, str, str]  # kind, namespace, name


def lost_rights(change: Change, write: Write) -> str:
    """A message about the pods that lose rights, or ""."""
    if write.before is None:
        return ""
    if write.resource.kind.endswith("Binding"):
        has_same_role = write.after is not None and write.after.get("roleRef") == write.before["roleRef"]
        subjects = _subjects(write.before) - (_subjects(write.after or {}) if has_same_role else set())
    elif _is_narrowed(write.before, write.after or {}):
        subjects = {subject for each in _bindings(change, write) for subject in _subjects(each)}
    else:
        return ""
    losers = [each for each in change.census.pods() if each.account and not subjects.isdisjoint(_identities(each))]
    if not losers:
        return ""
    accounts = format_names(sorted({f"{each.owner.namespace}/{each.account}" for each in losers}))
    pods = format_count(sum(each.count for each in losers), "pod")
    return f"it takes rights that {pods} may need from the ServiceAccount {accounts}"


def _subjects(binding: Object) -> set[_Subject]:
    return {
        (
            each["kind"],
            each.get("namespace") or namespace_of(binding) if each["kind"] == "ServiceAccount" else "",
            each["name"],
        )
        for each in binding.get("subjects") or ()
    }


def _identities(pods: Pods) -> Iterator[_Subject]:
    namespace = pods.owner.namespace
    yield "ServiceAccount", namespace, pods.account
    yield "User", "", f"system:serviceaccount:{namespace}:{pods.account}"
    for group in ("system:authenticated", "system:serviceaccounts", f"system:serviceaccounts:{namespace}"):
        yield "Group", "", group


def _is_narrowed(old: Object, new: Object) -> bool:
    if _aggregating_labels(old) - _aggregating_labels(new):
        return True
    # For an aggregated role, compare only the aggregationRule, because a controller writes the rules.
    if old.get("aggregationRule"):
        return bool(old["aggregationRule"] != new.get("aggregationRule"))
    for rule in old.get("rules") or ():
        for right in product(*(rule.get(field) or ["*"] for field in _RULE_FIELDS)):
            if not any(_grants(each, right) for each in new.get("rules") or ()):
                return True
    return False


def _grants(rule: Object, right: tuple[str, ...]) -> bool:
    allowed = (rule.get(field) or ["*"] for field in _RULE_FIELDS)
    return all(value in values or "*" in values for value, values in zip(right, allowed, strict=True))


def _aggregating_labels(role: Object) -> set[tuple[str, str]]:
    return {each for each in labels_of(role).items() if "aggregate-to" in each[0]}


def _bindings(change: Change, write: Write) -> Iterator[Object]:
    """The bindings of a role, and of the aggregated roles that include it."""
    names = {write.name}
    bindings = change.before(resources.ROLE_BINDINGS, write.namespace, _QUESTION)
    if write.resource == resources.CLUSTER_ROLES:
        bindings = [*bindings, *change.before(resources.CLUSTER_ROLE_BINDINGS, "", _QUESTION)]
        labels = labels_of(write.before).items()
        for role in change.before(resources.CLUSTER_ROLES, "", _QUESTION) if labels else ():
            selectors = (role.get("aggregationRule") or {}).get("clusterRoleSelectors") or ()
            if any((each.get("matchLabels") or {}).items() <= labels for each in selectors):
                names.add(role["metadata"]["name"])
    for each in bindings:
        if each["roleRef"]["kind"] == write.resource.kind and each["roleRef"]["name"] in names:
            yield each

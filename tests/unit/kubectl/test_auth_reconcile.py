"""Goal: `auth reconcile` adds what is missing, and takes away only what it is told to. Method: pairs of objects."""

from typing import Any

from knarr.kubectl.auth.reconcile import needed_change

Object = dict[str, Any]


def role(*rules: Object) -> Object:
    return {"metadata": {"name": "r"}, "rules": list(rules)}


def rule(verbs: str, resources: str) -> Object:
    return {"verbs": verbs.split(), "apiGroups": [""], "resources": resources.split()}


def binding(role_: str, *names: str) -> Object:
    return {"metadata": {"name": "b"}, "roleRef": {"name": role_}, "subjects": [{"name": name} for name in names]}


def test_missing_rules_are_added() -> None:
    existing = role(rule("get list", "pods"), rule("*", "secrets"))
    change = needed_change(existing, role(rule("get watch", "pods"), rule("get", "secrets")), remove_extra=False)
    assert change.operation == "update"
    assert change.missing == [rule("watch", "pods")]
    assert change.object["rules"] == [*existing["rules"], rule("watch", "pods")]


def test_extra_rules_are_removed_only_if_wanted() -> None:
    existing, expected = role(rule("get list", "pods")), role(rule("get", "pods"))
    assert needed_change(existing, expected, remove_extra=False).operation == "none"
    change = needed_change(existing, expected, remove_extra=True)
    assert (change.operation, change.extra, change.object["rules"]) == (
        "update",
        [rule("list", "pods")],
        expected["rules"],
    )


def test_subresources() -> None:
    owned = role(rule("*", "*/scale"))
    assert needed_change(owned, role(rule("get", "deployments/scale")), remove_extra=False).operation == "none"
    assert needed_change(owned, role(rule("get", "deployments")), remove_extra=False).operation == "update"


def test_binding() -> None:
    change = needed_change(binding("r", "a", "b"), binding("r", "b", "c"), remove_extra=False)
    assert [each["name"] for each in change.object["subjects"]] == ["a", "b", "c"]
    assert needed_change(binding("r", "a"), binding("s", "a"), remove_extra=False).operation == "recreate"
    assert needed_change(None, binding("s", "a"), remove_extra=False).operation == "create"

"""Goal: the types in a policy are compared with the schemas of the right kinds. Method: rules and the kinds that they
match; the schemas of a built-in and of a custom kind, and what the core says about expressions on them."""

import json
from typing import Any

import pytest
from knarr import _core
from knarr.api import all_kinds
from knarr.apiserver.policies import InlinedSchemas, format_gvk, inline_references, matching_kinds

BOAT = {"group": "sea.example", "version": "v1", "plural": "boats", "kind": "Boat", "custom": {}}
KINDS: list[Any] = [*(json.loads(kind.encode((), {})) for kind in all_kinds()), BOAT]


def rule(groups: str, versions: str, resources: str) -> dict[str, Any]:
    return {"apiGroups": groups.split(","), "apiVersions": versions.split(), "resources": resources.split()}


def policy(*rules: dict[str, Any], **spec: Any) -> dict[str, Any]:
    return {"spec": {"matchConstraints": {"resourceRules": list(rules)}, **spec}}


@pytest.mark.parametrize(
    ("rules", "names"),
    [
        ([rule("apps", "v1", "replicasets deployments")], ["apps/v1, Kind=Deployment", "apps/v1, Kind=ReplicaSet"]),
        ([rule("apps", "v1", "deployments/scale *")], []),
        ([rule("*", "v1", "deployments")], []),
        ([rule("apps", "*", "deployments")], []),
        ([rule("", "v1", "pods"), rule("", "v1", "pods")], ["/v1, Kind=Pod"]),
        ([rule("", "v1", "events")], ["/v1, Kind=Event", "events.k8s.io/v1, Kind=Event"]),
        ([rule("sea.example", "v1", "boats none")], ["sea.example/v1, Kind=Boat"]),
        ([], []),
    ],
)
def test_rules_without_wildcards_name_kinds(rules: list[dict[str, Any]], names: list[str]) -> None:
    assert [format_gvk(kind) for kind in matching_kinds(policy(*rules), KINDS)] == names


def test_a_schema_that_contains_itself_ends() -> None:
    inner = {"$ref": "#/definitions/a"}
    definitions = {"a": {"type": "object", "properties": {"b": {"type": "array", "items": inner}}}}
    expected = {"type": "object", "properties": {"b": {"type": "array", "items": {"type": "object"}}}}
    assert inline_references(inner, definitions) == expected


def test_expressions_are_checked_for_built_in_and_custom_kinds() -> None:
    spec = {"type": "object", "properties": {"masts": {"type": "integer"}}}
    schema = {"type": "object", "properties": {"spec": spec}}
    schemas = InlinedSchemas(KINDS, lambda kind: schema if kind is BOAT else {})

    def issues(expression: str, *rules: dict[str, Any]) -> list[str]:
        given = policy(*rules, validations=[{"expression": expression}])
        typed = [(format_gvk(kind), json.dumps(schemas.of(kind)).encode()) for kind in matching_kinds(given, KINDS)]
        return [warning.splitlines()[0] for _, warning in _core.check_types(json.dumps(given).encode(), typed)]

    deployments, boats = rule("apps", "v1", "deployments"), rule("sea.example", "v1", "boats")
    assert issues("object.spec.template.spec.containers[0].ports[0].containerPort > 1", deployments) == []
    assert issues("object.spec.strategy.rollingUpdate.maxSurge == 1", deployments) == []
    assert issues("object.metadata.labels.a == 'b' && object.spec.masts > 1", boats) == []
    assert issues("object.spec.replicas > '1'", deployments) == [
        "apps/v1, Kind=Deployment: ERROR: <input>:1:22: found no matching overload for '_>_' applied to '(int, string)'"
    ]
    assert issues("object.spec.sails > 1", boats) == [
        "sea.example/v1, Kind=Boat: ERROR: <input>:1:12: undefined field 'sails'"
    ]

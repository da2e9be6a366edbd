"""Valid and invalid admission policies and bindings, which extend the table in `cases`."""

from collections.abc import Callable, Iterator
from typing import Any

from tests.peers.differential.webhooks import webhooks

Object = dict[str, Any]
Make = Callable[..., Object]

RULE = {"operations": ["CREATE"], "apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"]}
POLICY: Object = {
    "apiVersion": "admissionregistration.k8s.io/v1",
    "kind": "ValidatingAdmissionPolicy",
    "metadata": {"name": "p.example"},
    "spec": {
        "matchConstraints": {"resourceRules": [RULE]},
        "validations": [{"expression": "object.spec.replicas <= 5"}],
    },
}
BINDING: Object = {
    "apiVersion": "admissionregistration.k8s.io/v1",
    "kind": "ValidatingAdmissionPolicyBinding",
    "metadata": {"name": "b.example"},
    "spec": {"policyName": "p.example", "validationActions": ["Deny"]},
}
_BAD = {"matchExpressions": [{"key": "a b", "operator": "Some"}]}
_REFERENCE = {"name": "a", "parameterNotFoundAction": "Deny"}


def _validations(*each: Object) -> Object:
    return {"spec__validations": list(each)}


def _variables(*each: tuple[str, str]) -> Object:
    return {"spec__variables": [{"name": name, "expression": expression} for name, expression in each]}


def _annotations(*each: tuple[str, str]) -> Object:
    return {"spec__auditAnnotations": [{"key": key, "valueExpression": value} for key, value in each]}


def _conditions(*each: tuple[str, str]) -> Object:
    return {"spec__matchConditions": [{"name": name, "expression": expression} for name, expression in each]}


_MATCH = {
    "match": {
        "matchPolicy": "Exact",
        "namespaceSelector": {"matchLabels": {"a": "b"}},
        "objectSelector": {"matchLabels": {"a": "b"}},
        "resourceRules": [RULE | {"resourceNames": ["a"], "scope": "Namespaced"}],
        "excludeResourceRules": [RULE],
    },
    "bad match": {
        "matchPolicy": "Fuzzy",
        "namespaceSelector": _BAD,
        "objectSelector": _BAD,
        "resourceRules": [RULE | {"operations": ["MAKE"], "resources": ["*", "pods"], "scope": "All"}],
        "excludeResourceRules": [{"resourceNames": ["a/b", "a", "a"]}],
    },
}

_INT = "object.spec.replicas"
POLICIES: dict[str, Object] = {
    "plain": {},
    "nothing": {"spec": {}},
    "no rules": {"spec__matchConstraints": {}},
    **{name: {"spec__matchConstraints": match} for name, match in _MATCH.items()},
    "failure policy": {"spec__failurePolicy": "Ignore"},
    "bad failure policy": {"spec__failurePolicy": "Maybe"},
    "parameters": {"spec__paramKind": {"apiVersion": "v1", "kind": "ConfigMap"}}
    | _validations({"expression": "params.data.max == 'a'", "messageExpression": "'x' + string(params.data.max)"}),
    "no parameters": _validations({"expression": "params.data.max == 'a'"}),
    "empty parameters": {"spec__paramKind": {}},
    "bad parameters": {"spec__paramKind": {"apiVersion": "A/V", "kind": "a b"}},
    "long version": {"spec__paramKind": {"apiVersion": "a/b/c", "kind": "C"}},
    "no version": {"spec__paramKind": {"apiVersion": "a/", "kind": "C"}},
    "slash": {"spec__paramKind": {"apiVersion": "/", "kind": "C"}},
    "validations": _validations(
        {"expression": f"{_INT} < 3", "message": "few", "messageExpression": f"string({_INT})", "reason": "Forbidden"},
        {"expression": f"has({_INT})", "reason": "RequestEntityTooLarge"},
    ),
    "empty validation": _validations({"expression": ""}),
    "blank validation": _validations({"expression": " ", "message": " ", "messageExpression": " ", "reason": ""}),
    "bad reason": _validations({"expression": "true", "reason": "Unauthorized"}),
    "two lines": _validations({"expression": "true &&\ntrue", "message": "a\nb"}),
    "wrong types": _validations(
        {"expression": _INT, "messageExpression": _INT},
        {"expression": "request.name + 1 == 'a'"},
        {"expression": "request.nope == 1"},
        {"expression": "'a'", "messageExpression": "1"},
    ),
    "syntax": _validations({"expression": " object..a", "messageExpression": "'a"}),
    "unknown variable": _validations({"expression": "self.a == 1"}),
    "constant": _validations({"expression": "int('a') == 1"}),
    "permissions": _validations(
        {"expression": "authorizer.requestResource.check('get').allowed()"},
        {
            "expression": "authorizer.group('').resource('pods').check('get').allowed()",
            "messageExpression": "authorizer.group('').resource('pods').check('get').reason()",
        },
    ),
    "namespace": _validations({"expression": "namespaceObject.metadata.labels['a'] == 'b'"}),
    "variables": _variables(("a", _INT), ("b", "variables.a + 1"), ("c", "{'x': [1]}"))
    | _validations({"expression": "variables.b > 1 && variables.c.x[0] == 1"}),
    "variables out of order": _variables(("a", "variables.b"), ("b", "1")),
    "unknown variables": _variables(("a", "1")) | _validations({"expression": "variables.b == 1"}),
    "variables without any": _validations({"expression": "variables.b == 1"}),
    "bad variables": _variables(("", "1"), ("1a", "1"), ("in", "1"), ("a-b", "1"), ("a", ""), ("b", "1 +")),
    "variables of a bad one": _variables(("a", "1 +"), ("b", "variables.a + 1")),
    "conditions": _conditions(("a", "object.metadata.name == 'a'"), ("b.c/d", "request.operation == 'CREATE'")),
    "bad conditions": _conditions(("a", "1"), ("a", "true"), ("", ""), ("a b", "object."), ("c", " variables.a ")),
    "many conditions": _conditions(*((f"a{number}", "true") for number in range(65))),
    "conditions with parameters": _conditions(("a", "params.data.a == 'a'")),
    "annotations": _annotations(("a", "'x'"), ("b", "null"), ("c", f"string({_INT})")),
    "annotations only": {"spec__validations": []} | _annotations(("a", "'x'")),
    "bad annotations": _annotations(("a", "1"), ("a", _INT), ("", ""), ("a b", "'a' + 1"), ("d", f"'{'x' * 5200}'")),
    "many annotations": _annotations(*((f"a{number}", "'x'") for number in range(21))),
    "no name": {"metadata": {"generateName": "a-"}} | _annotations(("a", "'x'")),
}

BINDINGS: dict[str, Object] = {
    "plain": {},
    "nothing": {"spec": {}},
    "bad policy": {"spec__policyName": "A_b"},
    "actions": {"spec__validationActions": ["Warn", "Audit"]},
    "bad actions": {"spec__validationActions": ["Deny", "Warn", "Warn", "Scold"]},
    "parameters": {"spec__paramRef": _REFERENCE | {"namespace": "a"}},
    "selected parameters": {
        "spec__paramRef": {"selector": {"matchLabels": {"a": "b"}}, "parameterNotFoundAction": "Allow"}
    },
    "empty parameters": {"spec__paramRef": {}},
    "bad parameters": {"spec__paramRef": {"name": "a/b", "selector": _BAD, "parameterNotFoundAction": "Maybe"}},
    **{name: {"spec__matchResources": match} for name, match in _MATCH.items()},
}


def _apply(expression: str) -> Object:
    return {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}}


def _patch(expression: str) -> Object:
    return {"patchType": "JSONPatch", "jsonPatch": {"expression": expression}}


MUTATING_POLICY: Object = POLICY | {
    "kind": "MutatingAdmissionPolicy",
    "spec": {
        "matchConstraints": {"resourceRules": [RULE]},
        "mutations": [_apply("Object{spec: Object.spec{replicas: 5}}")],
        "reinvocationPolicy": "Never",
    },
}
MUTATING_BINDING: Object = BINDING | {"kind": "MutatingAdmissionPolicyBinding", "spec": {"policyName": "p.example"}}
_DELETIONS = {"resourceRules": [RULE | {"operations": ["CONNECT", "DELETE"]}]}
_MUTATIONS: dict[str, list[Object]] = {
    "patch": [_patch("[JSONPatch{op: 'add', path: '/' + jsonpatch.escapeKey('a/b'), value: Object.spec{a: 1}}]")],
    "patch types": [{}, {"patchType": "Merge"}, {"patchType": "JSONPatch"}, {"patchType": "ApplyConfiguration"}],
    "both patches": [_apply("Object{}") | _patch("[JSONPatch{}]"), _patch("1") | _apply("Object{}")],
    "blank mutations": [_apply(" "), _patch("")],
    "wrong results": [_apply(" object "), _apply("Object.spec{}"), _patch("[]"), _patch("JSONPatch{}")],
    "wrong literals": [_apply("Pod{}"), _patch("[JSONPatch{path: 1}]"), _apply("Object{a: [1, 'a']}")],
    "undeclared names": [_apply("Object{a: params}"), _apply("Object{a: variables.a}")],
}
MUTATING_POLICIES: dict[str, Object] = {
    **{
        name: case for name, case in POLICIES.items() if not {"spec__validations", "spec__auditAnnotations"} & set(case)
    },
    **{name: {"spec__mutations": mutations} for name, mutations in _MUTATIONS.items()},
    "deletions": {"spec__matchConstraints": _DELETIONS},
    "reinvocation": {"spec__reinvocationPolicy": "IfNeeded"},
    "bad reinvocation": {"spec__reinvocationPolicy": "Always"},
    "literals outside of mutations": _variables(("a", "Object{}")) | _conditions(("a", "Object{} == null")),
}
MUTATING_BINDINGS: dict[str, Object] = {
    **{name: case for name, case in BINDINGS.items() if "spec__validationActions" not in case},
    "deletions": {"spec__matchResources": _DELETIONS},
}


def admission(change: Make) -> Iterator[tuple[str, Object]]:
    yield from webhooks(change)
    mutating = (MUTATING_POLICY, MUTATING_POLICIES), (MUTATING_BINDING, MUTATING_BINDINGS)
    for base, table in ((POLICY, POLICIES), (BINDING, BINDINGS), *mutating):
        yield "name of a manifest", change(base, metadata__name="a.static.k8s.io")
        for name, places in table.items():
            yield name, change(base, **places)


def admission_updates(change: Make) -> Iterator[tuple[str, Object, Object]]:
    yield "policy", POLICY, {"spec__validations__0__expression": "object.spec.replicas <= 6"}
    yield "policy becomes wrong", POLICY, {"spec__validations__0__expression": "1"} | _conditions(("a", "1"))
    yield "mutating policy", MUTATING_POLICY, {"spec__reinvocationPolicy": "IfNeeded"}
    yield "mutating policy becomes wrong", MUTATING_POLICY, {"spec__mutations": [_apply("1")]}
    yield "mutating binding", MUTATING_BINDING, {"spec__policyName": "q.example"}
    yield "binding", BINDING, {"spec__validationActions": ["Warn"]}
    yield "binding becomes wrong", BINDING, {"spec__policyName": "", "spec__validationActions": []}


def admission_statuses() -> Iterator[tuple[str, Object, Object, Object]]:
    warning = {"fieldRef": "spec.validations[0].expression", "warning": "w"}
    condition = {"type": "A", "status": "True", "reason": "R", "message": ""}
    condition["lastTransitionTime"] = "2024-01-02T03:04:05Z"
    good = {"observedGeneration": 1, "typeChecking": {"expressionWarnings": [warning]}, "conditions": [condition]}
    yield "policy", POLICY, {}, good
    yield "policy without warnings", POLICY, {}, {"observedGeneration": 1, "typeChecking": {}}
    wrong = [{"fieldRef": "", "warning": ""}, {"fieldRef": "spec.a[", "warning": "w"}]
    conditions = [{"type": "A b", "status": "Yes", "observedGeneration": -1}]
    yield "policy is wrong", POLICY, {}, {"typeChecking": {"expressionWarnings": wrong}, "conditions": conditions}

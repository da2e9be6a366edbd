"""Goal: an edit leaves an object without a trace, and later edits stay. Method: tables of three states."""

import json
from typing import Any

import pytest
from knarr.undo.field_managers import MANAGER, former_managers
from knarr.undo.reversal import LAST_APPLIED, merge_patch, path_text, reverse
from knarr.values import apply_patch


def env(*words: str) -> dict[str, Any]:
    return {"env": [{"name": word[0], "value": word[1:]} for word in words]}


def ports(*words: str) -> dict[str, Any]:
    return {"ports": [{"port": 53, "protocol": word[:3], "targetPort": word[3:]} for word in words]}


def whole(spec: Any, **metadata: Any) -> dict[str, Any]:
    return {"metadata": {"name": "a", **metadata}, "spec": spec}


MERGED = {
    "a field": ({"a": 1}, {"a": 2}, {"a": 2}, {"a": 1}),
    "a later edit of another field": ({"a": 1, "b": 1}, {"a": 2, "b": 1}, {"a": 2, "b": 3}, {"a": 1, "b": 3}),
    "undone already": ({"a": 1}, {"a": 2}, {"a": 1, "b": 3}, {"a": 1, "b": 3}),
    "zero and false are values": ({"a": 0, "b": False}, {}, {"c": 1}, {"a": 0, "b": False, "c": 1}),
    "a new map that was extended": ({}, {"m": {"a": "1"}}, {"m": {"a": "1", "b": "2"}}, {"m": {"b": "2"}}),
    "a map that was emptied": ({"m": {"a": "1", "b": "2"}}, {"m": {"b": "2"}}, {}, {"m": {"a": "1"}}),
    "an item that has moved": (env("a1", "b1"), env("a1", "b2"), env("c1", "a1", "b2"), env("c1", "a1", "b1")),
    "an added item": (env("a1"), env("a1", "b1"), env("a2", "b1", "c1"), env("a2", "c1")),
    "a removed item": (env("a1", "b1", "c1"), env("a1", "c1"), env("d1", "a1", "c2"), env("d1", "a1", "b1", "c2")),
    "a new order": (env("a1", "b1"), env("b1", "a1"), env("b2", "c1", "a1"), env("a1", "c1", "b2")),
    "two keys": (ports("TCPa", "UDPa"), ports("TCPb", "UDPa"), ports("TCPb", "UDPc"), ports("TCPa", "UDPc")),
    "a set": ({"finalizers": ["a"]}, {"finalizers": ["b"]}, {"finalizers": ["b", "c"]}, {"finalizers": ["a", "c"]}),
}
CONFLICTS = {
    "a field": ({"a": 1}, {"a": 2}, {"a": 3}, "spec.a"),
    "a removed field": ({"m": {"a.b": "1"}}, {"m": {"a.b": "2"}}, {}, 'spec.m["a.b"]'),
    "an item's field": (env("a1"), env("a2"), env("a3"), "spec.env[a].value"),
    "a removed item": (env("a1", "b1"), env("a2", "b1"), env("b1"), "spec.env[a]"),
    "an added item that was changed": (env("a1"), env("a1", "b1"), env("a1", "b2"), "spec.env[b]"),
    "half a probe": ({"probe": {"port": 1, "period": 2}}, {"probe": {"port": 1}}, {}, "spec.probe"),
    "a list without keys": ({"args": ["a"]}, {"args": ["a", "b"]}, {"args": ["c", "a", "b"]}, "spec.args"),
    "equal keys": (env("a1"), env("a1", "a2"), env("a1", "a2", "b1"), "spec.env"),
    "a third order": (env("a1", "b1", "c1"), env("b1", "a1", "c1"), env("c1", "b1", "a1"), "spec.env"),
}


@pytest.mark.parametrize("name", MERGED)
def test_only_the_edit_is_taken_out(name: str) -> None:
    before, after, live, expected = map(whole, MERGED[name])
    assert reverse(before, after, live) == (expected, [])
    assert reverse(before, after, expected) == (expected, []), "a second undo changes nothing"
    assert apply_patch(live, merge_patch(live, expected), "merge") == expected


@pytest.mark.parametrize("name", CONFLICTS)
def test_a_later_edit_of_the_same_field_conflicts(name: str) -> None:
    *states, path = CONFLICTS[name]
    assert list(map(path_text, reverse(*map(whole, states)).conflicts)) == [path]


def test_the_status_and_the_servers_counters_stay() -> None:
    def state(number: int) -> dict[str, Any]:
        annotations = {"deployment.kubernetes.io/revision": str(number)}
        return whole({}, generation=number, annotations=annotations) | {"status": {"replicas": number}}

    assert reverse(state(1), state(2), state(3)) == (state(3), [])


@pytest.mark.parametrize(
    ("before", "after", "live", "expected"),
    [
        ({"a": 1}, {"a": 2}, {"a": 2}, {"a": 1}),
        ({"a": 1}, {"a": 2}, {"a": 2, "b": 1}, {"a": 1, "b": 1}),
        ({"a": 1}, {"a": 2}, {"a": 3}, {"a": 3}),
        (None, {"a": 2}, {"a": 2}, None),
        (None, {"a": 2}, {"a": 3}, {"a": 3}),
    ],
)
def test_the_edit_leaves_the_last_applied_manifest(before: Any, after: Any, live: Any, expected: Any) -> None:
    states = (whole({}, annotations={LAST_APPLIED: json.dumps(each)} if each else {}) for each in (before, after, live))
    result, conflicts = reverse(*states)
    assert json.loads(result["metadata"].get("annotations", {}).get(LAST_APPLIED, "null")) == expected
    assert not conflicts


def owned(**fields: str) -> dict[str, Any]:
    """Each letter is a field. `_` is the parent of the others."""
    entries = []
    for manager, letters in fields.items():
        tree = {"f:spec": {"." if letter == "_" else f"f:{letter}": {} for letter in letters}}
        entries.append({"manager": MANAGER if manager == "undo" else manager, "operation": "Apply", "fieldsV1": tree})
    return {"metadata": {"managedFields": entries}}


@pytest.mark.parametrize(
    ("before", "after", "written", "expected"),
    [
        (owned(helm="_ab"), owned(helm="_ab"), owned(helm="_b", undo="a"), owned(helm="_ab")),
        (owned(helm="ab"), owned(helm="b", edit="a"), owned(helm="b", undo="a"), owned(helm="ab")),
        (owned(helm="a"), owned(helm="a", edit="ab"), owned(helm="a", edit="a", later="c"), owned(helm="a", later="c")),
        (owned(helm="a", hpa="b"), owned(helm="a", hpa="b"), owned(undo="abc"), owned(helm="a", hpa="b")),
    ],
)
def test_fields_return_to_their_managers(before: Any, after: Any, written: Any, expected: Any) -> None:
    assert former_managers(before, after, written) == expected["metadata"]["managedFields"]

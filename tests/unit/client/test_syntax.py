"""Goal: conditions, paths, taints and names of kinds mean what they mean to kubectl. Method: tables."""

import json
from unittest.mock import AsyncMock

import pytest
from knarr.client.conditions import parse_condition
from knarr.client.discovery import discover, find_by_name
from knarr.client.errors import InputError
from knarr.client.jsonpath import JsonPath, OutOfBounds, PathError, normalize_path
from knarr.client.taints import parse_taint, taint_matches

ITEM = {
    "metadata": {"generation": 2},
    "spec": {"list": [1, 2], "map": {"b": 1, "a": None}, "null": None, "text": " a "},
    "status": {
        "conditions": [
            {"type": "Bare"},
            {"type": "Ready", "status": "True"},
            {"type": "Down", "status": "False", "observedGeneration": 2},
            {"type": "Stale", "status": "True", "observedGeneration": 1},
            {"type": "Hashed", "status": "True", "observedGeneration": "abc"},
        ]
    },
}


def outcome(text, lenient):
    try:
        test = parse_condition(text, lenient=lenient)
        return test and test(ITEM)
    except InputError as error:
        return str(error)


@pytest.mark.parametrize(
    ("text", "strict", "lenient"),
    [
        ("ready", None, None),
        ("condition=ready", True, True),
        ("condition=Down", False, False),
        ("condition=Down=false", True, True),
        ("condition=Stale", False, False),
        ("condition=Hashed", True, True),
        ("condition=Bare", False, False),
        ("condition=Absent", False, False),
        ("jsonpath={.spec.text}", True, True),
        ("jsonpath='{.spec.text}'='a'", True, True),
        ("jsonpath=.spec.text=b", False, False),
        ("jsonpath={.spec.absent}", False, False),
        ("jsonpath={.spec.null}", True, False),
        ('jsonpath={.status.conditions[?(@.type=="Down")].status}=False', True, True),
        ("jsonpath={.spec.list}=[1, 2]", "nested object or list", True),
        ("jsonpath={.spec.list}=[1]", "nested object or list", False),
        ("jsonpath={.spec.list[5]}", "out of bounds", False),
        ("jsonpath={.spec.list[*]}", "more than one value", "more than one value"),
        ("jsonpath={.spec.text[0]}", "string is not array or slice", "string is not array or slice"),
        ("jsonpath=", "cannot be empty", "cannot be empty"),
        ("jsonpath={a}{b}", "unexpected path string", "unexpected path string"),
    ],
)
def test_a_condition_is_met_unmet_or_wrong(text, strict, lenient):
    for result, expected in ((outcome(text, False), strict), (outcome(text, True), lenient)):
        assert expected in result if isinstance(expected, str) else result is expected


def test_a_template_prints_like_kubectl():
    path = JsonPath("{.spec.list[*]};{.spec.map};{.spec.null};{.spec.absent}")
    assert path.text(ITEM) == '1 2;{"a":null,"b":1};null;'
    assert JsonPath("{.spec.list[0]}").json(ITEM) == "[\n    1\n]\n"
    assert [normalize_path(each) for each in ("", "a.b", ".a.b", "{a.b}")] == ["", *["{.a.b}"] * 3]


@pytest.mark.parametrize(
    ("template", "error", "message"),
    [
        ("{.a", PathError, "unclosed"),
        ("{.absent}", PathError, "not found"),
        ("{.spec.list[2]}", OutOfBounds, "out of bounds"),
        ("{.spec.text[?(@.a)]}", PathError, "cannot be filtered"),
    ],
)
def test_a_template_that_does_not_fit_is_an_error(template, error, message):
    with pytest.raises(error, match=message):
        JsonPath(template, allow_missing=False).find(ITEM)


def test_a_taint_has_only_its_given_parts():
    taint = parse_taint("a=b:NoExecute")
    assert taint == {"key": "a", "value": "b", "effect": "NoExecute"}
    assert parse_taint("a") == {"key": "a"}
    wanted = ("a", "a:NoExecute", "a:NoSchedule", "b:NoExecute")
    assert [taint_matches(parse_taint(each), taint) for each in wanted] == [True, True, False, False]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("a:NoSchedule:b", "spec: a:NoSchedule:b$"),
        ("a:Never", "effect: Never"),
        ("a=b=c:NoSchedule", "spec: a=b=c:NoSchedule$"),
        ("a=b c:NoSchedule", "spec: a=b c:NoSchedule, a valid label"),
        ("a=b", "spec: a=b, name part"),
    ],
)
def test_a_wrong_taint_is_refused(text, message):
    with pytest.raises(InputError, match=f"invalid taint {message}"):
        parse_taint(text)


def group(name, *versions, freshness="Current"):
    entry = {"resource": "boats", "responseKind": {"kind": "Boat"}, "shortNames": ["bt"], "scope": "Namespaced"}
    listed = [{"version": each, "resources": [entry], "freshness": freshness} for each in versions]
    return {"metadata": {"name": name}, "versions": listed}


async def test_a_word_names_the_preferred_or_the_given_version():
    client = AsyncMock()
    groups = ([group("", "v1")], [group("sea.io", "v2", "v1"), group("air.io", "v1", freshness="Stale")])
    client.request.side_effect = [json.dumps({"items": each}) for each in groups]
    served, stale = await discover(client)
    assert stale == ["air.io/v1"]
    assert served[0].names == {"boats", "boat", "bt"} and served[0].resource.namespaced
    assert find_by_name(served[1:], "boat") is served[1]
    words = {
        "BT": "v1",
        "boats.v1": "v1",
        "boat.sea.io": "sea.io/v2",
        "boat.air.io": "air.io/v1",
        "boats.v1.sea.io": "sea.io/v1",
        "sea.io/v1/Boat": "sea.io/v1",
        "sea.io/v2/bt": "sea.io/v2",
        "sea.io/v2/Kite": None,
        "boats.land.io": None,
        "kites": None,
    }
    for listed in (served, [served[2], *served]):  # A version that is not preferred may come first.
        assert {word: (each := find_by_name(listed, word)) and each.resource.api_version for word in words} == words

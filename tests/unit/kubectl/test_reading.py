"""Goal: sorting, wrapping, explaining and the conditions of `wait` work as in kubectl. Method: small examples."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from knarr.client.errors import InputError
from knarr.kubectl.commands.wait import parse_for_flag
from knarr.kubectl.errors import CommandError
from knarr.kubectl.explain.openapi_v3 import Explainer, wrap
from knarr.kubectl.printers.sorter import sort_objects


def names(items: list[dict[str, Any]]) -> str:
    return "".join(item["name"] for item in items)


def test_sort() -> None:
    items: list[dict[str, Any]] = [
        {"name": "a", "cpu": "2"},
        {"name": "b"},
        {"name": "c", "cpu": "500m"},
        {"name": "d"},
        {"name": "e", "cpu": "1"},
    ]
    sort_objects(items, ".cpu")
    assert names(items) == "dbcea"
    sort_objects(items, "name")
    assert names(items) == "abcde"
    with pytest.raises(CommandError, match="couldn't find any field"):
        sort_objects(items, "{.none}")


def test_wrapped() -> None:
    assert wrap("one two three", 7) == "one two\nthree"
    assert wrap("a https://example.com/long b", 5) == "a\nhttps://example.com/long\nb"
    assert wrap("a\n\nb ", 5) == "a\n\nb "


def test_explain_recursion() -> None:
    """A schema that contains itself is listed once."""
    tree = {"type": "object", "properties": {"sub": {"$ref": "#/components/schemas/x.Tree"}, "n": {"type": "integer"}}}
    document = {"components": {"schemas": {"x.Tree": tree}}}
    text = Explainer(document, recursive=True).text({"$ref": "#/components/schemas/x.Tree"}, [])
    assert text == "DESCRIPTION:\n    <empty>\nFIELDS:\n  n\t<integer>\n  sub\t<Tree>\n"
    assert Explainer(document, recursive=True).text(tree, ["sub", "nothing"]) == ""


@pytest.mark.parametrize(
    ("text", "met"),
    [
        ("condition=Ready", True),
        ("condition=ready=TRUE", True),
        ("condition=Ready=false", False),
        ("condition=Old", False),
        ("condition=Absent", False),
        ("jsonpath={.status.phase}=Running", True),
        ("jsonpath=.status.phase", True),
        ("jsonpath={.status.none}", False),
        ('jsonpath={.status.conditions[?(@.type=="Ready")].status}=True', True),
    ],
)
def test_condition(text: str, met: bool) -> None:
    conditions = [{"type": "Ready", "status": "True"}, {"type": "Old", "status": "True", "observedGeneration": 1}]
    pod = {"metadata": {"generation": 2}, "status": {"phase": "Running", "conditions": conditions}}
    assert parse_for_flag(text)(pod) is met


@pytest.mark.parametrize("text", ["nonsense", "jsonpath={.a}=", "jsonpath={.a}=b=c", "jsonpath="])
def test_wrong_condition(text: str) -> None:
    with pytest.raises((CommandError, InputError)):
        parse_for_flag(text)


@given(st.lists(st.none() | st.integers(0, 20), min_size=1, max_size=300))
def test_sorting_loses_nothing_and_puts_items_without_the_field_first(values):
    values = [*values, 0]
    items = [{"at": at} | ({} if value is None else {"value": value}) for at, value in enumerate(values * 5)]
    sort_objects(items, ".value")
    assert [item.get("value", -1) for item in items] == sorted(-1 if value is None else value for value in values * 5)
    assert len({item["at"] for item in items}) == len(values) * 5

"""Goal: a diff names exactly the fields that changed, and its text is safe for a terminal. Method: tables."""

import pytest
from knarr.client.field_diff import FieldChange, field_changes
from knarr.client.field_diff_text import change_lines, short_form, summary

WEB = {"name": "web", "image": "web:1"}
PROXY = {"name": "proxy", "image": "proxy:1"}
APPLIED = "kubectl.kubernetes.io/last-applied-configuration"


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ({"n": 1}, {"n": 2}, ["n: 1 -> 2"]),
        ({"n": 1}, {"n": "1"}, ['n: 1 -> "1"']),
        ({"n": [{"a": 1}]}, {"n": [{"a": True}]}, ["n[0].a: 1 -> true"]),
        ({"n": 0}, {}, ["- n: 0"]),
        ({"n": "a"}, {"n": ""}, ['n: a -> ""']),
        ({}, {"limits": {"cpu": "1"}, "emptyDir": {}}, ["+ limits.cpu: 1", "+ emptyDir: {}"]),
        ({"data": {"a.b": "x"}}, {"data": {"a.b": "y"}}, ['data["a.b"]: x -> y']),
        ({"args": ["a"]}, {"args": ["a", "b"]}, ['args: ["a"] -> ["a", "b"]']),
        (
            {"c": [WEB]},
            {"c": [PROXY, WEB | {"image": "web:2"}]},
            ["c[web].image: web:1 -> web:2", '+ c[proxy]: {"name": "proxy", "image": "proxy:1"}'],
        ),
        ({"c": [WEB, PROXY]}, {"c": [PROXY, WEB]}, ['c: ["web", "proxy"] -> ["proxy", "web"]']),
        ({"p": [{"port": 80, "to": 1}]}, {"p": [{"port": 80, "to": 2}]}, ["p[port=80].to: 1 -> 2"]),
        ({"env": [WEB, WEB]}, {"env": [WEB, WEB | {"image": "x"}]}, ["env[1].image: web:1 -> x"]),
        ({"r": [{"a": 1}, {"a": 2}]}, {"r": [{"a": 0}, {"a": 1}, {"a": 2}]}, ['+ r[0]: {"a": 0}']),
        ({"r": [{"a": 1}]}, {"r": {"a": 1}}, ['r: [{"a": 1}] -> {"a": 1}']),
        ({"t": "a\nb\nc\nd\ne\n"}, {"t": "a\nb\nx\nd\ne\n"}, ["t:", "    b", "  - c", "  + x", "    d"]),
        ({"t": "a\nb"}, {"t": "a\nb\n"}, ["t:", "  + (the newline at the end)"]),
        ({"t": "a\nb\n"}, {}, ["- t:", "  - a", "  - b"]),
        ({"t": "x" * 200 + "1"}, {"t": "x" * 200 + "2"}, [f"t: ...{'x' * 20}1 -> ...{'x' * 20}2"]),
    ],
)
def test_the_lines_of_a_diff(before, after, expected):
    assert [line for change in field_changes(before, after) for line in change_lines(change)] == expected


def test_noise_is_left_out_and_status_unless_asked_for():
    before = {"metadata": {"resourceVersion": "1", "generation": 1}, "status": {"ready": 0}}
    metadata = {"resourceVersion": "2", "generation": 2, "managedFields": [{}], "annotations": {APPLIED: "{}"}}
    after = {"metadata": metadata, "status": {"ready": 1}}
    assert field_changes(before, after) == []
    assert field_changes(before, after, status=True) == [FieldChange("status.ready", 0, 1)]
    assert after["metadata"]["annotations"] == {APPLIED: "{}"}


def test_two_long_texts_are_not_matched_line_by_line():
    old = "".join(f"{number}\n" for number in range(2000))
    assert short_form(FieldChange("t", f"a\n{old}a", f"b\n{old}b")) == "t: lines +2002 -2002"


def test_a_summary_counts_the_rest():
    changes = field_changes({}, {"a": 1, "b": "1\n2", "c": 3})
    assert summary(changes) == "+ a: 1; + b: lines +2 -0; and 1 more"

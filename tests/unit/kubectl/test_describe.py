"""Goal: descriptions contain the words that kubectl uses for single values. What whole objects look like is in the
transcripts of tests/clients."""

from typing import Any

import pytest
from knarr.conventions.pod_amounts import pod_limits, pod_requests
from knarr.kubectl.describe.access import policy_rule_rows
from knarr.kubectl.describe.generic import field_title
from knarr.kubectl.describe.text import Text
from knarr.kubectl.describe.values import annotation_lines, duration
from knarr.values import selector_text

MINUTE, HOUR, DAY, YEAR = 60, 3600, 86400, 365 * 86400


@pytest.mark.parametrize(
    ("seconds", "expected"),
    [
        (-5, "<invalid>"),
        (-0.5, "0s"),
        (119.9, "119s"),
        (2 * MINUTE, "2m"),
        (9 * MINUTE + 59, "9m59s"),
        (10 * MINUTE + 1, "10m"),
        (3 * HOUR, "3h"),
        (7 * HOUR + 59 * MINUTE, "7h59m"),
        (47 * HOUR, "47h"),
        (2 * DAY, "2d"),
        (7 * DAY + 5 * HOUR, "7d5h"),
        (400 * DAY, "400d"),
        (2 * YEAR + 10 * DAY, "2y10d"),
        (9 * YEAR, "9y"),
    ],
)
def test_duration(seconds: float, expected: str) -> None:
    assert duration(seconds) == expected


@pytest.mark.parametrize(
    ("field", "expected"),
    [
        ("apiVersion", "API Version"),
        ("uid", "UID"),
        ("podIPs", "Pod I Ps"),
        ("seLinuxMount", "Se Linux Mount"),
        ("HTMLPage", "HTMLPage"),
        ("my-field", "My - Field"),
        ("example.com/key", "example.com/key"),
        ("x509", "x509"),
    ],
)
def test_titles_of_fields(field: str, expected: str) -> None:
    assert field_title(field) == expected


def test_selector() -> None:
    expressions = [
        {"key": "tier", "operator": "In", "values": ["web", "api"]},
        {"key": "old", "operator": "DoesNotExist"},
        {"key": "a", "operator": "Exists"},
    ]
    assert (
        selector_text({"matchLabels": {"app": "x"}, "matchExpressions": expressions})
        == "a,app=x,!old,tier in (api,web)"
    )
    assert selector_text({}) == selector_text(None) == ""


def test_long_annotations_are_cut() -> None:
    found = {"b": "x" * 200, "a": "1\n2\n", "kubectl.kubernetes.io/last-applied-configuration": "{}"}
    assert list(annotation_lines(found)) == ["a:", "  1", "  2", "b:", f"  {'x' * 138}..."]


def test_columns_ignore_indentation_and_start_anew() -> None:
    text = Text()
    text.field("Name", "a")
    text.section("Very long title").field("In", "b", "c")
    text.reset_alignment()
    text.field("X")
    assert str(text) == "Name:  a\nVery long title:\n  In:  b\n       c\nX:  <none>\n"


def test_rules_are_split_by_resource() -> None:
    rules = [
        {"apiGroups": ["", "apps"], "resources": ["pods", "deployments/scale"], "verbs": ["list"]},
        {"apiGroups": [""], "resources": ["pods"], "verbs": ["get", "list"]},
        {"nonResourceURLs": ["/healthz"], "verbs": ["get"]},
    ]
    assert policy_rule_rows(rules) == [
        ("", ["/healthz"], [], ["get"]),
        ("pods", [], [], ["list", "get"]),
        ("deployments/scale", [], [], ["list"]),
        ("deployments.apps/scale", [], [], ["list"]),
        ("pods.apps", [], [], ["list"]),
    ]


def test_requests_count_containers_that_run_together() -> None:
    def container(name: str, cpu: str, **more: str) -> dict[str, Any]:
        return {"name": name, "resources": {"requests": {"cpu": cpu}, "limits": {"cpu": cpu}}, **more}

    spec = {
        "initContainers": [container("early", "1"), container("side", "200m", restartPolicy="Always")],
        "containers": [container("a", "100m"), container("b", "300m")],
        "overhead": {"cpu": "50m", "memory": "1Mi"},
    }
    assert {name: str(amount) for name, amount in pod_requests({"spec": spec}).items()} == {
        "cpu": "1050m",
        "memory": "1Mi",
    }
    assert {name: str(amount) for name, amount in pod_limits({"spec": spec}).items()} == {"cpu": "1050m"}
    spec["initContainers"].append(container("late", "900m"))
    assert str(pod_requests({"spec": spec})["cpu"]) == "1150m"

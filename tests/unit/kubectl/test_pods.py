"""Goal: the pod and the container that kubectl would choose."""

from typing import Any

import pytest
from knarr.client.workloads import exec_sort_key, logs_sort_key, selector_of
from knarr.kubectl.errors import CommandError
from knarr.kubectl.workloads.pods import container_to_use
from knarr.values import selector_text


def pod(name: str, *, phase: str = "Running", ready: str = "", restarts: int = 0, node: str = "n") -> dict[str, Any]:
    conditions = [{"type": "Ready", "status": "True", "lastTransitionTime": ready}] if ready else []
    return {
        "metadata": {"name": name, "creationTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {"nodeName": node, "containers": [{"name": "c"}]},
        "status": {"phase": phase, "conditions": conditions, "containerStatuses": [{"restartCount": restarts}]},
    }


def test_the_pod_that_has_been_ready_for_longest_is_first() -> None:
    found = [
        pod("unassigned", phase="Pending", node=""),
        pod("pending", phase="Pending"),
        pod("unready"),
        pod("restarted", restarts=2),
        pod("new", ready="2026-01-01T00:02:00Z"),
        pod("old", ready="2026-01-01T00:01:00Z"),
    ]
    rest = ["pending", "unassigned"]
    assert [each["metadata"]["name"] for each in sorted(found, key=logs_sort_key)] == [
        *("old", "new", "restarted", "unready"),
        *rest,
    ]
    assert [each["metadata"]["name"] for each in sorted(found, key=exec_sort_key)] == [
        *("old", "new", "unready", "restarted"),
        *rest,
    ]


def test_the_default_container_is_the_annotated_or_the_first_one() -> None:
    said: list[str] = []
    several = pod("web") | {"spec": {"containers": [{"name": "a"}, {"name": "b"}], "initContainers": [{"name": "i"}]}}
    assert container_to_use(several, "", said.append) == "a"
    assert said == ['Defaulted container "a" out of: a, b, i (init)']
    several["metadata"]["annotations"] = {"kubectl.kubernetes.io/default-container": "b"}
    assert container_to_use(several, "", said.append) == "b"
    assert container_to_use(pod("web"), "", said.append) == "c"
    assert len(said) == 1
    with pytest.raises(CommandError, match="completed pod; current phase is Failed"):
        container_to_use(pod("web", phase="Failed"), "", None)


def test_selectors_as_text() -> None:
    rules = [
        {"key": "a", "operator": "In", "values": ["1", "2"]},
        {"key": "b", "operator": "NotIn", "values": ["3"]},
        {"key": "c", "operator": "Exists"},
        {"key": "d", "operator": "DoesNotExist"},
    ]
    assert (
        selector_text({"matchLabels": {"app": "web"}, "matchExpressions": rules})
        == "a in (1,2),app=web,b notin (3),c,!d"
    )
    service: dict[str, Any] = {"kind": "Service", "apiVersion": "v1", "metadata": {"name": "web"}}
    assert selector_of(service | {"spec": {"selector": {"app": "web"}}}) == "app=web"
    with pytest.raises(ValueError, match="Service is defined without a selector"):
        selector_of(service)
    with pytest.raises(ValueError, match=r"selector for \*v1.Node not implemented"):
        selector_of({"kind": "Node", "apiVersion": "v1"})

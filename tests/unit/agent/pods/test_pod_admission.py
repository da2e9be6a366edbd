"""Goal: a node admits pods as in Kubernetes. Method: tables of cases."""

from typing import Any

import pytest
from knarr.agent.pods.admission import admit, demands

from tests.unit.agent.samples import make


def node(**allocatable: str) -> dict[str, Any]:
    return {
        "metadata": {"name": "n", "labels": {"zone": "a", "cores": "4"}},
        "spec": {"taints": [{"key": "new", "effect": "NoSchedule"}]},
        "status": {"allocatable": {"cpu": "1", "memory": "1Gi", "pods": "2", **allocatable}},
    }


@pytest.mark.parametrize(
    ("subject", "others", "reason"),
    [
        (make(), [], None),
        (make({"resources": {"requests": {"cpu": "2"}}}), [], "OutOfcpu"),
        (
            make({"resources": {"requests": {"memory": "600Mi"}}}),
            [make({"resources": {"requests": {"memory": "600Mi"}}})],
            "OutOfmemory",
        ),
        (make(), [make(), make()], "OutOfpods"),
        (make(nodeSelector={"zone": "b"}), [], "NodeAffinity"),
        (
            make({"ports": [{"containerPort": 1, "hostPort": 80}]}),
            [make({"ports": [{"containerPort": 2, "hostPort": 80}]})],
            "NodePorts",
        ),
        (make(securityContext={"sysctls": [{"name": "kernel.msgmax", "value": "1"}]}), [], "SysctlForbidden"),
    ],
)
def test_admission(subject: dict[str, Any], others: list[dict[str, Any]], reason: str | None) -> None:
    rejection = admit(subject, node(), [demands(other) for other in others])
    assert (rejection.reason if rejection else None) == reason


def test_admission_of_another_operating_system() -> None:
    for more, reason in (
        ({"os": {"name": "windows"}}, "PodOSNotSupported"),
        ({"nodeSelector": {"kubernetes.io/os": "windows"}}, "NodeAffinity"),
        ({"os": {"name": "linux"}}, None),
    ):
        rejection = admit(make(**more), node(), [])
        assert (rejection.reason if rejection else None) == reason
    for label, reason in (("windows", "PodOSSelectorNodeLabelDoesNotMatch"), ("linux", None)):
        subject = make()
        subject["metadata"]["labels"] = {"kubernetes.io/os": label}
        rejection = admit(subject, node(), [])
        assert (rejection.reason if rejection else None) == reason


@pytest.mark.parametrize(
    ("toleration", "admitted"),
    [
        (None, False),
        ({"operator": "Exists"}, True),
        ({"key": "down", "operator": "Exists", "effect": "NoExecute"}, True),
        ({"key": "down", "value": "yes"}, True),
        ({"key": "down", "operator": "Equal", "value": "no"}, False),
        ({"key": "up", "operator": "Exists"}, False),
        ({"key": "down", "operator": "Exists", "effect": "NoSchedule"}, False),
    ],
)
def test_a_node_that_executes_nothing_takes_who_tolerates_it(toleration: Any, admitted: bool) -> None:
    tainted = node() | {"spec": {"taints": [{"key": "down", "value": "yes", "effect": "NoExecute"}]}}
    rejection = admit(make(tolerations=[toleration] if toleration else []), tainted, [])
    assert (rejection is None) is admitted
    if rejection is not None:
        assert rejection.reason == "TaintToleration"


def test_admission_says_the_amounts() -> None:
    rejection = admit(make({"resources": {"requests": {"cpu": "2"}}}), node(), [])
    assert rejection is not None
    assert rejection.message == "Node didn't have enough resource: cpu, requested: 2000, used: 0, capacity: 1000"


@pytest.mark.parametrize(
    ("operator", "values", "fits"),
    [("In", ["a"], True), ("NotIn", ["a"], False), ("Exists", [], True), ("DoesNotExist", [], False)],
)
def test_node_affinity_operators(operator: str, values: list[str], fits: bool) -> None:
    term = {"matchExpressions": [{"key": "zone", "operator": operator, "values": values}]}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}
    assert (admit(make(affinity={"nodeAffinity": required}), node(), []) is None) is fits
    more = {"matchExpressions": [{"key": "cores", "operator": "Gt", "values": ["3"]}]}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [more]}}
    assert admit(make(affinity={"nodeAffinity": required}), node(), []) is None

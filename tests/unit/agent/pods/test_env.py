"""Goal: a container's environment is as in Kubernetes. Method: tables of cases."""

import base64
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from knarr.agent.pods.env import ConfigError, Sources, environment, expand, resource_value, service_variables

from tests.unit.agent.samples import make


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("$(A)", "1"),
        ("$$(A)", "$(A)"),
        ("$(B)", "$(B)"),
        ("a$(A)b$(S)", "a1bs"),
        ("$", "$"),
        ("$(A", "$(A"),
        ("$x", "$x"),
        ("$$$(A)", "$1"),
    ],
)
def test_expansion(text: str, expected: str) -> None:
    assert expand(text, {"A": "1"}, {"A": "2", "S": "s"}) == expected


@given(st.text())
def test_expansion_of_text_without_references_changes_nothing(text: str) -> None:
    plain = text.replace("$", "")
    assert expand(plain, {"A": "1"}) == plain


def test_environment_comes_from_all_its_sources_and_later_ones_win() -> None:
    container = {
        "envFrom": [{"configMapRef": {"name": "m"}, "prefix": "P_"}, {"secretRef": {"name": "gone", "optional": True}}],
        "env": [
            {"name": "LIT", "value": "$(P_k)-$(UNKNOWN)"},
            {"name": "SEC", "valueFrom": {"secretKeyRef": {"name": "s", "key": "pw"}}},
            {"name": "OPT", "valueFrom": {"secretKeyRef": {"name": "s", "key": "no", "optional": True}}},
            {"name": "LABEL", "valueFrom": {"fieldRef": {"fieldPath": "metadata.labels['a.b/c']"}}},
            {"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
            {"name": "CPU", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu"}}},
            {"name": "P_k", "value": "over"},
        ],
    }
    sources = Sources(
        config_maps={"m": {"data": {"k": "v"}}},
        secrets={"s": {"data": {"pw": base64.b64encode(b"x").decode()}}, "gone": None},
        allocatable={"cpu": "1500m"},
        pod_ips=("10.0.0.1",),
    )
    subject = make(container)
    assert environment(subject, subject["spec"]["containers"][0], sources) == {
        "LIT": "v-$(UNKNOWN)",
        "SEC": "x",
        "LABEL": 'x"y',
        "IP": "10.0.0.1",
        "CPU": "2",
        "P_k": "over",
    }


@pytest.mark.parametrize(
    ("own", "pod", "expected"),
    [("1", "2", "1"), (None, "2", "2"), (None, None, "4"), (None, "0", "4")],
)
def test_a_limit_that_is_not_set_is_the_pods_or_else_the_nodes(own: str | None, pod: str | None, expected: str) -> None:
    container = {"env": [{"name": "CPU", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu"}}}]}
    subject = make(container | ({"resources": {"limits": {"cpu": own}}} if own else {}))
    subject["spec"]["resources"] = {"limits": {"cpu": pod}} if pod else {}
    sources = Sources(allocatable={"cpu": "4"})
    assert environment(subject, subject["spec"]["containers"][0], sources) == {"CPU": expected}


@pytest.mark.parametrize(
    ("container", "message"),
    [
        ({"envFrom": [{"configMapRef": {"name": "no"}}]}, 'configmap "no" not found'),
        ({"envFrom": [{"secretRef": {"name": "no"}}]}, 'secret "no" not found'),
        (
            {"env": [{"name": "A", "valueFrom": {"configMapKeyRef": {"name": "m", "key": "no"}}}]},
            "couldn't find key no in ConfigMap ns/m",
        ),
        ({"env": [{"name": "A", "valueFrom": {"fieldRef": {"fieldPath": "spec.x"}}}]}, "unsupported fieldPath: spec.x"),
    ],
)
def test_environment_errors_are_kubelets(container: dict[str, Any], message: str) -> None:
    subject = make(container)
    sources = Sources(config_maps={"m": {"data": {}}})
    with pytest.raises(ConfigError, match=message.replace("(", r"\(")):
        environment(subject, subject["spec"]["containers"][0], sources)


def test_service_variables() -> None:
    service = {
        "metadata": {"name": "my-web", "namespace": "ns"},
        "spec": {"clusterIP": "10.96.0.7", "ports": [{"name": "http", "port": 80, "protocol": "TCP"}]},
    }
    headless = {"metadata": {"name": "h", "namespace": "ns"}, "spec": {"clusterIP": "None", "ports": [{"port": 1}]}}
    made = service_variables([service, headless])
    assert made == {
        "MY_WEB_SERVICE_HOST": "10.96.0.7",
        "MY_WEB_SERVICE_PORT": "80",
        "MY_WEB_SERVICE_PORT_HTTP": "80",
        "MY_WEB_PORT": "tcp://10.96.0.7:80",
        "MY_WEB_PORT_80_TCP": "tcp://10.96.0.7:80",
        "MY_WEB_PORT_80_TCP_PROTO": "tcp",
        "MY_WEB_PORT_80_TCP_PORT": "80",
        "MY_WEB_PORT_80_TCP_ADDR": "10.96.0.7",
    }
    off = make(enableServiceLinks=False)
    api = {**service, "metadata": {"name": "kubernetes", "namespace": "default"}}
    found = environment(off, off["spec"]["containers"][0], Sources(services=(service, api)))
    assert "KUBERNETES_SERVICE_HOST" in found and "MY_WEB_SERVICE_HOST" not in found


def test_resource_divisors_round_up() -> None:
    subject = make({"resources": {"limits": {"memory": "33Mi", "cpu": "250m"}}})
    for resource, divisor, expected in (
        ("limits.memory", "1Mi", "33"),
        ("limits.memory", "1Gi", "1"),
        ("limits.cpu", "1m", "250"),
        ("limits.cpu", "1", "1"),
        ("requests.cpu", "1", "0"),
    ):
        assert resource_value(subject, "c", {"resource": resource, "divisor": divisor}, Sources()) == expected

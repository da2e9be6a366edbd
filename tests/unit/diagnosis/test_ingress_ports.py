"""Goal: `why -A` names a pod whose hostPort takes requests from the built-in ingress, and no other pod. Method: objects
from memory."""

import pytest

from tests.unit.diagnosis.fake_api import FakeApi, container, node, pod, stored

ADDRESS = "192.0.2.1"
TLS = [{"hosts": ["web.test"]}]


def taken(port, *, served_at=ADDRESS, phase="Running", **spec):
    host = node("n")
    host["status"]["addresses"] = [{"type": "InternalIP", "address": ADDRESS}]
    rival = pod(containers=[container(ports=[{"containerPort": 8080, "protocol": "TCP"} | port])])
    rival["status"]["phase"] = phase
    status = {"loadBalancer": {"ingress": [{"ip": served_at}]}}
    ingresses = [stored("Ingress", name, {"ingressClassName": "traefik"} | spec, status) for name in "ab"]
    findings = FakeApi([host, rival, *ingresses]).why().findings
    return [each.message for each in findings if each.reason == "TakenByHostPort"]


@pytest.mark.parametrize(
    ("port", "spec"),
    [({"hostPort": 80}, {}), ({"hostPort": 80, "hostIP": ADDRESS}, {}), ({"hostPort": 443}, {"tls": TLS})],
)
def test_the_pod_is_named_once_for_all_ingresses(port, spec):
    (message,) = taken(port, **spec)
    assert f"port {port['hostPort']} of {ADDRESS}" in message and "team/p" in message


@pytest.mark.parametrize(
    ("port", "situation"),
    [
        ({"hostPort": 8080}, {}),
        ({"hostPort": 443}, {}),
        ({"hostPort": 80, "protocol": "UDP"}, {}),
        ({"hostPort": 80, "hostIP": "127.0.0.1"}, {}),
        ({"hostPort": 80}, {"served_at": "192.0.2.100"}),
        ({"hostPort": 80}, {"phase": "Succeeded"}),
        ({"hostPort": 80}, {"ingressClassName": "nginx"}),
    ],
)
def test_a_host_port_that_takes_no_request_is_no_fault(port, situation):
    assert taken(port, **situation) == []

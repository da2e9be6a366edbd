"""Goal: `why` names what keeps a release from serving. Method: objects from memory."""

import pytest
from knarr.conventions.release_gate import ANSWERING, Hold, HoldReason

from tests.unit.diagnosis.fake_api import FakeApi, ago, pod, service


@pytest.mark.parametrize(
    ("hold", "severity", "words"),
    [
        (Hold(HoldReason.NOT_LISTENING, 80), "progressing", "nothing listens on port 80"),
        (Hold(HoldReason.LOOPBACK_ONLY, 80, detail="127.0.0.1:80"), "error", "listens only on 127.0.0.1:80"),
        (Hold(HoldReason.BAD_STATUS, 80, "/", status=500), "error", "GET / on port 80 gets the status 500"),
    ],
)
def test_a_held_pod_says_what_it_waits_for(hold, severity, words):
    held = pod(state={"running": {"startedAt": ago(60)}})
    held["status"]["containerStatuses"][0]["ready"] = True
    held["status"]["conditions"] = [
        {"type": "Ready", "status": "False", "lastTransitionTime": ago(60)},
        {"type": "ContainersReady", "status": "True", "lastTransitionTime": ago(60)},
        {"type": ANSWERING, "status": "False", "reason": str(hold.reason), "message": hold.message},
    ]
    (finding,) = FakeApi([held]).why().findings
    assert (finding.reason, finding.severity) == ("PortNotAnswering", severity) and words in finding.message
    assert (finding.fields["reason"], finding.fields["port"]) == (hold.reason, "80")


def test_a_load_balancer_that_lacks_one_port_is_a_fault():
    web = service("web", targets=(80, 81))
    first, second = web["spec"]["ports"]
    second["port"] = 8081
    web["spec"]["type"] = "LoadBalancer"
    entry = {"ip": "192.0.2.1", "ports": [{"port": first["port"], "protocol": "TCP"}]}
    web["status"] = {"loadBalancer": {"ingress": [entry]}}
    messages = [each.message for each in FakeApi([web]).why().findings if each.reason == "NoLoadBalancer"]
    assert messages == ["Service web has no external address for port 8081"]

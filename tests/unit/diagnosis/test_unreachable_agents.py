"""Goal: a Ready node whose port is blocked is a finding, but one that is slow, dead or restarting is not. Method: a
fake API, in which a wait renews the Lease of a living node; and the server's request against sockets on loopback."""

import socket
import ssl
from types import SimpleNamespace

import pytest
from knarr.apiserver import usage
from knarr.apiserver.routes.pod_facts import get_pod_facts
from knarr.client.errors import ApiError
from knarr.errors import StatusError

from tests.unit.diagnosis.fake_api import ago, stored, verdicts
from tests.unit.diagnosis.test_failed_reads import Cluster, real_pod

BLOCKED = ApiError(503, "ServiceUnavailable", "cannot connect", {"unreachablePort": 10250})
SLOW = ApiError(503, "ServiceUnavailable", "timed out")


def why(error, is_alive=True, error_after_wait=BLOCKED, interval=10):
    spec = {"renewTime": ago(20), "leaseDurationSeconds": 4 * interval}
    lease = stored("Lease", "n", spec, metadata={"namespace": "kube-node-lease"})
    api = Cluster([real_pod(), lease], lambda _, path: path.endswith("pod-facts") and api.error, error)

    async def sleep(seconds):
        api.error = error_after_wait
        if is_alive and seconds > interval:
            lease["spec"]["renewTime"] = ago(0)

    api.wire = SimpleNamespace(sleep=sleep)
    return api.why()


@pytest.mark.parametrize("interval", [10, 60])
def test_a_living_node_that_cannot_be_reached_is_named_with_its_port(interval):
    diagnosis = why(BLOCKED, interval=interval)
    assert (verdicts(diagnosis), diagnosis.unchecked) == (["error AgentUnreachable"], ())
    assert "allow TCP port 10250" in diagnosis.findings[0].hint


@pytest.mark.parametrize(
    "state",
    [(SLOW,), (BLOCKED, False), (BLOCKED, True, None), (BLOCKED, True, SLOW)],
    ids=["slow", "just died", "restarted", "still starting"],
)
def test_any_other_node_that_fails_is_only_not_checked(state):
    diagnosis = why(*state)
    assert (verdicts(diagnosis), diagnosis.status) == ([], "unknown")


@pytest.mark.parametrize("listens", [False, True])
def test_the_server_tells_a_closed_port_from_an_agent_that_does_not_answer(monkeypatch, listens):
    monkeypatch.setattr(usage, "agent_tls", lambda _: ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    monkeypatch.setattr(usage.fetch_from_agent, "__defaults__", (0.2,))
    with socket.socket() as agent:
        agent.bind(("127.0.0.1", 0))
        if listens:
            agent.listen()
        port = agent.getsockname()[1]
        status = {
            "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
            "nodeInfo": {"containerRuntimeVersion": "containerd://2"},
        }
        local = SimpleNamespace(request=lambda *_, name: stored("Node", name, status=status))
        with pytest.raises(StatusError) as raised:
            get_pod_facts(SimpleNamespace(local=local, pki_dir=""), SimpleNamespace(query={"node": "n"}))
    assert raised.value.details == ({} if listens else {"unreachablePort": port})

"""Goal: `knarr up` and `knarr ingress enable` wait until the host serves, and say what it lacks. Method: the master of
conftest.py, whose clock advances only by sleeping."""

import pytest
from knarr.client.resources import SERVICE_ACCOUNTS
from knarr.cluster.refusal import Refusal
from knarr.cluster.supervision import failures
from knarr.status import address_status, ingress_status, master_status, readiness

from tests.support.memory_api import api_error, condition

SERVING = {"addresses": ["192.0.2.200"], "readyNodes": 1, "warnings": ["a\x1b"], "routeFaults": ["b"], "problem": ""}


@pytest.fixture
def start(host, monkeypatch):
    def run(announced=lambda: True):
        said = []
        host.save_state()
        readiness.await_ready(host.config, said.append, None, announced)
        return said

    host.api.put(SERVICE_ACCOUNTS, "default", "default")
    return run


def test_a_master_waits_for_each_role_in_turn(host, start):
    roles = list(host.state["roles"].items())
    host.state["roles"].clear()
    host.on_sleep = lambda: host.state["roles"].update(roles[: int(host.now // 20)])
    assert start() == [
        "waiting for the API server: server has not been started yet",
        "API server is ready on https://192.0.2.1:6443",
        f"kubeconfig is {host.config.admin_kubeconfig}",
        "waiting for the default ServiceAccount: controllers has not been started yet",
        "waiting for node m1 to be Ready: agent has not been started yet",
        "node m1 is Ready",
    ]
    assert host.api.requests.count("GET /readyz") < 10


def test_a_node_waits_only_for_its_node_and_its_supervisor(host, start):
    host.become_node()
    assert start(lambda: host.now > 20) == [
        "waiting for node m1 to be Ready: the supervisor is starting",
        "node m1 is Ready",
    ]


@pytest.mark.parametrize(("path", "what"), [("readyz", "API server"), ("accounts", "ServiceAccount"), ("m1", "Ready")])
def test_each_wait_ends_with_its_cause(host, start, path, what):
    host.api.failures[path] = api_error(500, "broken")
    with pytest.raises(Refusal, match=f"gave up .* {what}: .*broken"):
        start()


@pytest.mark.parametrize("entry", [{"ready": False}, {"pid": None}])
def test_a_role_must_run_and_serve(host, start, entry):
    host.state["roles"]["agent"] |= entry
    with pytest.raises(Refusal, match=r"gave up .* agent is starting"):
        start()


def test_only_a_missing_add_on_excuses_a_node_that_is_not_ready(host, start):
    host.set_conditions(condition("Ready", "False", message="network not ready"))
    with pytest.raises(Refusal, match="network not ready"):
        start()
    host.set_conditions(condition("Ready", "False", reason="NoPodNetwork", message="network not ready"))
    assert start()[-1] == "node m1 is NotReady until an add-on provides the pod network"
    host.set_conditions(condition("Ready", "False", reason="KubeletNotReady", message="no runtime"))
    with pytest.raises(Refusal, match="no runtime"):
        start()


def test_the_refusal_of_a_role_ends_the_wait_once_all_have_served(host, start):
    failures.save_refusal(host.config, "agent", Refusal("no cgroups"))
    assert start()[-1] == "node m1 is Ready"
    host.state["announced"] = True
    with pytest.raises(Refusal, match="no cgroups"):
        start()
    with pytest.raises(Refusal, match="the supervisor is starting"):
        start(lambda: False)


def test_a_node_that_starts_slowly_asks_the_masters_less_and_less_often(host, start):
    host.become_node()
    host.state["roles"]["agent"]["ready"] = False
    with pytest.raises(Refusal, match="gave up"):
        start()
    assert 4 <= host.api.requests.count("GET /readyz") < 10


def test_a_node_that_the_masters_reject_does_not_wait(host, start, monkeypatch):
    host.become_node()
    host.state["roles"]["agent"]["ready"] = False
    host.api.responses["/readyz"] = api_error(503)
    with pytest.raises(Refusal, match="gave up"):
        start()
    host.now = 0
    host.api.responses["/readyz"] = api_error(401)
    with pytest.raises(Refusal, match="rejects this host's certificate") as raised:
        start()
    assert "`knarr join` again" in raised.value.hint and host.now == 4
    monkeypatch.setattr(master_status, "clock_problem", lambda _: Refusal("wrong clock"))
    with pytest.raises(Refusal, match="wrong clock"):
        start()
    host.api.responses["/readyz"] = b"ok"
    with pytest.raises(Refusal, match="gave up"):
        start()
    monkeypatch.setattr(master_status, "clock_problem", lambda _: None)
    (host.config.paths.pki / "agent.key").unlink()
    with pytest.raises(Refusal, match=r"agent\.key"):
        start()


@pytest.mark.parametrize(
    ("ingress", "address", "message", "hint"),
    [
        ({}, {}, "disabled meanwhile", "run the command again"),
        (SERVING | {"problem": "no pod", "hint": "look"}, {}, "for ingress: no pod", "it stays enabled; look"),
        (SERVING, {"waiting": "no node"}, "for ingress: no node", "it stays enabled; check --node-selector"),
        (SERVING, {}, "no host holds 192.0.2.200", "it stays enabled; a node in its subnet"),
    ],
)
def test_the_wait_for_ingress_ends_with_its_cause(host, monkeypatch, ingress, address, message, hint):
    entry = {"address": "192.0.2.200", "for": "Service", "holder": ""} | address
    monkeypatch.setattr(ingress_status, "status", lambda _: ingress)
    monkeypatch.setattr(address_status, "status", lambda *_, **__: [entry])
    with pytest.raises(Refusal, match=message) as raised:
        ingress_status.wait_until_serving(host.config, 5, print)
    assert raised.value.hint.startswith(hint)


def test_ingress_does_not_wait_for_other_addresses(host, monkeypatch):
    monkeypatch.setattr(ingress_status, "status", lambda _: SERVING)
    monkeypatch.setattr(address_status, "status", lambda *_, **__: [{"address": "192.0.2.201", "waiting": "no node"}])
    assert ingress_status.lines(ingress_status.wait_until_serving(host.config, 5, print)) == [
        "ingress     ports 80 and 443 at 192.0.2.200 (Traefik is ready on 1 node)",
        "warning     a\x1b",
        "warning     b",
    ]
    assert "at a, b, c, d, ... (" in ingress_status.lines(SERVING | {"addresses": list("abcde")})[0]

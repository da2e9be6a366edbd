"""Goal: certificates are ordered only while Traefik answers challenges, and at once when it returns. Method: the
issuer's steps are called one by one, with a fake order and a clock that stands still."""

from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from acme import client, messages
from knarr.client.resources import CONFIG_MAPS, DAEMON_SETS, INGRESSES, SERVICES
from knarr.cluster.refusal import Refusal
from knarr.ingress import acme_client, issuer
from knarr.ingress.certificates import LISTENER_SETS
from knarr.ingress.objects import Scope, traefik_objects
from knarr.ingress.readiness import ROLLOUT_SECONDS_MAX, ChallengeGate, Orders, Traefik
from knarr.ingress.settings import GATEWAYS, IngressSettings, own_object

ASKING = {"namespace": "a", "uid": "1", "annotations": {"kubernetes.io/tls-acme": "true"}}


def installed(thumbprint: str, ready: int = 1) -> tuple[Any, Any]:
    """Traefik's objects for one node, and one of its pods."""
    made = traefik_objects(IngressSettings(), Scope(), thumbprint)
    found = {each["kind"]: each for each in made if each["metadata"]["name"] == "traefik"}
    counts = {"desiredNumberScheduled": 1, "numberReady": ready, "updatedNumberScheduled": 1}
    found["DaemonSet"]["metadata"]["generation"] = 1
    found["DaemonSet"]["status"] = counts | {"observedGeneration": 1}
    found["Service"]["status"] = {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}
    objects = {each: found[each.kind] for each in (CONFIG_MAPS, DAEMON_SETS, SERVICES)}
    return objects, found["DaemonSet"]["spec"]["template"]


def test_orders_wait_for_pods_that_answer_challenges() -> None:
    gate = ChallengeGate()

    def allowed(objects: Any, pods: list[Any], now: float) -> Orders:
        gate.update(objects, pods, now)
        return gate.allowed

    without_acme, plain_pod = installed("")
    objects, pod = installed("account")
    assert allowed(without_acme, [plain_pod], 0) == allowed(without_acme, [plain_pod], 1000) == Orders.NONE
    assert allowed(objects, [], 1000) == allowed(objects, [], 2000) == Orders.NONE
    assert allowed(objects, [plain_pod], 2000) == Orders.NONE and gate.deadline is None
    assert allowed(objects, [plain_pod, pod], 2000) == Orders.NONE
    assert allowed(objects, [pod], 2001) == Orders.ALL
    assert allowed(objects, [], 2002) == Orders.NONE

    stuck, _ = installed("account", ready=0)
    assert allowed(stuck, [pod], 3000) == Orders.NONE
    assert allowed(stuck, [pod], 3000 + ROLLOUT_SECONDS_MAX) == Orders.ALL
    assert allowed(installed("another", ready=0)[0], [pod], 4000) == Orders.RENEWALS


class Bench:
    """An issuer with one namespace."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.order = AsyncMock(side_effect=Refusal("no answer"))
        monkeypatch.setattr(issuer, "run_order", self.order)
        monkeypatch.setattr(issuer, "time", SimpleNamespace(monotonic=lambda: 1.0, time=lambda: 1.0))
        api = AsyncMock()
        api.get.return_value = own_object("Secret", "web", "a")
        self.traefik = Traefik(api)
        self.issuer = issuer.Issuer(api, IngressSettings(), self.traefik)
        self.issuer._tasks = Mock()

    def add_ingress(self, **spec: Any) -> None:
        route = {"metadata": ASKING, "spec": {"ingressClassName": "traefik", **spec}}
        self.issuer._on_route(INGRESSES, ("a", "shop"), route)

    async def orders_with(self, allowed: Orders) -> int:
        """Run one round, and return the count of all orders so far."""
        self.traefik.gate.allowed = allowed
        self.issuer._on_traefik()
        space = self.issuer._namespaces["a"]
        owners = self.issuer._update_wanted(space)
        for name, certificate in space.certificates.items():
            if certificate.check_at <= 1:
                await self.issuer._check(space, name, certificate, owners[name])
        return self.order.await_count


@pytest.fixture
def bench(monkeypatch: pytest.MonkeyPatch) -> Bench:
    return Bench(monkeypatch)


async def test_the_return_of_traefik_ends_a_back_off_but_not_each_time(bench: Bench) -> None:
    bench.add_ingress(tls=[{"hosts": ["a.test"], "secretName": "web"}])
    states = (Orders.NONE, Orders.RENEWALS, Orders.ALL, Orders.ALL, Orders.NONE, Orders.ALL, Orders.NONE, Orders.ALL)
    assert [await bench.orders_with(each) for each in states] == [0, 0, 1, 1, 1, 2, 2, 2]
    assert [fault.text for _, fault in bench.issuer.faults()] == ["Secret web: no answer"]


async def test_a_request_without_a_secret_is_named_by_its_route(bench: Bench) -> None:
    bench.add_ingress()
    assert await bench.orders_with(Orders.NONE) == 0
    (line,) = bench.issuer._failure_lines(bench.issuer._namespaces["a"])
    assert line.startswith("for Ingress a/shop: each TLS entry")


async def test_a_listener_set_has_the_class_of_its_gateway(bench: Bench) -> None:
    listener = {"hostname": "a.test", "tls": {"certificateRefs": [{"name": "web"}]}}
    spec = {"parentRef": {"name": "shared", "namespace": "b"}, "listeners": [listener]}
    bench.issuer._on_route(LISTENER_SETS, ("a", "shop"), {"metadata": ASKING, "spec": spec})
    for chosen, count in (("other", 0), ("traefik", 1)):
        bench.issuer._on_route(GATEWAYS, ("b", "shared"), {"metadata": {}, "spec": {"gatewayClassName": chosen}})
        assert await bench.orders_with(Orders.ALL) == count


def test_only_a_rejected_nonce_is_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    bad_nonce, network = messages.Error.with_code("badNonce"), acme_client._Network()
    monkeypatch.setattr(client.ClientNetwork, "post", Mock(side_effect=[bad_nonce] * 5 + ["done"]))
    assert network.post("url", None) == "done"
    for error, count in ((bad_nonce, acme_client.NONCE_ATTEMPTS_MAX), (messages.Error.with_code("rateLimited"), 1)):
        monkeypatch.setattr(client.ClientNetwork, "post", post := Mock(side_effect=error))
        with pytest.raises(messages.Error):
            network.post("url", None)
        assert post.call_count == count


def test_a_year_of_failures_does_not_get_a_name_paused() -> None:
    certificate, delays = issuer._Certificate({"shop.example"}), []
    while sum(delays) < 365 * 24 * issuer.HOUR:
        delays.append(certificate.delay_after_failure())
    assert len(delays) < 1152 and max(delays[:100]) <= issuer.HOUR

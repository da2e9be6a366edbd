"""Goal: the leading master reports the faults of routes while they last, and keeps ACME certificates current within
its limits. Method: its whole loop runs in virtual time, against an API in memory and a fake order."""

import asyncio
import time
from contextlib import asynccontextmanager
from itertools import pairwise
from types import SimpleNamespace

import pytest
from knarr.client.resources import CONFIG_MAPS, EVENTS, INGRESS_CLASSES, INGRESSES, PODS, SECRETS, SERVICES
from knarr.cluster.refusal import Refusal
from knarr.diagnosis.route_faults import Fault
from knarr.ingress import certificates, fault_events, health, issuer, monitor
from knarr.ingress.settings import FAILURES, GATEWAYS, NAME, NAMESPACE, own_object

from tests.support.jumping_clock import elapsed, on_jumping_clock
from tests.support.memory_api import api_error, condition
from tests.unit.ingress.samples import GATEWAY_RESOURCES, ingress, install, key_pair, put

HOUR = 3600
ASKING = {"annotations": {"kubernetes.io/tls-acme": "true"}}


@pytest.fixture
def acme(monkeypatch):
    async def run_order(_settings, account, hosts):
        assert account == "account"
        server.orders.append((round(elapsed()), *hosts))
        await asyncio.sleep(server.seconds)
        if server.error:
            raise Refusal(server.error)
        return key_pair(hosts, int(time.time()), server.lifetime)

    server = SimpleNamespace(orders=[], error="", events=[], seconds=0, lifetime=90 * HOUR)
    recorder = SimpleNamespace(record=server.events.append, run=lambda: asyncio.Event().wait())
    monkeypatch.setattr(issuer, "run_order", run_order)
    monkeypatch.setattr(issuer, "Recorder", lambda *_: recorder)
    return server


@asynccontextmanager
async def leading(api, **options):
    settings = install(api, **options)
    put(api, own_object("Secret", "acme-account", stringData={"key": "account"}))
    api.put(SERVICES, "web", "shop", spec={"ports": [{"port": 80}]})
    task = asyncio.create_task(monitor.run(api, settings))
    yield
    assert not task.done()
    task.cancel()
    await asyncio.wait([task])
    assert not api.watches


async def reasons(api):
    await asyncio.sleep(10)
    return sorted((each["involvedObject"]["name"], each["reason"]) for each in api.all(EVENTS))


def published(api, name):
    return api.find(CONFIG_MAPS, name, NAMESPACE)["data"]["failures"].splitlines()


def ask(api, name, secret="", hosts=None, **rest):
    tls = [{"secretName": secret or name, "hosts": hosts or [f"{name}.example.com"]}]
    ingress(api, name, tls=tls, metadata=ASKING, **rest)


def set_ready(api, status):
    api.put(PODS, "traefik-1", NAMESPACE, status={"conditions": [condition("Ready", status)]})


@on_jumping_clock
async def test_an_event_lasts_as_long_as_its_fault(api):
    async with leading(api):
        ingress(api, "good")
        ingress(api, "bad", service="later")
        assert await reasons(api) == [("bad", "MissingService")]
        assert [line.partition(": ")[2] for line in published(api, health.ROUTE_FAULTS)] == [
            "Service later does not exist"
        ]
        api.requests.clear()
        api.remove(EVENTS, api.all(EVENTS)[0]["metadata"]["name"], "shop")
        api.put(SERVICES, "web", "shop", spec={"type": "NodePort"})
        assert await reasons(api) == [("bad", "MissingService")] and len(api.writes) == 1
        api.put(SERVICES, "later", "shop", spec={"ports": [{"port": 80}]})
        assert await reasons(api) == [] and published(api, health.ROUTE_FAULTS) == []
        api.remove(INGRESSES, "bad", "shop")
        api.put(PODS, "traefik-1", NAMESPACE, metadata={"deletionTimestamp": "2026-01-01T00:00:00Z"})
        assert "good" in dict(await reasons(api)) and "bad" not in dict(await reasons(api))
        assert published(api, health.ROUTE_FAULTS) == []
    await fault_events.delete_all(api)
    assert not api.all(EVENTS)


@pytest.mark.parametrize(("cost", "checks"), [(0, 7), (0.2, 2)])
@on_jumping_clock
async def test_checks_pause_by_their_cost_and_run_only_after_a_change(api, monkeypatch, cost, checks):
    checked = []
    monkeypatch.setattr(monitor, "_timed_check", lambda facts: (checked.append(facts) or [], cost))
    async with leading(api):
        await asyncio.sleep(10)
        checked.clear()
        api.put(SERVICES, "web", "shop", metadata={"labels": {"read": "by-no-check"}})
        await asyncio.sleep(10)
        assert not checked
        for number in range(30):
            ingress(api, f"web{number}")
            await asyncio.sleep(0.11)
        assert len(checked) == checks


@on_jumping_clock
async def test_a_kind_of_routes_is_watched_once_it_is_served(api):
    routes = GATEWAY_RESOURCES["TLSRoute"]
    api.put(routes, "lost", "shop", spec={"parentRefs": [{"name": "none"}]})
    api.put(GATEWAYS, "main", "shop", spec={"gatewayClassName": "unknown"})
    async with leading(api, gateway_api=True):
        api.served.remove(routes)
        assert await reasons(api) == [("main", "UnknownClass")] and f"GET {routes.path()}" not in api.requests
        api.served.append(routes)
        await asyncio.sleep(30)
        assert await reasons(api) == [("lost", "MissingGateway"), ("main", "UnknownClass")]


@on_jumping_clock
async def test_a_namespace_that_refuses_events_or_has_many_delays_no_other(api, monkeypatch):
    def faults(namespace, count):
        route = {"namespace": namespace, "name": "web", "uid": "1"}
        return [(route, Fault("Reason", str(number))) for number in range(count)]

    def counts():
        return [sum(each["metadata"]["namespace"] == name for each in api.all(EVENTS)) for name in "abc"]

    monkeypatch.setattr(fault_events, "WRITES_PER_ROUND", 6)
    events = fault_events.FaultEvents(api)
    tasks = asyncio.gather(events.informer.run(), events.run())
    api.failures["PUT .*/a/"] = api_error(403)
    await asyncio.sleep(1)
    events.replace([*faults("a", 2), *faults("b", 9), *faults("c", 1)])
    await asyncio.sleep(0.1)
    assert counts() == [0, 3, 1] and len(api.writes) == 5
    await asyncio.sleep(50)
    assert counts() == [0, 9, 1] and len(api.writes) == 11
    api.failures.clear()
    await asyncio.sleep(20)
    assert counts() == [2, 9, 1]
    tasks.cancel()
    await asyncio.wait([tasks])


@on_jumping_clock
async def test_a_certificate_is_issued_replaced_and_renewed(api, acme):
    acme.lifetime = 2700
    async with leading(api, acme_email="a@b"):
        ask(api, "web")
        ask(api, "foreign", class_name="nginx")
        assert await reasons(api) == [("foreign", "UnknownClass")] and published(api, FAILURES) == []
        assert api.find(SECRETS, "web", "shop")["type"] == "kubernetes.io/tls"
        assert [each.reason for each in acme.events] == ["CertificateIssued"]
        ask(api, "www", secret="web")
        await asyncio.sleep(10)
        api.remove(SECRETS, "web", "shop")
        await asyncio.sleep(1900)
        both = ("web.example.com", "www.example.com")
        assert [order[1:] for order in acme.orders] == [both[:1], both, both, both] and len(acme.events) == 4
        assert 1800 <= acme.orders[3][0] - acme.orders[2][0] < 1805
        for name in ("web", "www"):
            api.remove(INGRESSES, name, "shop")
        await asyncio.sleep(2 * HOUR)
        assert len(acme.orders) == 4
        assert not [task for task in asyncio.all_tasks() if "certificates of" in task.get_name()]
        ask(api, "again")
        await asyncio.sleep(10)
        assert len(acme.orders) == 5


@on_jumping_clock
async def test_failed_orders_back_off_and_are_reported(api, acme):
    acme.error = "no answer"
    async with leading(api, acme_email="a@b"):
        ask(api, "web")
        assert await reasons(api) == [("web", "CertificateFailed")]
        assert published(api, FAILURES) == ["shop/web: no answer (for Ingress shop/web)"]
        put(api, own_object("Secret", "web", "shop"))  # A check before the time must not order.
        await asyncio.sleep(400)
        acme.error = ""
        await asyncio.sleep(500)
        assert await reasons(api) == [] and published(api, FAILURES) == []
        acme.error = "again"
        api.remove(SECRETS, "web", "shop")
        await asyncio.sleep(200)
        pauses = [later[0] - earlier[0] for earlier, later in pairwise(acme.orders)]
        assert pauses[:3] + pauses[4:] == [122, 242, 482, 122]
        assert api.writes.count(f"PATCH {CONFIG_MAPS.path(NAMESPACE, FAILURES)}") == 4


@on_jumping_clock
async def test_the_loss_of_traefik_is_no_failure_of_an_order(api, acme):
    acme.error = "no answer"
    acme.seconds = 20
    async with leading(api, acme_email="a@b"):
        for number in range(5):
            ask(api, f"web{number}", namespace=f"team{number}")
        await asyncio.sleep(10)
        set_ready(api, "False")
        await asyncio.sleep(300)
        assert len(acme.orders) == issuer.ORDERS_AT_ONCE and published(api, FAILURES) == []
        acme.error = ""
        set_ready(api, "True")
        await asyncio.sleep(60)
        assert len(acme.events) == 5


@on_jumping_clock
async def test_no_order_is_wasted(api, acme):
    def refuse(_method, item, query):
        if item.get("kind") == "Secret" and ("dryRun" in query) == (item["metadata"]["name"] == "quota"):
            raise api_error(403, "not now")

    async with leading(api, acme_email="a@b"):
        api.before_write = refuse
        api.put(SECRETS, "mine", "shop", stringData=key_pair(["mine.example.com"]))
        for name in ("mine", "quota", "unsaved"):
            ask(api, name)
        ask(api, "wide", hosts=["*.example.com"])
        ask(api, "zoo", hosts=[f"h{number}.example.com" for number in range(101)])
        await asyncio.sleep(100)
        assert [line.split(": ")[1][:22] for line in published(api, FAILURES)] == [
            "knarr has not created ",
            "not now (for Ingress s",
            "not now (for Ingress s",
            "*.example.com needs a ",
            "a certificate can have",
        ]
        api.before_write = lambda *_: None
        await asyncio.sleep(40)
        assert [order[1] for order in acme.orders] == ["unsaved.example.com", "quota.example.com"]
        assert len(acme.events) == 2


@on_jumping_clock
async def test_the_limits_of_a_namespace(api, acme, monkeypatch):
    monkeypatch.setattr(issuer, "ORDERS_PER_HOUR", 2)
    monkeypatch.setattr(issuer, "LOCAL_RETRY_SECONDS", 600)
    monkeypatch.setattr(certificates, "SECRETS_MAX", 3)
    async with leading(api, acme_email="a@b"):
        for name in "abcd":
            ask(api, name)
        ask(api, "e", secret="a")
        await asyncio.sleep(60)
        assert "shop/c: waiting, because" in published(api, FAILURES)[0]
        assert "shop/d: a namespace can have at most 3" in published(api, FAILURES)[1]
        await asyncio.sleep(HOUR + 600)
        assert ["".join(host[0] for host in order[1:]) for order in acme.orders] == ["ae", "b", "c"]


@on_jumping_clock
async def test_only_what_traefik_serves_gets_a_certificate(api, acme):
    def listeners(host):
        references = [{"name": host}, {"name": "x", "namespace": "other"}, {"name": "y", "kind": "ConfigMap"}]
        return [{"name": host, "hostname": f"{host}.example.com", "tls": {"certificateRefs": references}}]

    async def ordered():
        await asyncio.sleep(10)
        return [order[1].partition(".")[0] for order in acme.orders]

    async with leading(api, acme_email="a@b", gateway_api=True):
        api.put(INGRESS_CLASSES, NAME, metadata={"annotations": None})
        ask(api, "classless", class_name=None)
        spec = {"parentRef": {"name": "main", "namespace": "edge"}, "listeners": listeners("set")}
        api.put(certificates.LISTENER_SETS, "set", "shop", metadata=ASKING, spec=spec)
        api.put(GATEWAYS, "main", "edge", metadata=ASKING, spec={"gatewayClassName": "envoy"})
        assert await ordered() == []
        api.put(GATEWAYS, "main", "edge", spec={"gatewayClassName": NAME, "listeners": listeners("gateway")})
        assert sorted(await ordered()) == ["gateway", "set"]
        api.put(INGRESS_CLASSES, NAME, metadata={"annotations": {health.DEFAULT_CLASS: "true"}})
        assert (await ordered())[2:] == ["classless"]


@pytest.mark.parametrize(
    ("data", "server", "due"),
    [({}, "ca", 1200), ({}, "other", 0), ({"tls.key": ""}, "ca", 0), ({"tls.crt": "damaged"}, "ca", 0)],
)
def test_a_certificate_of_another_server_or_without_its_key_is_due(api, data, server, due):
    metadata = {"annotations": {certificates.SERVER_ANNOTATION: "ca"}}
    secret = api.put(SECRETS, "web", "a", metadata=metadata, stringData=key_pair(["a.b"], 1000, 300) | data)
    assert certificates.renewal_time(secret, ["a.b"], server) == due

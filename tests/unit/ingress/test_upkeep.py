"""Goal: an enabled ingress reports why it does not serve, and gets deleted objects back. Method: an installed Traefik
in an API in memory, damaged in one way each; the loop runs in virtual time."""

import asyncio

import pytest
from knarr.client.resources import (
    CONFIG_MAPS,
    DAEMON_SETS,
    INGRESS_CLASSES,
    NAMESPACES,
    NODES,
    PODS,
    SECRETS,
    SERVICE_ACCOUNTS,
    SERVICES,
)
from knarr.cluster.refusal import Refusal
from knarr.ingress import health, repair
from knarr.ingress.settings import COPIES, FAILURES, GATEWAY_CLASSES, NAME, NAMESPACE, IngressSettings
from knarr.kits.tasks import Latch
from knarr.network.virtual.pool import CONDITION, PREFERRED_ANNOTATION

from tests.support.jumping_clock import on_jumping_clock
from tests.support.memory_api import condition
from tests.unit.ingress.samples import GATEWAY_RESOURCES, install, put

DELETED = {"deletionTimestamp": "2026-01-01T00:00:00Z"}


@pytest.mark.parametrize(
    ("resource", "change", "problem"),
    [
        (DAEMON_SETS, {}, ""),
        (DAEMON_SETS, None, "the DaemonSet traefik is missing"),
        (SERVICES, None, "the Service traefik is missing"),
        (GATEWAY_CLASSES, None, "the GatewayClass traefik is missing"),
        (NAMESPACES, {"metadata": DELETED}, "the namespace knarr-ingress is being deleted, so no Ingress is served"),
        (DAEMON_SETS, {"status": {"observedGeneration": 0}}, "Traefik's pods have not been created yet"),
        (DAEMON_SETS, {"status": {"numberReady": 1}}, "Traefik is ready on 1 of 2 nodes"),
        (DAEMON_SETS, {"status": {"updatedNumberScheduled": 0}}, "Traefik is up to date on 0 of 2 nodes"),
        (SERVICES, {"status": None}, "Traefik's Service has no address"),
    ],
)
@on_jumping_clock
async def test_the_first_problem_is_named(api, resource, change, problem):
    settings = install(api, gateway_api=True)
    api.put(NODES, "down")
    name = NAMESPACE if resource == NAMESPACES else NAME
    api.remove(resource, name, NAMESPACE) if change is None else api.put(resource, name, NAMESPACE, **change)
    state = await health.inspect(api, settings)
    assert state["problem"] == problem and bool(state["hint"]) == bool(problem) and not state["warnings"]


@on_jumping_clock
async def test_the_state_of_traefiks_pods(api):
    settings = install(api)
    waiting = {"containerStatuses": [{"state": {"waiting": {"reason": "ErrImagePull"}}}]}
    waiting["conditions"] = [condition("Initialized"), condition("Ready", "False")]
    labels = {"labels": {"app.kubernetes.io/name": NAME}}
    api.put(PODS, "traefik-2", NAMESPACE, metadata=labels, spec={"nodeName": "n2"}, status=waiting)
    assert (await health.inspect(api, settings))["readyNodes"] == 2
    api.put(DAEMON_SETS, NAME, NAMESPACE, status={"desiredNumberScheduled": 0, "numberMisscheduled": 2})
    api.put(NODES, "n1", status={"conditions": [condition("Other", "False"), condition("Ready")]})
    state = await health.inspect(api, settings)
    assert state["readyNodes"] == 1 and state["problem"].endswith("--node-selector (ErrImagePull on n2)")


@on_jumping_clock
async def test_what_the_options_need(api):
    async def inspect(**options):
        return await health.inspect(api, IngressSettings(**{"is_previous_minor": False} | options))

    install(api, gateway_api=True)
    assert (await inspect(address="192.0.2.200"))["problem"] == "Traefik's Service has no address 192.0.2.200"
    await health.publish(api, FAILURES, ["shop/tls: refused", "for Ingress a/b: no Secret"])
    await health.publish(api, health.ROUTE_FAULTS, ["fault"])
    state = await inspect(acme_email="a@b")
    assert state["problem"] == "the Secret acme-account is missing" and state["failedSecrets"] == ["shop/tls"]
    assert state["warnings"][0] == "certificate shop/tls: refused" and state["routeFaults"] == ["fault"]
    api.put(SERVICES, NAME, NAMESPACE, status={"loadBalancer": {"ingress": [{"hostname": "a"}] * 17}})
    assert "more than 16 addresses" in (await inspect())["warnings"][0]
    api.served.remove(GATEWAY_RESOURCES["TCPRoute"])
    assert (await inspect())["problem"] == "the CRD of TCPRoute is missing"
    state = await inspect(gateway_api=False)
    assert state["addresses"] == ["a"] * 17 and not state["problem"] and not state["warnings"]


@on_jumping_clock
async def test_settings_that_are_damaged_or_gone(api):
    assert await health.inspect_leftovers(api) == {}
    install(api)
    assert await health.inspect_leftovers(api) == {}
    api.put(CONFIG_MAPS, "settings", NAMESPACE, data={"settings": "[1]"})
    with pytest.raises(Refusal, match="is damaged"):
        await health.load_settings(api)
    api.remove(CONFIG_MAPS, "settings", NAMESPACE)
    assert "are gone" in (await health.inspect_leftovers(api))["problem"]
    api.put(INGRESS_CLASSES, NAME, metadata={"labels": None})
    assert await health.inspect_leftovers(api) == {}


@on_jumping_clock
async def test_a_deleted_namespace_comes_back_with_its_address(api):
    install(api, gateway_api=True)
    api.remove(PODS, "traefik-1", NAMESPACE)
    allocated = {"clusterIP": "10.96.0.9", "ports": [{"port": 80, "nodePort": 30080}]}
    api.put(SERVICES, NAME, NAMESPACE, spec=allocated, status={"conditions": [condition(CONDITION)]})
    api.put(NAMESPACES, NAMESPACE, spec={"finalizers": ["kubernetes"]})
    api.put(DAEMON_SETS, NAME, NAMESPACE, metadata={"annotations": {"deprecated.daemonset.template.generation": "3"}})
    await repair.reconcile(api)
    before = set(api.objects)
    api.requests.clear()
    await repair.reconcile(api)
    assert not api.writes
    api.put(SERVICES, NAME, NAMESPACE, status=None)
    api.put(NAMESPACES, NAMESPACE, metadata=DELETED)
    api.remove(SERVICE_ACCOUNTS, NAME, NAMESPACE)
    api.remove(INGRESS_CLASSES, NAME)
    await repair.reconcile(api)
    assert api.writes == [f"PATCH {INGRESS_CLASSES.path('', NAME)}"]
    api.objects = {key: item for key, item in api.objects.items() if key[1] != NAMESPACE and key[0] != "namespaces"}
    await repair.reconcile(api)
    assert set(api.objects) == before and "spec" not in api.find(NAMESPACES, NAMESPACE)
    service = api.find(SERVICES, NAME, NAMESPACE)
    assert service["metadata"]["annotations"][PREFERRED_ANNOTATION] == "192.0.2.1"
    assert service["spec"]["ports"] == [{"port": 80}] and "clusterIP" not in service["spec"]
    daemon_set = api.find(DAEMON_SETS, NAME, NAMESPACE)
    assert "annotations" not in daemon_set["metadata"] and "status" not in daemon_set
    assert "knarr.dev/account" not in str(daemon_set)


@on_jumping_clock
async def test_what_others_have_taken_over_or_is_switched_off_is_left_alone(api):
    install(api, gateway_api=True)
    await repair.reconcile(api)
    api.put(INGRESS_CLASSES, NAME, metadata={"labels": None}, spec={"controller": "other"})
    put(api, IngressSettings(enabled=True, gateway_api=False).to_config_map())
    api.remove(GATEWAY_CLASSES, NAME)
    api.requests.clear()
    await repair.reconcile(api)
    assert api.writes == [f"PUT {SECRETS.path('kube-system', COPIES)}"]
    api.remove(INGRESS_CLASSES, NAME)
    await repair.reconcile(api)
    assert api.find(INGRESS_CLASSES, NAME)["spec"]["controller"] == "traefik.io/ingress-controller"


@on_jumping_clock
async def test_the_loop_repairs_until_the_settings_change(api):
    install(api)
    changed = Latch()
    loop = asyncio.create_task(repair.run(api, changed))
    await asyncio.sleep(10)
    assert api.requests.count(f"GET {DAEMON_SETS.path(NAMESPACE, NAME)}") == 1
    assert GATEWAY_CLASSES.path() not in [each[4:] for each in api.requests]
    api.remove(SERVICE_ACCOUNTS, NAME, NAMESPACE)
    await asyncio.sleep(1)
    assert not api.find(SERVICE_ACCOUNTS, NAME, NAMESPACE)
    await asyncio.sleep(10)
    annotations = api.find(DAEMON_SETS, NAME, NAMESPACE)["spec"]["template"]["metadata"]["annotations"]
    assert annotations["knarr.dev/account"] == api.find(SERVICE_ACCOUNTS, NAME, NAMESPACE)["metadata"]["uid"]
    put(api, IngressSettings().to_config_map())
    api.remove(DAEMON_SETS, NAME, NAMESPACE)
    await loop
    assert not api.watches
    loop = asyncio.create_task(repair.run(api, changed))
    await asyncio.sleep(10)
    assert not api.find(DAEMON_SETS, NAME, NAMESPACE) and not api.all(SECRETS) and not api.watches
    loop.cancel()

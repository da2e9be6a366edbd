"""Goal: a node gets only the policies of its pods' namespaces, and never lacks one of them. Method: the enforcer's loop
runs against a fake API and kernel, in virtual time. The API obeys the parameter `namespaces`, or ignores it."""

import asyncio

import pytest
from knarr.client.errors import Expired
from knarr.client.resources import NETWORK_POLICIES, PODS
from knarr.network.policy import policy_watch
from knarr.network.policy.enforcer import NetworkError
from knarr.network.reconcile import CHECK_SECONDS

from tests.support import memory_api
from tests.support.jumping_clock import on_jumping_clock, settle, settled
from tests.unit.network.fakes.api import pod, policy
from tests.unit.network.test_enforcer import DB, GUARD, TABLE, isolated, new_enforcer, start_db

ALL = "/apis/networking.k8s.io/v1/networkpolicies"


@pytest.fixture(params=["obeys", "ignores"])
def server(request, monkeypatch):
    is_selected = memory_api._is_selected

    def is_selected_and_named(item, namespace, query):
        is_named = "namespaces" not in query or item["metadata"]["namespace"] in query["namespaces"].split(",")
        return is_named and is_selected(item, namespace, query)

    if request.param == "obeys":
        monkeypatch.setattr(memory_api, "_is_selected", is_selected_and_named)


def watched(api):
    return [each.query.get("namespaces") for each in api.watches if each.resource == NETWORK_POLICIES]


def take_lists(api):
    """The namespace of each list of policies since the last call; "" for all."""
    paths = [each.split()[1] for each in api.requests if each.endswith("/networkpolicies")]
    api.requests.clear()
    return ["" if each == ALL else each.split("/")[-2] for each in paths]


def held(enforcer):
    return {"/".join(key) for key in enforcer.policies.sink.versions}


@on_jumping_clock
async def test_without_any_policy_a_pod_costs_one_list_and_the_watch_stays(host, api):
    enforcer = new_enforcer(host, api)
    async with settled(enforcer.run()):
        (watch,) = api.watches
        start_db(host, api)
        await enforcer.secure_pod("uid-db", new=True)
        await asyncio.sleep(2 * CHECK_SECONDS)
        assert take_lists(api) == ["", "default"] and watched(api) == [None]
        assert api.watches == [watch] and host.nft.tables.keys() == {GUARD}


@on_jumping_clock
async def test_the_watch_follows_the_namespaces_of_the_pods(host, api, server, monkeypatch):
    monkeypatch.setattr(policy_watch, "UNUSED_SECONDS_MAX", 2 * CHECK_SECONDS)
    start_db(host, api)
    enforcer = new_enforcer(host, api)
    async with settled(enforcer.run()):
        take_lists(api)
        api.add(policy("db", DB), policy("shop/cart", {}), policy("far/away", {}))
        await settle()
        assert (watched(api), held(enforcer), take_lists(api)) == (["default"], {"default/db"}, [])
        host.start_pod(pod("shop/cart", "10.244.0.8")[1])
        await enforcer.secure_pod("uid-cart", new=True)
        assert isolated(host) == {"10.244.0.7", "10.244.0.8"}
        api.add(policy("shop/more", {}))
        await settle()
        assert (watched(api), take_lists(api)) == (["default,shop"], ["shop", "shop"])
        assert held(enforcer) == {"default/db", "shop/cart", "shop/more"}
        host.pods.pop()
        await asyncio.sleep(CHECK_SECONDS)
        assert watched(api) == ["default,shop"]
        await asyncio.sleep(3 * CHECK_SECONDS)
        assert (watched(api), held(enforcer), take_lists(api)) == (["default"], {"default/db"}, [])
        api.add(pod("far/pending", ""))
        monkeypatch.setattr(policy_watch, "NAMESPACES_MAX", 1)
        await settle()
        api.add(policy("shop/last", {}))
        await settle()
        assert (watched(api), held(enforcer)) == ([None], {"default/db", "far/away"})


@on_jumping_clock
async def test_a_further_namespace_loses_no_event_and_repeats_none(host, api, server):
    start_db(host, api)
    api.add(policy("db", DB))
    enforcer = new_enforcer(host, api)
    async with settled(enforcer.run()):
        changes = []
        enforcer.policies.handlers.append(lambda key, item: changes.append(("/".join(key), item is not None)))
        api.stalled.add("networkpolicies")
        api.add(policy("missed", DB), policy("shop/deleted", {}), policy("shop/again", {}))
        for name in ("deleted", "again"):
            api.remove(NETWORK_POLICIES, name, "shop")
        api.add(policy("shop/again", {}), pod("shop/cart", "10.244.0.8"))
        await settle()
        api.stalled.clear()
        await asyncio.sleep(1)
        assert changes == [("shop/again", True), ("default/missed", True)]


@on_jumping_clock
async def test_a_node_has_the_tables_of_policies_while_the_cluster_has_one_anywhere(host, api, monkeypatch):
    monkeypatch.setattr(policy_watch, "RECHECK_SECONDS", CHECK_SECONDS)
    api.add(policy("far/away", {}))
    enforcer = new_enforcer(host, api)
    async with settled(enforcer.run()):
        assert enforcer.has_policies and not watched(api)
        start_db(host, api)
        await enforcer.secure_pod("uid-db", new=True)
        assert list(host.nft.elements(GUARD, "ports")) == ['"veth-db"'] and not held(enforcer)
        api.fail("networkpolicies", 503)
        await asyncio.sleep(2 * CHECK_SECONDS)
        api.failing.clear()
        await asyncio.sleep(2 * CHECK_SECONDS)
        assert host.nft.tables.keys() == {TABLE, GUARD}
        api.remove(NETWORK_POLICIES, "away", "far")
        await asyncio.sleep(3 * CHECK_SECONDS)
        assert host.nft.tables.keys() == {GUARD} and watched(api) == [None]


@on_jumping_clock
async def test_after_a_restart_the_old_rules_stay_until_every_namespace_is_listed(host, api):
    """The agent has not found the sandboxes yet."""
    api.add(policy("db", DB), pod("db", "10.244.0.7", **DB), policy("shop/cart", {}), pod("shop/cart", "10.244.0.8"))
    api.failures["/shop/networkpolicies"] = memory_api.api_error(503, "no leader")
    host.nft.execute(f"table {TABLE}")
    async with settled(new_enforcer(host, api).run()):
        await asyncio.sleep(2 * CHECK_SECONDS)
        assert host.nft.scripts == [f"table {TABLE}"]
        api.failures.clear()
        await asyncio.sleep(30)
        assert isolated(host) == {"10.244.0.7", "10.244.0.8"}


@on_jumping_clock
async def test_without_masters_the_rules_stay_and_only_a_pod_of_a_further_namespace_waits(host, api, server):
    start_db(host, api)
    api.add(policy("db", DB), policy("shop/cart", {}), policy("far/away", {}))
    enforcer = new_enforcer(host, api)
    async with settled(enforcer.run()):
        api.fail("networkpolicies", 503)
        host.start_pod(pod("shop/cart", "10.244.0.8")[1])
        with pytest.raises(NetworkError, match="has not listed the networkpolicies"):
            await enforcer.secure_pod("uid-cart")
        await enforcer.secure_pod("uid-db")
        assert isolated(host) == {"10.244.0.7"}
        api.failing.clear()
        api.errors["watch networkpolicies"] = [Expired(410, "Expired", "too old")]
        api.add(policy("db", {"app": "other"}))
        api.remove(PODS, "db", "default")
        await asyncio.sleep(120)
        assert isolated(host) == {"10.244.0.8"} and held(enforcer) == {"default/db", "shop/cart"}

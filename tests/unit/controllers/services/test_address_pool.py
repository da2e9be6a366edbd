"""Goal: each LoadBalancer Service gets one address of the pool and keeps it, and few nodes may hold that. Method: the
controller over plain dicts."""

from pathlib import Path
from typing import Any

import pytest
from knarr.client.resources import ENDPOINT_SLICES, NODES, SERVICES
from knarr.cluster.config import resolve_config
from knarr.cluster.refusal import Refusal
from knarr.controllers.services.service_lb import CONTROLLER
from knarr.kits.objects import find_condition
from knarr.network.virtual.pool import (
    CONDITION,
    PREFERRED_ANNOTATION,
    SUBNET_ANNOTATION,
    former_addresses,
    parse_assignment,
    parse_pool,
)
from knarr.settings.declarations import Settings
from knarr.status.pool_change import lost_addresses

from tests.unit.controllers.services.test_service_lb import addresses, node, service
from tests.unit.controllers.support import World

POOL = "10.0.0.201-10.0.0.202"


def world(*pool: str, nodes: str = "a") -> World:
    made = World(CONTROLLER, settings={"host": Settings(load_balancer_pool=tuple(pool))})
    for number, name in enumerate(nodes, 1):
        each = node(name, f"10.0.0.{number}")
        each["metadata"]["annotations"][SUBNET_ANNOTATION] = "10.0.0.0/24"
        made.put(NODES, each)
    return made


def add(made: World, name: str, **spec: Any) -> list[str]:
    made.put(SERVICES, made.objects.get((SERVICES, "d", name), service(name)) | {"spec": service(name, **spec)["spec"]})
    made.settle()
    return addresses(made, name)


def restarted(made: World, *pool: str) -> World:
    after = world(*pool)
    for (resource, _, _), each in made.objects.items():
        after.put(resource, each)
    after.settle()
    return after


def test_services_on_one_port_get_different_addresses_until_the_pool_is_empty() -> None:
    made = world(POOL)
    assert [add(made, name, port=22) for name in "xyz"] == [["10.0.0.201"], ["10.0.0.202"], []]
    assert "all 2 addresses of the pool are in use" in made.events[-1][1]
    assert add(made, "x", type="ClusterIP") == [] and not made.objects[SERVICES, "d", "x"]["status"].get("conditions")
    made = restarted(made, POOL)
    assert [addresses(made, name) for name in "yz"] == [["10.0.0.202"], ["10.0.0.201"]]


def test_an_address_is_not_given_again_while_its_status_is_being_written() -> None:
    made = world(POOL)
    for name in "xy":
        made.put(SERVICES, service(name))
    plans: list[Any] = [CONTROLLER.reconcile(made.views["service-lb"], f"d/{name}", made.now) for name in "xy"]
    assert [parse_assignment(plan.writes[0].body)[0] for plan in plans] == ["10.0.0.201", "10.0.0.202"]


@pytest.mark.parametrize("wanted", ["10.0.0.202", "10.0.0.1", "10.0.0.200", "nonsense"])
def test_a_service_cannot_take_an_address_that_is_not_free_in_the_pool(wanted: str) -> None:
    made = world(POOL, "10.0.0.1")
    assert add(made, "older") == ["10.0.0.201"]
    assert add(made, "owner", loadBalancerIP="10.0.0.202") == ["10.0.0.202"]
    assert add(made, "new", loadBalancerIP=wanted) == []
    assert add(made, "older", loadBalancerIP=wanted) == ["10.0.0.201"] and wanted in made.events[-1][1]


def test_an_existing_service_keeps_the_nodes_addresses_through_changes_of_the_pool() -> None:
    made = world()
    assert add(made, "web") == ["10.0.0.1"]
    for pool, virtual in (([POOL], [201]), (["10.0.0.192/28"], [201]), (["10.0.0.9"], [9]), ([], [])):
        made = restarted(made, *pool)
        assert addresses(made, "web") == [f"10.0.0.{number}" for number in (*virtual, 1)]
    status = made.objects[SERVICES, "d", "web"]["status"]
    assert former_addresses(status["conditions"]) == ["10.0.0.9", "10.0.0.201"]
    assert not find_condition(status["conditions"], CONDITION)


def test_a_service_that_has_no_pod_when_the_pool_is_added_keeps_the_nodes_addresses() -> None:
    made = world()
    assert add(made, "web", externalTrafficPolicy="Local") == []
    assert add(restarted(made, POOL), "web") == ["10.0.0.201", "10.0.0.1"]


@pytest.mark.parametrize("thief", ["first", "last"])
@pytest.mark.parametrize("way", ["annotation", "spec"])
def test_no_wish_of_another_service_comes_before_a_former_address(way: str, thief: str) -> None:
    made = world(POOL)
    assert add(made, "honest") == ["10.0.0.201"]
    made = restarted(made, "10.0.0.9")
    wishing = service(thief, loadBalancerIP="10.0.0.201" if way == "spec" else None)
    wishing["metadata"]["annotations"] = {PREFERRED_ANNOTATION: "10.0.0.201"}
    made.put(SERVICES, wishing)
    assert addresses(restarted(made, POOL), "honest") == ["10.0.0.201"]


@pytest.mark.parametrize("slips", [["10.0.0.101-10.0.0.109"], ["10.0.0.101", "10.0.0.151-10.0.0.159"], [""]])
def test_each_service_gets_its_address_back_when_a_wrong_pool_is_corrected(slips: list[str]) -> None:
    right = "10.0.0.201-10.0.0.204"
    made = world(right)
    before = {name: add(made, name) for name in ("shop", "mail", "blog")}
    for pool in slips:
        made = restarted(made, *filter(None, [pool]))
    add(made, "added")
    made = restarted(made, right)
    assert {name: addresses(made, name)[:1] for name in before} == before
    assert addresses(made, "added")[0] == "10.0.0.204"


def test_a_former_address_is_given_to_another_service_last_and_never_taken_back() -> None:
    made = world(POOL)
    add(made, "moved")
    made = restarted(restarted(made, "10.0.0.9"), "10.0.0.9", POOL)
    assert [add(made, name) for name in ("x", "y", "moved")] == [["10.0.0.202"], ["10.0.0.201"], ["10.0.0.9"]]


def test_a_service_gets_its_preferred_address_only_if_that_is_free() -> None:
    made = world(POOL)
    for name in "xy":
        wishing = service(name)
        wishing["metadata"]["annotations"] = {PREFERRED_ANNOTATION: "10.0.0.202"}
        made.put(SERVICES, wishing)
        made.settle()
    assert [addresses(made, name) for name in "xy"] == [["10.0.0.202"], ["10.0.0.201"]]


def test_lost_addresses_are_named_whether_or_not_the_controller_has_moved_them() -> None:
    made, smaller = world(POOL), ("10.0.0.202", "10.0.0.203")
    for name in "xy":
        add(made, name)
    for state in (made, restarted(made, *smaller)):
        services = [state.objects[SERVICES, "d", name] for name in "xy"]
        assert lost_addresses(services, parse_pool((POOL,)), smaller) == ["d/x (10.0.0.201)"]


def test_three_nodes_of_the_subnet_are_candidates_and_with_the_policy_local_only_those_with_a_pod() -> None:
    made = world(POOL, nodes="bcdef")
    made.put(NODES, node("a", "10.1.0.1"))
    metadata = {"name": "s", "namespace": "d", "labels": {"kubernetes.io/service-name": "local"}}
    made.put(ENDPOINT_SLICES, {"metadata": metadata, "endpoints": [{"nodeName": "a"}, {"nodeName": "f"}]})
    add(made, "web")
    add(made, "local", externalTrafficPolicy="Local")
    found = [parse_assignment(made.objects[SERVICES, "d", name])[1] for name in ("web", "local")]
    assert found == [("b", "c", "d"), ("f",)]


@pytest.mark.parametrize(
    ("api", "pool", "message"),
    [
        ("10.0.0.200/24", POOL, "not an IPv4 address"),
        ("10.0.0.201", POOL, "contains --api-address"),
        ("10.96.0.7", POOL, "is in --service-cidr"),
        ("", "10.244.0.0/28", "is in --cluster-cidr"),
        ("", "10.0.0.9-10.0.0.1", "ends before"),
        ("", "10.0.0.1-9", "not an IP address"),
        ("", "0.0.0.0/0", "more than 512"),
        ("", "224.0.0.1", "reserved"),
    ],
)
def test_wrong_settings_are_refused(tmp_path: Path, api: str, pool: str, message: str) -> None:
    with pytest.raises(Refusal, match=message):
        resolve_config(str(tmp_path), {"node_ip": "10.0.0.1", "api_address": api, "load_balancer_pool": (pool,)})

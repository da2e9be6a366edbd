"""Goal: a load balancer gets addresses of its own families, from the nodes or from the pool, or says why not. Method:
the controller over plain dicts."""

from typing import Any

import pytest
from knarr.client.resources import ENDPOINT_SLICES, NODES, SERVICES
from knarr.controllers.services.service_lb import CONTROLLER
from knarr.conventions import ipv6
from knarr.network.family import IPV4, IPV6
from knarr.network.services import parse_service
from knarr.network.virtual.pool import REQUESTED_ANNOTATION, SUBNET_ANNOTATIONS, parse_assignment, parse_pool
from knarr.settings.declarations import Settings
from knarr.status.pool_change import lost_addresses

from tests.unit.controllers.services.test_service_lb import addresses, change_spec, node, service
from tests.unit.controllers.support import World

POOL_4, POOL_6 = "10.0.0.201-10.0.0.202", "fd00::201-fd00::202"
BOTH = (POOL_6, POOL_4)
FAMILIES = {
    "4": {"ipFamilies": ["IPv4"]},
    "6": {"ipFamilies": ["IPv6"]},
    "prefer": {"ipFamilies": ["IPv4", "IPv6"], "ipFamilyPolicy": "PreferDualStack"},
    "require": {"ipFamilies": ["IPv6", "IPv4"], "ipFamilyPolicy": "RequireDualStack"},
}


def world(*pool: str, support: str = ipv6.READY) -> World:
    """Node a has both families. Node b has only IPv4."""
    made = World(CONTROLLER, settings={"host": Settings(load_balancer_pool=tuple(pool))})
    first, second = node("a", "10.0.0.1"), node("b", "10.0.0.2")
    first["status"]["addresses"].insert(0, {"type": "InternalIP", "address": "fd00::1"})
    first["metadata"]["annotations"] |= {SUBNET_ANNOTATIONS[IPV6]: "fd00::/64", ipv6.SUPPORT: support}
    for each in (first, second):
        each["metadata"]["annotations"][SUBNET_ANNOTATIONS[IPV4]] = "10.0.0.0/24"
        made.put(NODES, each)
    return made


def add(made: World, name: str, families: str, requested: str = "", **spec: Any) -> str:
    item = service(name, **FAMILIES[families], **spec)
    item["metadata"]["annotations"] = {REQUESTED_ANNOTATION: requested} if requested else {}
    made.put(SERVICES, item)
    made.settle()
    return " ".join(addresses(made, name))


def failure(made: World) -> str:
    return next((text.split("balancer: ")[-1] for _, text, *_ in reversed(made.events) if "Error" in text), "")


@pytest.mark.parametrize(
    ("pool", "families", "requested", "expected", "why"),
    [
        ((), "4", "", "10.0.0.1 10.0.0.2", ""),
        ((), "6", "", "fd00::1", ""),
        ((), "require", "", "10.0.0.1 10.0.0.2 fd00::1", ""),
        ((), "prefer", "FD00:0::1", "10.0.0.1 fd00::1", ""),
        ((), "prefer", "10.0.0.2", "10.0.0.2", ""),
        ((), "prefer", "10.0.0.2, fd00::1", "10.0.0.2 fd00::1", ""),
        ((), "prefer", "fd00::9", "", "no node has the address fd00::9"),
        ((), "4", "fd00::1", "", "it asks for fd00::1, but its ipFamilies lack IPv6"),
        (BOTH, "4", "", "10.0.0.201", ""),
        (BOTH, "6", "", "fd00::201", ""),
        (BOTH, "require", "", "10.0.0.201 fd00::201", ""),
        (BOTH, "require", "fd00::0202", "10.0.0.201 fd00::202", ""),
        (BOTH, "require", "fd00::202,10.0.0.202", "10.0.0.202 fd00::202", ""),
        (BOTH, "require", "fd00::9", "10.0.0.201", "fd00::9 is not in the pool of addresses"),
        (BOTH, "require", "fd00::201,fd00::202", "", "can have only one address of each family"),
        (BOTH, "6", "10.0.0.201", "", "its ipFamilies lack IPv4"),
        (BOTH, "4", "nonsense" * 9999, "", "is not in the pool of addresses"),
        ((POOL_4,), "prefer", "", "10.0.0.201", ""),
        ((POOL_4,), "require", "", "10.0.0.201", "the pool has no IPv6 addresses"),
        ((POOL_4,), "6", "", "fd00::1", ""),
        ((POOL_6,), "4", "", "10.0.0.1 10.0.0.2", ""),
        ((POOL_6,), "require", "", "fd00::201", "the pool has no IPv4 addresses"),
    ],
    ids=lambda value: str(value)[:30],
)
def test_the_addresses_of_a_new_service(pool: Any, families: str, requested: str, expected: str, why: str) -> None:
    made = world(*pool)
    assert add(made, "x", families, requested) == expected
    assert failure(made).endswith(why) and bool(failure(made)) == bool(why)


@pytest.mark.parametrize(
    ("pool", "why"), [((), "no Ready node has an IPv6 address"), (BOTH, "IPv6 subnet of the pool")]
)
def test_a_node_without_ipv6_rules_serves_no_ipv6(pool: Any, why: str) -> None:
    made = world(*pool, support="the kernel has no IPv6")
    assert "fd00::1" not in add(made, "x", "require").split() and failure(made).endswith(why)


def test_each_family_is_allocated_by_itself_and_a_service_can_gain_and_lose_one() -> None:
    made = world(*BOTH)
    assert [add(made, "x", "6"), add(made, "y", "4"), add(made, "z", "prefer")] == [
        *("fd00::201", "10.0.0.201", "10.0.0.202 fd00::202")
    ]
    change_spec(made, "y", **FAMILIES["require"])
    assert addresses(made, "y") == ["10.0.0.201"] and failure(made) == "all 2 IPv6 addresses of the pool are in use"
    change_spec(made, "z", **FAMILIES["4"])
    change_spec(made, "y", ipFamilyPolicy="PreferDualStack")
    assert [addresses(made, name) for name in "yz"] == [["10.0.0.201", "fd00::202"], ["10.0.0.202"]]
    found = made.objects[SERVICES, "d", "y"]
    assert [parse_assignment(found, each)[1] for each in (IPV4, IPV6)] == [("a", "b"), ("a",)]
    parsed = parse_service(found)
    assert parsed.virtual == ("10.0.0.201", "fd00::202") and not parsed.balanced
    assert lost_addresses([found], parse_pool(BOTH), parse_pool((POOL_4,))) == ["d/y (fd00::202)"]


def test_an_older_service_keeps_the_nodes_addresses_after_those_of_the_pool() -> None:
    before, made = world(), world(*BOTH)
    add(before, "x", "prefer")
    made.put(SERVICES, before.objects[SERVICES, "d", "x"])
    made.settle()
    assert addresses(made, "x") == ["10.0.0.201", "10.0.0.1", "10.0.0.2", "fd00::201", "fd00::1"]


def test_a_port_on_the_nodes_has_one_owner_in_both_families() -> None:
    made = world()
    assert add(made, "x", "6") and not add(made, "y", "4") and failure(made).endswith("by Service d/x")


def test_the_policy_local_counts_the_endpoints_of_each_family() -> None:
    made = world()
    add(made, "x", "prefer", externalTrafficPolicy="Local")
    for family, expected in (("IPv4", ["10.0.0.1"]), ("IPv6", ["10.0.0.1", "fd00::1"])):
        metadata = {"name": family, "namespace": "d", "labels": {"kubernetes.io/service-name": "x"}}
        made.put(ENDPOINT_SLICES, {"metadata": metadata, "addressType": family, "endpoints": [{"nodeName": "a"}]})
        made.settle()
        assert addresses(made, "x") == expected

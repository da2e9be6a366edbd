"""Goal: Services, their load balancers' status and the pool are read as Kubernetes and knarr's controller mean them.
Method: tables of objects and the fields that follow from them."""

from datetime import UTC, datetime

import pytest
from knarr.network import services
from knarr.network.balancer_status import is_foreign, matches_record, new_record, recorded_ports
from knarr.network.services import Backends, ServicePort, parse_service, parse_slice, usable_endpoints
from knarr.network.virtual import pool

from tests.unit.network.fakes.api import endpoints, service

NOW = datetime(2026, 1, 1, tzinfo=UTC)
OURS, THEIRS = ({"ip": address, "ports": [{"port": 80}]} for address in ("192.0.2.1", "198.51.100.1"))
ASSIGNED = {"type": pool.CONDITION, "status": "True", "message": f"{pool.CANDIDATES_PREFIX}a, b"}
BALANCER = {"type": "LoadBalancer"}
LOCAL = {"externalTrafficPolicy": "Local", "healthCheckNodePort": 32000}


def record(*ingress):
    return new_record(None, [("TCP", 80)], [each["ip"] for each in ingress], NOW)


def status(*ingress, conditions=()):
    return {"status": {"loadBalancer": {"ingress": list(ingress)}, "conditions": list(conditions)}}


@pytest.mark.parametrize(
    ("message", "nodes"),
    [
        ("Held by one of these nodes: a, b.example", ("a", "b.example")),
        ("Other words: they may change: a", ("a",)),
        (pool.NO_ENDPOINTS, ()),
        ("fd00:: is in use", ()),
        ("Held by one of these nodes: a, b, x is not in the pool of addresses", ()),
    ],
)
def test_the_candidates_do_not_depend_on_the_words_of_their_condition(message, nodes):
    found = pool.parse_assignment(status(OURS, conditions=[ASSIGNED | {"message": message}]))
    assert found == (OURS["ip"], nodes)


def test_former_addresses_and_the_record_do_not_depend_on_words():
    former = {"type": pool.FORMER_CONDITION, "message": "Other words: fd00::, 192.0.2.9"}
    assert pool.former_addresses([former]) == ["fd00::", "192.0.2.9"]
    reworded = [record(OURS) | {"message": f"TCP/80 and other words: {record(OURS)['message'][-8:]}"}]
    assert matches_record([OURS], reworded) and recorded_ports(reworded) == {("TCP", 80)}


def test_a_record_keeps_the_time_of_the_first_one():
    assert new_record([record()], [], [], NOW.replace(year=2027))["lastTransitionTime"] == "2026-01-01T00:00:00Z"


@pytest.mark.parametrize(
    ("ingress", "conditions", "manager", "expected"),
    [
        ([], [], "other", False),
        ([{"ip": OURS["ip"]}], [], "knarr-controllers", True),
        ([THEIRS], [record(THEIRS)], "other", False),
        ([THEIRS, OURS], [record()], "other", False),
        ([THEIRS], [record()], "knarr-controllers", True),
        ([THEIRS], [], "knarr-controllers", False),
        ([THEIRS], [], "kube-vip", True),
    ],
)
def test_the_addresses_of_another_controller_are_recognized(ingress, conditions, manager, expected):
    managed = [{"manager": manager, "fieldsV1": {"f:status": {"f:loadBalancer": {"f:ingress": {}}}}}]
    assert is_foreign(ingress, conditions, managed, lambda: [OURS["ip"]]) == expected


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ({"clusterIPs": ["10.96.0.6", "fd00::6"]}, {"cluster_addresses": ("10.96.0.6", "fd00::6")}),
        ({"clusterIP": "None", "externalIPs": ["192.0.2.9"]}, {"headless": True, "external_addresses": ()}),
        ({"type": "ExternalName", "clusterIP": "None"}, {"headless": False, "cluster_addresses": ()}),
        ({"type": "ExternalName", "externalIPs": ["192.0.2.9"]}, {"cluster_addresses": (), "external_addresses": ()}),
        (LOCAL, {"external_local": False, "balanced": False}),
        (LOCAL | {"externalIPs": ["192.0.2.9"]}, {"external_local": True, "health_port": 0}),
        (LOCAL | BALANCER, {"external_local": True, "health_port": 32000, "balanced": True}),
        (BALANCER | {"healthCheckNodePort": 32000}, {"health_port": 0}),
        (
            BALANCER | {"loadBalancerClass": "x"} | status(OURS, conditions=[ASSIGNED]),
            {"balanced": False, "virtual": ()},
        ),
        (BALANCER | status({"hostname": "x"}, OURS | {"ipMode": "Proxy"}, THEIRS), {"balancers": {THEIRS["ip"]}}),
        (BALANCER | status(OURS, conditions=[ASSIGNED]), {"balanced": False, "candidates": (("a", "b"),)}),
        (BALANCER | status(THEIRS, OURS, conditions=[ASSIGNED]), {"balanced": True, "virtual": (THEIRS["ip"],)}),
        (BALANCER | status(OURS, conditions=[ASSIGNED | {"status": "False"}]), {"virtual": ()}),
        (BALANCER | status(conditions=[ASSIGNED]), {"virtual": ()}),
        (BALANCER | status(OURS, conditions=[record(OURS)]), {"kept": (("", "tcp", 80),)}),
        (BALANCER | status(conditions=[record(OURS)]), {"kept": (("", "tcp", 80),)}),
        (BALANCER | status(THEIRS, conditions=[record(OURS)]), {"kept": ()}),
        ({"sessionAffinity": "ClientIP"}, {"affinity_seconds": 10800}),
        (
            {"sessionAffinity": "ClientIP", "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 5}}},
            {"affinity_seconds": 5},
        ),
    ],
)
def test_the_fields_of_a_service(given, expected):
    parsed = parse_service(service("web", "10.96.0.5", **given)[1])
    assert {name: getattr(parsed, name) for name in expected} == expected


def test_a_virtual_address_needs_no_grant():
    given = BALANCER | status(THEIRS, OURS, conditions=[ASSIGNED])
    parsed = parse_service(service("web", "10.96.0.5", **given)[1])
    assert parsed.addresses_for(ServicePort("", "tcp", 443)) == [THEIRS["ip"]]


def test_what_is_left_out_gets_a_warning(monkeypatch):
    monkeypatch.setattr(services, "EXTERNAL_IPS_MAX", 1)
    warnings = []
    parse_service(service("web", "10.96.0.5", externalIPs=["192.0.2.8", "192.0.2.9"])[1], warnings.append)
    item = endpoints("web", "10.244.0.7", "fd00::7", "010.244.0.8")[1]
    kept = [
        parse_slice(item | {"addressType": kind}, "", warnings.append).endpoints for kind in ("IPv4", "IPv6", "FQDN")
    ]
    assert [[each.address for each in part] for part in kept] == [["10.244.0.7", "10.244.0.8"], ["fd00::7"], []]
    assert warnings[:2] == ["only the first 1 externalIPs are used", "'fd00::7' is not an IPv4 address and is ignored"]
    assert len(warnings) == 5 and "address type FQDN" in warnings[-1]


def backends(*items):
    return Backends({str(number): parse_slice(item, "here") for number, item in enumerate(items)})


def test_packets_go_only_to_slices_of_their_family_and_port_and_prefer_an_endpoint_that_stays():
    ending = {"addresses": ["10.244.0.7"], "conditions": {"terminating": True}}
    mixed = backends(
        endpoints("web", "10.244.0.7")[1],
        endpoints("web", ending)[1],
        endpoints("web", "fd00::7")[1] | {"addressType": "IPv6"},
        endpoints("web", "10.244.0.8", labels={services.HEADLESS_LABEL: ""})[1],
        endpoints("web", "10.244.0.9", ports=[{"name": "other", "port": 1}])[1],
    )
    ((endpoint, _),) = mixed.endpoints(ServicePort("", "tcp", 80), 4)
    assert (endpoint.address, endpoint.terminating) == ("10.244.0.7", False)


@pytest.mark.parametrize(("lost", "used"), [("a", "b"), ("ab", "ab"), ("c", "ab")])
def test_endpoints_on_lost_nodes_are_avoided_unless_they_are_the_last(lost, used):
    both = backends(endpoints("web", *({"addresses": [f"10.244.0.{n}"], "nodeName": "ab"[n]} for n in range(2)))[1])
    assert both.has_node(frozenset(lost)) == (lost != "c")
    candidates = both.avoiding(frozenset(lost)).endpoints(ServicePort("", "tcp", 80), 4)
    assert "".join(each.node for each, _ in usable_endpoints(candidates, False)) == used


def test_a_pool_is_a_bounded_list_of_addresses_ranges_and_networks():
    parse = pool.parse_pool.__wrapped__
    assert parse(("10.0.0.9", "10.0.0.2/31", "10.0.0.3-10.0.0.4")) == ("10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.9")
    for item, problem in (
        ("x", "is not an IP address"),
        ("10.0.0.2-10.0.0.1", "ends before"),
        ("10.0.0.0/8", "more than 512"),
    ):
        with pytest.raises(ValueError, match=problem):
            parse((item,))

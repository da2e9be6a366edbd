"""Goal: the nftables elements have the same effect as kube-proxy's rules, and change as little as possible.

Method: tables of Services with the expected elements; hypothesis for the numbering and the differences.
"""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from knarr.network.elements import (
    FIRST,
    FIRST_LOCAL,
    BalancingChain,
    Elements,
    affinity_ids,
    assign_numbers,
    diff_elements,
    service_elements,
)
from knarr.network.linux import conntrack
from knarr.network.nft import base, render_commands
from knarr.network.service_proxy.service_state import ServiceState
from knarr.network.services import (
    Backends,
    Endpoint,
    Service,
    ServicePort,
    Slice,
    parse_service,
    parse_slice,
    usable_endpoints,
)

from tests.unit.network.kernel_model import merge_elements

OUTSIDE = "ip saddr != @cluster fib saddr type != local"
HTTP = ServicePort("http", "tcp", 80)


def backends(*endpoints: Endpoint, port: int = 8080) -> Backends:
    return Backends({"a": Slice("d", "a", "web", 4, (("http", "tcp", port),), endpoints)})


def service(**changes: Any) -> Service:
    values: dict[str, Any] = {"cluster_addresses": ("10.96.0.5",), "ports": (HTTP,)}
    return Service("d", "web", **(values | changes))


def check(made: Elements, **expected: dict[str, str]) -> None:
    assert made.maps == expected


def test_an_address_leads_to_a_draw_among_its_endpoints() -> None:
    made = service_elements(service(), backends(Endpoint("10.244.0.2"), Endpoint("10.244.0.3")), {})
    check(
        made,
        services={"10.96.0.5 . tcp . 80": "goto of_2"},
        endpoints={
            "10.96.0.5 . tcp . 80 . 0x6b0000": "10.244.0.2 . 8080",
            "10.96.0.5 . tcp . 80 . 0x6b0001": "10.244.0.3 . 8080",
        },
        hairpin={"10.244.0.2 . 10.244.0.2": "", "10.244.0.3 . 10.244.0.3": ""},
        addresses={"10.96.0.5": ""},
    )
    assert made.chains == {BalancingChain(2)}


def test_without_endpoints_the_address_is_refused() -> None:
    check(service_elements(service(), Backends(), {}), addresses={"10.96.0.5": ""})
    node_port = service(ports=(ServicePort("http", "tcp", 80, 30080),))
    check(
        service_elements(node_port, Backends(), {}),
        addresses={"10.96.0.5": ""},
        refused_node_ports={"tcp . 30080": ""},
    )


def test_a_node_port_is_masqueraded_unless_its_traffic_stays_here() -> None:
    ports = (ServicePort("http", "tcp", 80, 30080),)
    everywhere = service_elements(service(ports=ports), backends(Endpoint("10.244.0.2")), {})
    assert everywhere.maps["node_ports"] == {"tcp . 30080": "goto node_masq_of_1"}
    assert everywhere.maps["node_endpoints"] == {"tcp . 30080 . 0x6c0000": "10.244.0.2 . 8080"}
    behind = backends(Endpoint("10.244.0.2", local=True), Endpoint("10.244.1.2"))
    here = service_elements(service(ports=ports, external_local=True), behind, {})
    assert here.maps["node_ports"] == {"tcp . 30080": "goto node_of_2_here_1"}
    assert here.maps["node_endpoints"] == {
        "tcp . 30080 . 0x6b0000": "10.244.0.2 . 8080",
        "tcp . 30080 . 0x6b0001": "10.244.1.2 . 8080",
        "tcp . 30080 . 0x6d0000": "10.244.0.2 . 8080",
    }
    rules = {chain.name: chain.rules() for chain in here.chains}
    assert rules["node_of_2_here_1"] == [f"{OUTSIDE} goto node_local_of_1", "goto node_of_2"]
    assert rules["node_local_of_1"] == ["meta priority set 7143424", "goto pick_node"]
    balanced = service_elements(service(external_addresses=("10.0.0.1",), balanced=True), behind, {})
    assert balanced.maps["services"]["10.0.0.1 . tcp . 80"] == "goto masq_of_2_here_1"
    assert {chain.name for chain in balanced.chains} == {"of_2", "masq_of_2", "masq_of_2_here_1", "local_of_1"}
    elsewhere = service_elements(
        service(external_addresses=("10.0.0.1",), balanced=True), backends(Endpoint("10.1.0.2")), {}
    )
    assert elsewhere.maps["services"]["10.0.0.1 . tcp . 80"] == "goto masq_of_1"

    elsewhere = service_elements(service(ports=ports, external_local=True), backends(Endpoint("10.244.1.2")), {})
    assert f"{OUTSIDE} drop" in [rule for chain in elsewhere.chains for rule in chain.rules()]


def test_of_an_external_address_a_service_has_its_ports_only() -> None:
    """It may be the address of a node, where others listen too."""
    outside = service(external_addresses=("192.0.2.10",))
    check(
        service_elements(outside, Backends(), {}),
        addresses={"10.96.0.5": ""},
        refused={"192.0.2.10 . tcp . 80": ""},
    )
    served = service_elements(outside, backends(Endpoint("10.244.0.2")), {})
    assert served.maps["addresses"] == {"10.96.0.5": ""} and "refused" not in served.maps
    assert served.maps["services"]["192.0.2.10 . tcp . 80"] == "goto masq_of_1"


def test_a_balancers_address_is_open_to_its_source_ranges_only() -> None:
    made = parse_service(
        {
            "metadata": {"namespace": "d", "name": "web"},
            "spec": {
                "type": "LoadBalancer",
                "clusterIP": "10.96.0.5",
                "externalIPs": ["192.0.2.9"],
                "loadBalancerSourceRanges": [" 10.1.0.0/16", "10.1.2.3/8", "fd00::/8"],
                "ports": [{"port": 80}],
            },
            "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.10"}]}},
        }
    )
    elements = service_elements(made, backends(Endpoint("10.244.0.2")), {})
    [(key, verdict)] = elements.maps["guarded"].items()
    rules = {f"goto {chain.name}": chain.rules() for chain in elements.chains}
    assert key == "192.0.2.10 . tcp . 80" and rules[verdict] == ["ip saddr { 10.0.0.0/8 } return", "drop"]


def test_headless_external_and_foreign_services_have_no_elements() -> None:
    behind = backends(Endpoint("10.244.0.2"))
    for changes in ({"headless": True}, {"external_name": "x.org"}, {"proxied": False}):
        check(service_elements(service(**changes), behind, {}))


def test_with_affinity_an_endpoint_keeps_its_id_when_its_number_changes() -> None:
    numbering: dict[str, list[tuple[str, int]]] = {}
    endpoints = [Endpoint(f"10.244.0.{n}") for n in (2, 3, 4)]
    before, after = (
        service_elements(service(affinity_seconds=60), backends(*behind), numbering)
        for behind in (endpoints, endpoints[1:])
    )
    assert after.chains == {BalancingChain(2, affinity=60, namespace="d")}
    assert after.maps["endpoints"].items() < before.maps["endpoints"].items()
    drawn = [after.maps["ids"][f"10.96.0.5 . tcp . 80 . {number}"] for number in ("0x6b0000", "0x6b0001")]
    reached = [after.maps["endpoints"][f"10.96.0.5 . tcp . 80 . {each}"] for each in drawn]
    assert reached == ["10.244.0.4 . 8080", "10.244.0.3 . 8080"]


def test_endpoints_with_the_same_checksum_get_different_ids(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("knarr.network.elements.crc32", lambda _: 0xFFFFFFFF)
    endpoints = [("10.244.0.2", 80), ("10.244.0.2", 81)]
    assert len({*affinity_ids(endpoints, FIRST).values(), *affinity_ids(endpoints, FIRST_LOCAL).values()}) == 4


@pytest.mark.parametrize(
    ("hints", "zone", "chosen"),
    [
        (("a", "b"), "a", [0]),
        (("a", "b"), "c", [0, 1]),
        (("a", "b"), "", [0, 1]),
        (("a", ""), "a", [0, 1]),
        (("a/there", "a/here"), "a", [1]),
        (("a/there", "b/far"), "a", [0]),
        (("a", "a/here"), "a", [0, 1]),
    ],
)
def test_hints_prefer_this_node_then_its_zone(hints: tuple[str, ...], zone: str, chosen: list[int]) -> None:
    def endpoint(number: int, hint: str) -> dict[str, Any]:
        named = zip(("forZones", "forNodes"), hint.split("/"), strict=False)
        return {"addresses": [f"10.0.0.{number}"], "hints": {field: [{"name": name}] for field, name in named if name}}

    unready = {"addresses": ["10.0.0.9"], "conditions": {"ready": False}}
    metadata = {"namespace": "d", "name": "web", "labels": {"kubernetes.io/service-name": "web"}}
    item = {"metadata": metadata, "ports": [{"port": 80}]}
    state = ServiceState("here")
    state.put_service(item | {"spec": {"clusterIP": "10.96.0.5", "ports": item["ports"]}}, print)
    state.put_slice(item | {"endpoints": [*map(endpoint, range(2), hints, strict=False), unready]}, print)
    state.sync_all(None)
    state.set_zone(zone)
    assert sorted(state.sync_all(None).whole().maps["endpoints"].values()) == [
        f"10.0.0.{number} . 80" for number in chosen
    ]


@pytest.mark.parametrize("serving", [True, False])
def test_a_udp_flow_stays_with_a_terminating_endpoint_as_long_as_that_serves(serving: bool) -> None:
    ending = Endpoint("10.244.0.3", ready=False, serving=serving, terminating=True)
    behind = Backends({"a": Slice("d", "a", "web", 4, (("", "udp", 53),), (Endpoint("10.244.0.2"), ending))})
    made = service_elements(service(ports=(ServicePort("", "udp", 53),)), behind, {})
    assert made.chains == {BalancingChain(1)}, "new flows go to the ready one"
    flow = conntrack.Flow(("10.96.0.5", 53), (ending.address, 53))
    targets = conntrack.UdpTargets().update([], diff_elements({}, set(), made).add)
    assert conntrack.is_stale_flow(flow, targets) != serving


def test_of_two_slices_with_the_same_endpoint_the_one_for_this_node_counts() -> None:
    here = Endpoint("10.244.0.2", local=True)
    both = backends(Endpoint(here.address)).slices | {"b": backends(here).slices["a"]}
    assert Backends(both).endpoints(HTTP, 4) == [(here, 8080)]


def test_ready_endpoints_first_then_those_that_still_serve() -> None:
    ending = Endpoint("10.0.0.1", ready=False, serving=True, terminating=True)
    gone = Endpoint("10.0.0.2", ready=False, serving=False, terminating=True)
    ready = Endpoint("10.0.0.3")
    assert usable_endpoints([(ending, 1), (ready, 1)], local=False) == [(ready, 1)]
    assert usable_endpoints([(ending, 1), (gone, 1)], local=False) == [(ending, 1)]
    assert usable_endpoints([(ready, 1)], local=True) == []


def test_objects_are_read_as_kubernetes_means_them() -> None:
    item = {
        "metadata": {"namespace": "d", "name": "web"},
        "spec": {
            "clusterIP": "10.96.0.5",
            "clusterIPs": ["10.96.0.5", "fd00::5"],
            "type": "NodePort",
            "externalTrafficPolicy": "Local",
            "sessionAffinity": "ClientIP",
            "ports": [{"name": "http", "port": 80, "nodePort": 30080}],
        },
    }
    read = parse_service(item)
    assert read.cluster_addresses == ("10.96.0.5", "fd00::5") and read.external_local
    assert read.affinity_seconds == 10800 and read.ports == (ServicePort("http", "tcp", 80, 30080),)
    assert parse_service({"metadata": item["metadata"], "spec": {"clusterIP": "None", "clusterIPs": ["None"]}}).headless
    external = {"type": "ExternalName", "externalName": "x.org"}
    assert parse_service({"metadata": item["metadata"], "spec": external}).external_name == "x.org"
    sliced = parse_slice(
        {
            "metadata": {"namespace": "d", "name": "s", "labels": {"kubernetes.io/service-name": "web"}},
            "addressType": "IPv4",
            "ports": [{"name": "http", "port": 8080}],
            "endpoints": [
                {"addresses": ["10.0.0.1"], "nodeName": "here"},
                {"addresses": ["10.0.0.2"], "conditions": {"ready": False, "terminating": True}},
            ],
        },
        "here",
    )
    assert sliced.service == "web" and sliced.ports == (("http", "tcp", 8080),)
    first, second = sliced.endpoints
    assert first.ready and first.serving and first.local
    assert not second.ready and second.serving and second.terminating and not second.local


addresses = st.lists(st.integers(1, 9).map(lambda n: f"10.0.0.{n}"), unique=True, max_size=9)


@given(st.lists(addresses, min_size=1, max_size=8))
def test_numbers_are_dense_and_stay(steps: list[list[str]]) -> None:
    numbering: dict[str, list[tuple[str, int]]] = {}
    for step in steps:
        before = list(numbering.get("k", []))
        after = assign_numbers(numbering, "k", [(Endpoint(a), 80) for a in step])
        assert sorted(after) == sorted((a, 80) for a in step)
        moved = [each for i, each in enumerate(before) if each in after and after.index(each) != i]
        gone = [each for each in before if each not in after]
        assert len(moved) <= len(gone), "an endpoint moves only into the place of one that went"


maps = st.dictionaries(
    st.sampled_from(["services", "endpoints"]),
    st.dictionaries(st.sampled_from("abcd"), st.sampled_from(["", "x", "y"]), max_size=4),
)


@given(maps, maps)
def test_a_difference_leads_from_one_to_the_other(
    before: dict[str, dict[str, str]], after: dict[str, dict[str, str]]
) -> None:
    changes = diff_elements(before, set(), Elements(after))
    state = {name: dict(entries) for name, entries in before.items()}
    for name, key in changes.delete:
        del state[name][key]
    for name, key, value in changes.add:
        assert key not in state.setdefault(name, {})
        state[name][key] = value
    assert {n: e for n, e in state.items() if e} == {n: e for n, e in after.items() if e}
    assert not diff_elements(after, set(), Elements(after))


def test_the_first_service_keeps_an_address_that_two_claim() -> None:
    one, two = Elements({"services": {"a": "goto of_1"}}), Elements({"services": {"a": "goto of_2"}})
    assert merge_elements([one, two]).maps == {"services": {"a": "goto of_1"}}


def test_commands_delete_before_they_add() -> None:
    changes = diff_elements(
        {"services": {"a": "goto of_1"}},
        {BalancingChain(1)},
        Elements({"services": {"a": "goto of_2"}}, {BalancingChain(2)}),
    )
    assert render_commands(changes) == [
        "add chain ip knarr of_2",
        "add rule ip knarr of_2 ip saddr != @cluster meta mark set meta mark | 0x4000",
        "add rule ip knarr of_2 meta priority set numgen random mod 2 offset 7012352",
        "add rule ip knarr of_2 goto pick",
        "delete element ip knarr services { a }",
        "add element ip knarr services { a : goto of_2 }",
    ]
    assert base("10.244.0.0/16")[0] == "table ip knarr"


def test_a_balancer_prefers_a_ready_pod_elsewhere_to_a_terminating_one_on_its_node():
    balancer = service(external_addresses=("10.0.0.1",), balanced=True)
    stopping = Endpoint("10.1.0.1", ready=False, serving=True, terminating=True, local=True)
    ready = Endpoint("10.1.0.2")
    both = service_elements(balancer, backends(stopping, ready), {})
    assert both.maps == service_elements(balancer, backends(ready), {}).maps
    alone = service_elements(balancer, backends(stopping), {})
    assert "here_1" in alone.maps["services"]["10.0.0.1 . tcp . 80"]

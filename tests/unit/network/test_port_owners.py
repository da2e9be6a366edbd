"""Goal: no Service or hostPort takes a port that somebody else has, whatever its spec and status say. Method: objects
and a host as values, and the keys of the resulting elements."""

from datetime import UTC, datetime
from typing import Any

import pytest
from knarr.kits.objects import Object
from knarr.network.balancer_status import new_record
from knarr.network.linux.listeners import Socket
from knarr.network.service_proxy.host_scanner import reserved_ports
from knarr.network.service_proxy.port_owners import HostScan
from knarr.network.service_proxy.service_state import ServiceState

HERE, THERE, SECOND_LINK, ETCD, ELSEWHERE = (f"192.0.2.{n}" for n in range(1, 6))
HOST = HostScan(
    addresses=frozenset({HERE, SECOND_LINK}),
    listeners=frozenset({Socket("", "tcp", 22), Socket(HERE, "udp", 51820), Socket("127.0.0.1", "tcp", 5432)}),
    host_ports=frozenset({Socket("", "tcp", 8480)}),
    servers=frozenset({Socket(ETCD, "tcp", 2379), Socket("", "tcp", 7444)}),
)


def service(name: str, port: int, protocol: str = "TCP", ingress: Any = (), node_port: int = 0, **spec: Any) -> Object:
    """In a namespace of its own. Names that sort first are older."""
    ports = [{"port": port, "protocol": protocol, "nodePort": node_port}]
    return {
        "metadata": {"namespace": name, "name": name, "creationTimestamp": name},
        "spec": {"type": "LoadBalancer", "ports": ports, **spec},
        "status": {"loadBalancer": {"ingress": ingress}},
    }


def node_with(*services: Object) -> ServiceState:
    state = ServiceState("here", reserved=reserved_ports([7443]))
    state.set_pod_ranges("10.244.0.0/16,fd00:244::/56")
    state.set_node("here", [HERE])
    state.set_node("there", [THERE])
    state.set_host(HOST)
    for each in services:
        state.put_service(each, pytest.fail)
        state.sync_all(None)
    return state


def taken(state: ServiceState) -> set[str]:
    maps = state.sync_all(None).whole().maps
    return {key for name in ("refused", "refused_node_ports", "guarded") for key in maps.get(name, ())}


@pytest.mark.parametrize(
    "way",
    [
        {"externalIPs": [HERE]},
        {"ingress": [{"ip": HERE}], "loadBalancerSourceRanges": ["10.0.0.0/8"]},
        {"ingress": [{"ip": HERE}], "loadBalancerClass": "example.com/other"},
    ],
)
@pytest.mark.parametrize(
    ("port", "protocol", "user"),
    [
        (7443, "TCP", "the cluster"),
        (4789, "UDP", "the cluster"),
        (22, "TCP", "a program of the host"),
        (51820, "UDP", "a program of the host"),
        (8480, "TCP", "a pod"),
        (30080, "TCP", "another Service"),
        (30081, "TCP", "another Service"),
    ],
)
def test_a_service_gets_no_used_port_of_the_node(way: Object, port: int, protocol: str, user: str) -> None:
    later = service("b", 80, node_port=30080, externalTrafficPolicy="Local", healthCheckNodePort=30081)
    state = node_with(service("a", port, protocol, **way), later)
    assert taken(state) == {"tcp . 30080"}
    assert state.problems == {("a", "a"): f"port {port}/{protocol} of {HERE} is ignored: {user} uses it"}


@pytest.mark.parametrize(
    ("address", "port", "is_taken"),
    [
        (SECOND_LINK, 22, False),
        (THERE, 22, False),
        (ETCD, 2379, False),
        (ELSEWHERE, 7444, False),
        ("10.244.3.7", 80, False),
        (ELSEWHERE, 22, True),
        (ELSEWHERE, 7443, True),
        (HERE, 5432, True),
        (HERE, 32400, True),
    ],
)
def test_an_external_ip_takes_nothing_from_hosts_and_pods(address: str, port: int, is_taken: bool) -> None:
    assert bool(taken(node_with(service("a", port, externalIPs=[address])))) == is_taken


def test_a_load_balancer_has_only_the_ports_that_its_status_grants() -> None:
    ingress = [{"ip": HERE, "ports": [{"port": 8080, "protocol": "TCP"}]}]
    assert taken(node_with(service("a", 8080, ingress=ingress))) == {f"{HERE} . tcp . 8080"}
    assert not taken(node_with(service("a", 8081, ingress=ingress)))
    assert not taken(node_with(service("a", 8080, ingress=ingress, type="ClusterIP")))
    assert taken(node_with(service("a", 8081, ingress=[{"ip": HERE}]))), "a status without ports grants all"


@pytest.mark.parametrize("listed", [[], [THERE]])
def test_an_external_ip_does_not_get_the_port_of_a_load_balancer_that_has_lost_this_node(listed: list[str]) -> None:
    def owner(**spec: Any) -> Object:
        ingress = [{"ip": each, "ports": [{"port": 80, "protocol": "TCP"}]} for each in listed]
        made = service("b", 80, ingress=ingress, **spec)
        made["status"]["conditions"] = [new_record([], {("TCP", 80)}, listed, datetime(2026, 1, 1, tzinfo=UTC))]
        return made

    older = service("a", 80, externalIPs=[HERE, SECOND_LINK])
    both = {f"{HERE} . tcp . 80", f"{SECOND_LINK} . tcp . 80"}
    assert taken(node_with(older, owner(loadBalancerIP=THERE))) == both
    state = node_with(older, owner())
    assert taken(state) == {f"{SECOND_LINK} . tcp . 80"}
    state.set_excluded(True)
    assert taken(state) == both
    state.set_excluded(False)
    assert len(taken(state)) == 1
    state.remove_service(("b", "b"))
    assert taken(state) == both


def test_another_balancers_address_on_a_link_of_the_host_has_its_own_ports() -> None:
    git = service("a", 22, ingress=[{"ip": SECOND_LINK}], loadBalancerClass="example.com/other")
    assert taken(node_with(git)) == {f"{SECOND_LINK} . tcp . 22"}


def test_a_program_that_starts_later_has_its_port_until_it_ends() -> None:
    state = node_with(service("a", 80, ingress=[{"ip": HERE}]), service("b", 80, node_port=30080))
    state.set_host(HOST._replace(listeners=frozenset({Socket("", "tcp", 80), Socket(HERE, "tcp", 30080)})))
    assert not taken(state)
    state.set_host(HOST)
    assert taken(state) == {f"{HERE} . tcp . 80", "tcp . 30080"} and not state.problems


def test_a_host_that_joins_later_gets_its_address() -> None:
    state = node_with(service("a", 22, externalIPs=[ELSEWHERE]))
    state.set_node("new", [ELSEWHERE])
    assert not taken(state)
    state.set_node("new", [])
    assert taken(state)
    masters = {"metadata": {"namespace": "default", "name": "kubernetes"}, "endpoints": [{"addresses": [ELSEWHERE]}]}
    state.put_slice(masters, pytest.fail)
    assert not taken(state)


def test_a_load_balancer_comes_before_external_ips_and_among_these_the_oldest() -> None:
    external = [service(name, 80, externalIPs=[HERE]) for name in "ba"]
    state = node_with(*external, service("c", 80, ingress=[{"ip": HERE}]))
    assert state.problems.keys() == {("a", "a"), ("b", "b")}
    state.remove_service(("c", "c"))
    assert taken(state) and state.problems.keys() == {("b", "b")}


def test_a_wide_range_of_node_ports_does_not_include_the_clusters_own() -> None:
    state = node_with(service("a", 80, node_port=7443, externalTrafficPolicy="Local", healthCheckNodePort=10256))
    assert not taken(state) and not state.checked


def test_a_host_port_yields_to_the_cluster_and_to_programs() -> None:
    state, wanted = node_with(), [Socket(HERE, "tcp", 7443), Socket("", "udp", 51820), Socket("", "tcp", 5432)]
    assert state.set_host(HOST._replace(host_ports=frozenset(wanted))).keys() == set(wanted[:2])
    assert state.sync_all(None).whole().maps["host_owned"].keys() == {f"{HERE} . tcp . 7443", f"{HERE} . udp . 51820"}

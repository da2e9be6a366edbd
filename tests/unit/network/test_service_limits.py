"""Goal: a Service or a namespace beyond its limits costs only itself. Method: small limits and a clock that stands
still; the elements are counted."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from knarr.network.elements import Elements, diff_elements, service_elements, split_by_port
from knarr.network.pacing import BURST_CPU_SECONDS, Pacer
from knarr.network.service_proxy import service_state
from knarr.network.service_proxy.service_limits import trim_to_limit
from knarr.network.service_proxy.service_state import ServiceState
from knarr.network.services import Backends, Endpoint, Service, ServicePort, Slice


def put(state: ServiceState, namespace: str, number: int, ports: int = 1, **spec: Any) -> None:
    spec = {"clusterIP": f"10.96.{ord(namespace)}.{number}", **spec}
    spec["ports"] = [{"name": f"p{n}", "port": n + 1} for n in range(ports)]
    state.put_service({"metadata": {"namespace": namespace, "name": str(number)}, "spec": spec}, pytest.fail)


@given(st.integers(0, 20), st.integers(1, 20), st.integers(0, 30), st.integers(1, 2000), st.booleans(), st.booleans())
def test_a_service_never_has_more_elements_than_its_limit(
    addresses: int, ports: int, endpoints: int, limit: int, affinity: bool, balanced: bool
) -> None:
    external = tuple(f"192.0.2.{n}" for n in range(addresses))
    own = tuple(ServicePort(f"p{n}", "udp", n + 1, (30000 + n) * balanced) for n in range(ports))
    options: Any = {"affinity_seconds": int(affinity), "balanced": balanced, "guarded": external * balanced}
    service = Service("d", "s", ("10.96.0.5",), external, own, **options)
    behind = tuple(Endpoint(f"10.244.0.{n}", local=n % 2 == 0, ready=n % 3 != 1) for n in range(endpoints))
    part = Slice("d", "a", "s", 4, tuple((each.name, "udp", each.port) for each in own), behind)
    fitted = trim_to_limit(service, Backends({"a": part}), limit)
    maps = service_elements(fitted.service, fitted.backends, {}).maps
    assert sum(map(len, maps.values())) <= fitted.entries <= limit
    assert bool(fitted.omitted) == (fitted.needed > limit)
    assert "services" in maps or not endpoints or limit < 250, "what fits goes on working"


def test_a_namespace_beyond_its_share_loses_only_its_newest_services(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service_state, "NAMESPACE_ENTRIES_MAX", 100)
    state = ServiceState("here")
    for namespace, number, ports in (("a", 9, 45), ("a", 1, 20), ("a", 2, 20), ("b", 1, 45)):
        put(state, namespace, number, ports)
        state.sync_all(None)
    assert state.problems.keys() == {("a", "1"), ("a", "2")}
    assert "the Services of its namespace need more than 100 entries" in state.problems["a", "1"]
    state.remove_service(("a", "9"))
    state.sync_all(None)
    assert not state.problems


def test_a_full_node_gives_each_namespace_its_minimum_until_there_is_room(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service_state, "NAMESPACE_ENTRIES_MIN", 20)
    state = ServiceState("here", entries_max=120)
    for namespace, ports in (("a", 55), ("b", 45), ("c", 5)):
        put(state, namespace, 1, ports)
        state.sync_all(None)
    assert state.problems.keys() == {("b", "1")} and "120 entries that fit on here" in state.problems["b", "1"]
    state.remove_service(("a", "1"))
    state.sync_all(None)
    assert not state.problems


def test_a_namespace_has_a_share_of_the_health_check_ports(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service_state, "NAMESPACE_HEALTH_PORTS_MAX", 1)
    state = ServiceState("here")
    for n, namespace in enumerate("aab"):
        put(state, namespace, n, type="LoadBalancer", externalTrafficPolicy="Local", healthCheckNodePort=30000 + n)
    state.sync_all(None)
    assert state.checked.keys() == {("a", "0"), ("b", "2")} and state.problems.keys() == {("a", "1")}
    state.remove_service(("a", "0"))
    state.sync_all(None)
    assert state.checked.keys() == {("a", "1"), ("b", "2")}


def test_a_namespace_that_has_used_up_its_time_delays_only_its_own_services() -> None:
    now = 0.0
    state, pacer = ServiceState("here"), Pacer(lambda: now, lambda: 0.0)
    pacer.charge("a", 2 * BURST_CPU_SECONDS)
    for ports in (1, 2, 3):
        put(state, "a", 1, ports)
    put(state, "b", 1)
    assert len(list(state.sync_round(None, pacer))) == 1 and state.dirty.keys() == {"a"}
    now = pacer.delay("a")
    assert len(list(state.sync_round(None, pacer))) == 1 and not state.dirty


def test_the_numbering_forgets_ports_that_a_service_no_longer_has() -> None:
    numbering = {"old/tcp/80 internal": [("10.244.0.2", 80)]}
    service_elements(Service("d", "s", ("10.96.0.5",), ports=(ServicePort("new", "tcp", 80),)), Backends(), numbering)
    assert not numbering


def test_a_large_change_is_split_between_ports() -> None:
    def with_endpoints(*hosts: int) -> Elements:
        ports = tuple(ServicePort(f"p{n}", "tcp", n) for n in (80, 81, 82))
        endpoints = tuple(Endpoint(f"10.244.0.{n}") for n in hosts)
        part = Slice("d", "a", "s", 4, tuple((each.name, "tcp", each.port) for each in ports), endpoints)
        return service_elements(Service("d", "s", ("10.96.0.5",), ports=ports), Backends({"a": part}), {})

    changes = diff_elements(with_endpoints(1, 2, 3).maps, set(), with_endpoints(4, 5))
    parts = split_by_port(changes, 2)
    assert parts[0].chains == changes.chains and len(parts) > 3
    assert sorted(each for part in parts for each in part.add) == sorted(changes.add)
    assert sorted(each for part in parts for each in part.delete) == sorted(changes.delete)
    assert sum(any("tcp . 81" in each[1] for each in (*part.add, *part.delete)) for part in parts) == 1

"""Ranges of Services, and the IPAddress of each Service."""

from datetime import timedelta
from typing import Any

from knarr.client.protocol import Object
from knarr.client.resources import IP_ADDRESSES, SERVICE_CIDRS, SERVICES
from knarr.controllers.services import ip_addresses, service_cidrs

from tests.unit.controllers.support import World


def put_service(w: World, name: str, address: str) -> None:
    w.put(SERVICES, {"metadata": {"name": name, "namespace": "n"}, "spec": {"clusterIP": address}})


def addresses(w: World) -> dict[str, str]:
    return {one["metadata"]["name"]: one["spec"]["parentRef"]["name"] for one in w.of(IP_ADDRESSES)}


def test_each_service_has_its_address() -> None:
    w = World(ip_addresses.CONTROLLER)
    put_service(w, "a", "10.96.0.7")
    put_service(w, "headless", "None")
    theirs = {"name": "10.96.0.9", "labels": {}}
    w.put(IP_ADDRESSES, {"metadata": theirs, "spec": {"parentRef": {"resource": "gateways", "name": "g"}}})
    w.settle()
    assert addresses(w) == {"10.96.0.7": "a", "10.96.0.9": "g"}
    labels = {"ipaddress.kubernetes.io/ip-family": "IPv4", "ipaddress.kubernetes.io/managed-by": "ipallocator.k8s.io"}
    assert w.of(IP_ADDRESSES)[1]["metadata"]["labels"] == labels
    assert w.settle() == 0
    put_service(w, "a", "10.96.0.8")
    w.settle()
    assert addresses(w) == {"10.96.0.8": "a", "10.96.0.9": "g"}
    w.remove(IP_ADDRESSES, "", "10.96.0.8")
    w.settle()
    assert "10.96.0.8" in addresses(w)
    w.remove(SERVICES, "n", "a")
    put_service(w, "b", "10.96.0.8")
    w.settle()
    assert addresses(w) == {"10.96.0.8": "b", "10.96.0.9": "g"}
    w.remove(SERVICES, "n", "b")
    w.settle()
    assert addresses(w) == {"10.96.0.9": "g"}


def test_a_second_address_comes_and_goes_with_its_family() -> None:
    def put(name: str, *ips: str) -> None:
        spec = {"clusterIP": ips[0], "clusterIPs": list(ips)}
        w.put(SERVICES, {"metadata": {"name": name, "namespace": "n"}, "spec": spec})
        w.settle()

    w = World(ip_addresses.CONTROLLER)
    put("a", "10.96.0.7")
    put("a", "10.96.0.7", "fd00::7")
    w.remove(IP_ADDRESSES, "", "fd00::7")
    w.settle()
    assert addresses(w) == {"10.96.0.7": "a", "fd00::7": "a"}
    put("a", "10.96.0.7")
    assert addresses(w) == {"10.96.0.7": "a"}
    put("b", "fd00::7", "10.96.0.8")
    assert addresses(w) == {"10.96.0.7": "a", "fd00::7": "b", "10.96.0.8": "b"}
    w.remove(SERVICES, "n", "b")
    w.settle()
    assert addresses(w) == {"10.96.0.7": "a"}


def test_a_new_range_frees_a_deleted_one_that_it_contains() -> None:
    w = World(service_cidrs.CONTROLLER, ip_addresses.CONTROLLER)
    put_range(w, "narrow", "fd00::/120")
    put_service(w, "a", "fd00::7")
    w.settle()
    w.end(w.of(SERVICE_CIDRS)[0], SERVICE_CIDRS)
    w.settle()
    w.now += timedelta(seconds=11)
    put_range(w, "wide", "fd00::/112")
    w.settle()
    assert [one["metadata"]["name"] for one in w.of(SERVICE_CIDRS)] == ["wide"]


def put_range(w: World, name: str, cidr: str, **meta: Any) -> None:
    w.put(SERVICE_CIDRS, {"metadata": {"name": name, **meta}, "spec": {"cidrs": [cidr]}})


def test_a_range_becomes_ready_and_goes_when_no_service_needs_it() -> None:
    w = World(service_cidrs.CONTROLLER, ip_addresses.CONTROLLER)
    put_range(w, "more", "10.97.0.0/24")
    w.settle()
    (found,) = w.of(SERVICE_CIDRS)
    assert ready(found) == ("True", "")
    assert found["metadata"]["finalizers"] == [service_cidrs.FINALIZER]
    put_service(w, "a", "10.97.0.7")
    w.settle()
    w.end(found, SERVICE_CIDRS)
    w.settle()
    assert ready(w.of(SERVICE_CIDRS)[0]) == ("False", "Terminating")
    w.remove(SERVICES, "n", "a")
    w.settle()
    w.now += timedelta(seconds=11)
    w.look_again("service-cidr", "/more")
    w.settle()
    assert w.of(SERVICE_CIDRS) == []


def test_a_range_within_another_one_is_not_needed() -> None:
    w = World(service_cidrs.CONTROLLER, ip_addresses.CONTROLLER)
    put_range(w, "wide", "10.97.0.0/16")
    put_range(w, "narrow", "10.97.3.0/24")
    put_service(w, "a", "10.97.3.7")
    w.settle()
    w.end(w.of(SERVICE_CIDRS)[1], SERVICE_CIDRS)
    w.settle()
    w.now += timedelta(seconds=11)
    w.look_again("service-cidr", "/narrow")
    w.settle()
    assert [one["metadata"]["name"] for one in w.of(SERVICE_CIDRS)] == ["wide"]


def ready(found: Object) -> tuple[str, str]:
    (condition,) = found["status"]["conditions"]
    return condition["status"], condition["reason"]

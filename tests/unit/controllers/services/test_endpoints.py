"""Goal: Endpoints and EndpointSlices follow Services and pods. Method: the plans for given views."""

from datetime import timedelta
from typing import Any

from knarr.client.resources import (
    ENDPOINT_SLICES,
    ENDPOINTS,
    NODES,
    PODS,
    SERVICES,
)
from knarr.controllers.services import endpoints, endpointslice, endpointslice_mirroring

from tests.unit.controllers.support import World
from tests.unit.controllers.views import meta, pod


def service(**spec: Any) -> dict[str, Any]:
    ports = [{"name": "web", "port": 80, "targetPort": "http"}]
    given = {"selector": {"app": "x"}, "ports": ports, "ipFamilies": ["IPv4"], "clusterIP": "10.96.0.5"}
    return meta("s", labels={"l": "1"}) | {"spec": given | spec}


def endpoints_world() -> World:
    w = World(endpoints.CONTROLLER, endpointslice.CONTROLLER)
    w.put(NODES, {"metadata": {"name": "n1", "labels": {"topology.kubernetes.io/zone": "z"}}})
    return w


def settle(w: World) -> int:
    """Like `World.settle`, but waits out the pauses of large Services."""
    writes = 0
    while keys := w.told():
        w.now += timedelta(seconds=1)
        writes += sum(len(w.step(*key).writes) for key in keys)
        assert writes < 1000, "the controllers do not come to rest"
    return writes


def test_endpoints_say_who_is_ready_serving_and_terminating() -> None:
    w = endpoints_world()
    w.put(SERVICES, service())
    w.put(PODS, pod("a", "10.0.0.1"))
    w.put(PODS, pod("b", "10.0.0.2", "False"))
    w.put(PODS, pod("c", "10.0.0.3", deletionTimestamp="2026-01-01T00:00:00Z"))
    w.settle()
    (made,) = w.of(ENDPOINT_SLICES)
    assert made["addressType"] == "IPv4"
    assert made["ports"] == [{"name": "web", "protocol": "TCP", "port": 8080}]
    assert made["metadata"]["labels"] == {
        "l": "1",
        "kubernetes.io/service-name": "s",
        "endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io",
    }
    told = {e["targetRef"]["name"]: tuple(e["conditions"].values()) for e in made["endpoints"]}
    assert told == {"a": (True, True, False), "b": (False, False, False), "c": (False, True, True)}
    assert {e["zone"] for e in made["endpoints"]} == {"z"}
    (old,) = w.of(ENDPOINTS)
    (subset,) = old["subsets"]
    assert [a["ip"] for a in subset["addresses"]] == ["10.0.0.1"]
    assert [a["ip"] for a in subset["notReadyAddresses"]] == ["10.0.0.2"]
    for controller in ("endpoint", "endpointslice"):
        assert w.plan(controller, "n/s").writes == []


def test_endpoints_that_somebody_keeps_are_mirrored_for_a_service_without_selector() -> None:
    """Slices follow them in place; they go with the Endpoints, and when the Service selects pods itself."""
    w = World(endpointslice_mirroring.CONTROLLER)
    ports = [{"name": "web", "port": 80, "protocol": "TCP"}]
    by_hand = meta("s", labels={"l": "1"}, annotations={"kubectl.kubernetes.io/last-applied-configuration": "{}"})
    subset = {"addresses": [{"ip": "192.0.2.1", "hostname": "h"}], "notReadyAddresses": [{"ip": "2001:db8::1"}]}
    w.put(ENDPOINTS, by_hand | {"subsets": [subset | {"ports": ports}]})
    assert w.settle() == 0, "nobody may use them yet"
    w.put(SERVICES, service(selector=None))
    assert w.settle() == 2
    v4, v6 = sorted(w.of(ENDPOINT_SLICES), key=lambda made: str(made["addressType"]))
    assert v4["endpoints"] == [{"addresses": ["192.0.2.1"], "conditions": {"ready": True}, "hostname": "h"}]
    assert v6["endpoints"] == [{"addresses": ["2001:db8::1"], "conditions": {"ready": False}}]
    assert v4["ports"] == ports and "annotations" not in v4["metadata"]
    assert v4["metadata"]["labels"] == {
        "l": "1",
        "kubernetes.io/service-name": "s",
        "endpointslice.kubernetes.io/managed-by": "endpointslicemirroring-controller.k8s.io",
    }
    changed = [{"name": "web", "port": 81, "protocol": "TCP"}]
    w.put(ENDPOINTS, by_hand | {"subsets": [{"addresses": [{"ip": "192.0.2.2"}], "ports": changed}]})
    assert w.settle() == 2, "one follows, the other goes"
    (only,) = w.of(ENDPOINT_SLICES)
    assert (only["metadata"]["name"], only["ports"]) == (v4["metadata"]["name"], changed)
    assert only["endpoints"][0]["addresses"] == ["192.0.2.2"]
    w.put(SERVICES, service())
    w.settle()
    assert w.of(ENDPOINT_SLICES) == []
    w.put(SERVICES, service(selector=None))
    w.settle()
    w.remove(ENDPOINTS, "n", "s")
    w.settle()
    assert w.of(ENDPOINT_SLICES) == []


def test_what_has_slices_already_or_is_no_endpoints_at_heart_is_not_mirrored() -> None:
    w = World(endpointslice_mirroring.CONTROLLER)
    w.put(SERVICES, service(selector=None))
    subsets = {"subsets": [{"addresses": [{"ip": "192.0.2.1"}]}]}
    w.put(ENDPOINTS, meta("s", labels={"endpointslice.kubernetes.io/skip-mirror": "true"}) | subsets)
    w.put(ENDPOINTS, meta("e", annotations={"control-plane.alpha.kubernetes.io/leader": "{}"}) | subsets)
    assert w.settle() == 0
    many = [{"ip": f"192.0.{n // 250}.{n % 250}"} for n in range(1001)]
    w.put(ENDPOINTS, meta("s") | {"subsets": [{"addresses": many}]})
    w.settle()
    assert len(w.of(ENDPOINT_SLICES)[0]["endpoints"]) == 1000
    assert [reason for reason, _ in w.events] == ["TooManyAddressesToMirror"]


def test_headless_services_have_host_names_and_unready_ones_if_asked() -> None:
    w = endpoints_world()
    w.put(SERVICES, service(clusterIP="None", publishNotReadyAddresses=True))
    w.put(PODS, pod("a", "10.0.0.1", "False", {"hostname": "a-0", "subdomain": "s"}))
    w.settle()
    (made,) = w.of(ENDPOINT_SLICES)
    assert made["endpoints"][0]["hostname"] == "a-0" and made["endpoints"][0]["conditions"]["ready"] is True
    assert made["metadata"]["labels"]["service.kubernetes.io/headless"] == ""
    assert w.of(ENDPOINTS)[0]["subsets"][0]["addresses"][0]["hostname"] == "a-0"


def test_families_and_hundreds_get_slices_of_their_own() -> None:
    w = endpoints_world()
    w.put(SERVICES, service(ipFamilies=["IPv4", "IPv6"]))
    for n in range(150):
        w.put(PODS, pod(f"p{n}", f"10.0.1.{n} fd00::{n + 1}"))
    settle(w)
    sizes = sorted((s["addressType"], len(s["endpoints"])) for s in w.of(ENDPOINT_SLICES))
    assert sizes == [("IPv4", 50), ("IPv4", 100), ("IPv6", 50), ("IPv6", 100)]
    before = {s["metadata"]["name"]: s["metadata"]["resourceVersion"] for s in w.of(ENDPOINT_SLICES)}
    w.remove(PODS, "n", "p0")
    assert settle(w) == 3, "one slice of each family, and the Endpoints"
    after = {s["metadata"]["name"]: s["metadata"]["resourceVersion"] for s in w.of(ENDPOINT_SLICES)}
    assert sum(before[name] != after[name] for name in before) == 2


def test_a_service_without_a_selector_is_left_alone() -> None:
    w = endpoints_world()
    w.put(SERVICES, service(selector=None))
    w.put(ENDPOINTS, meta("s") | {"subsets": [{"addresses": [{"ip": "1.2.3.4"}]}]})
    assert w.settle() == 0
    w.remove(SERVICES, "n", "s")
    assert w.settle() == 0, "and what others made for it too"


def test_ready_endpoints_have_the_hints_of_the_traffic_distribution() -> None:
    w = endpoints_world()
    w.put(PODS, pod("a", "10.0.0.1"))
    w.put(PODS, pod("b", "10.0.0.2", "False"))
    zone, node = {"forZones": [{"name": "z"}]}, {"forNodes": [{"name": "n1"}]}
    for distribution, hints in (
        ("PreferClose", zone),
        ("PreferSameNode", zone | node),
        ("PreferSameZone", zone),
        (None, None),
    ):
        w.put(SERVICES, service(trafficDistribution=distribution))
        w.settle()
        (made,) = w.of(ENDPOINT_SLICES)
        assert {each["targetRef"]["name"]: each.get("hints") for each in made["endpoints"]} == {"a": hints, "b": None}

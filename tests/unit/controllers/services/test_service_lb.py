"""Goal: a Service of type LoadBalancer gets the nodes' addresses, or says why not, and then nothing is written. Method:
the controller over plain dicts."""

from typing import Any

import pytest
from knarr.client.protocol import Object
from knarr.client.resources import ENDPOINT_SLICES, NODES, SERVICES
from knarr.controllers.services.service_lb import CONTROLLER
from knarr.ingress.settings import NAMESPACE

from tests.unit.controllers.support import World


def node(name: str, address: str, ready: str = "True", listening: str = "TCP/22") -> Object:
    status = {
        "conditions": [{"type": "Ready", "status": ready}],
        "addresses": [{"type": "InternalIP", "address": address}, {"type": "Hostname", "address": name}],
    }
    return {"metadata": {"name": name, "annotations": {"knarr.dev/listening": listening}}, "status": status}


def service(name: str, port: int = 80, **spec: Any) -> Object:
    spec = {"type": "LoadBalancer", "ports": [{"port": port, "protocol": "TCP"}], **spec}
    return {"metadata": {"name": name, "namespace": "d"}, "spec": spec, "status": {"loadBalancer": {}}}


def world(*services: Object) -> World:
    made = World(CONTROLLER)
    made.put(NODES, node("a", "10.0.0.1"))
    made.put(NODES, node("b", "10.0.0.2"))
    made.put(NODES, node("c", "10.0.0.3", ready="Unknown"))
    for each in services:
        made.put(SERVICES, each)
    made.settle()
    return made


def addresses(made: World, name: str) -> list[str]:
    ingress = made.objects[SERVICES, "d", name]["status"]["loadBalancer"].get("ingress") or []
    return [entry["ip"] for entry in ingress]


def change_spec(made: World, name: str, **spec: Any) -> None:
    found = made.objects[SERVICES, "d", name]
    made.put(SERVICES, found | {"spec": found["spec"] | spec})
    made.settle()


def run_pod(made: World, name: str, *nodes: str) -> None:
    metadata = {"name": name, "namespace": "d", "labels": {"kubernetes.io/service-name": name}}
    made.put(ENDPOINT_SLICES, {"metadata": metadata, "endpoints": [{"nodeName": each} for each in nodes]})
    made.settle()


def restart_controller(made: World) -> World:
    after = World(CONTROLLER)
    for (resource, _, _), each in made.objects.items():
        after.put(resource, each)
    after.settle()
    return after


def test_a_node_wakes_only_the_load_balancers() -> None:
    made = world(service("web"), service("plain", type="ClusterIP"))
    made.put(NODES, node("d", "10.0.0.4"))
    assert made.told() == [("service-lb", "d/web")]


def test_the_nodes_addresses_follow_the_nodes() -> None:
    made = world(service("web"), service("other", loadBalancerClass="x.example/lb"), service("plain", type="ClusterIP"))
    assert addresses(made, "web") == ["10.0.0.1", "10.0.0.2"]
    assert addresses(made, "other") == addresses(made, "plain") == []
    assert made.events == [("EnsuredLoadBalancer", "Ensured load balancer")]
    made.put(NODES, node("c", "10.0.0.3"))
    made.remove(NODES, "", "a")
    made.settle()
    assert addresses(made, "web") == ["10.0.0.2", "10.0.0.3"]
    plain = made.objects[SERVICES, "d", "web"]
    made.put(SERVICES, plain | {"spec": plain["spec"] | {"type": "ClusterIP"}})
    made.settle()
    assert addresses(made, "web") == []


def test_a_port_that_is_taken_leaves_a_service_pending() -> None:
    made = world(
        service("first"),
        service("second"),
        service("ssh", 22),
    )
    assert addresses(made, "first") and not addresses(made, "second") and not addresses(made, "ssh")
    said = [
        message.rpartition("balancer: ")[2] for reason, message in made.events if reason == "SyncLoadBalancerFailed"
    ]
    assert sorted(said) == [
        "port 22/TCP is taken on node a",
        "port 80/TCP is taken by Service d/first",
    ]
    before = list(made.events)
    assert made.plan("service-lb", "d/second").requeue_after == 10.0
    made.step("service-lb", "d/second")
    assert made.events == before, "it is said once"
    made.remove(SERVICES, "d", "first")
    made.step("service-lb", "d/second")
    assert addresses(made, "second") == ["10.0.0.1", "10.0.0.2"]


@pytest.mark.parametrize("taken", [22, 81], ids=["by a program", "by a Service"])
def test_a_new_port_that_is_taken_leaves_the_other_ports_open(taken: int) -> None:
    made = world(service("web"), service("other", 81))

    def served() -> list[list[int]]:
        ingress = made.objects[SERVICES, "d", "web"]["status"]["loadBalancer"]["ingress"]
        return [[port["port"] for port in entry["ports"]] for entry in ingress]

    change_spec(made, "web", ports=[{"port": 80}, {"port": taken}])
    assert served() == [[80], [80]] and addresses(made, "other") == ["10.0.0.1", "10.0.0.2"]
    assert f"port {taken}/TCP is taken" in made.events[-1][1]
    made.remove(SERVICES, "d", "other")
    for name, address in (("a", "10.0.0.1"), ("b", "10.0.0.2")):
        made.put(NODES, node(name, address, listening=""))
    made.step("service-lb", "d/web")
    assert served() == [sorted([80, taken])] * 2


def test_a_service_keeps_its_port_from_older_ones_and_leaves_a_node_whose_program_comes_later() -> None:
    made = world(service("old", 8080), service("young", 80))
    old = made.objects[SERVICES, "d", "old"]
    made.put(SERVICES, old | {"spec": old["spec"] | {"ports": [{"port": 80, "protocol": "TCP"}]}})
    made.put(NODES, node("a", "10.0.0.1", listening="TCP/22,TCP/80"))
    made.settle()
    assert addresses(made, "young") == ["10.0.0.2"] and not addresses(made, "old")


@pytest.mark.parametrize("is_from_release_4", [False, True])
@pytest.mark.parametrize("outage", ["pod", "node", "wrong port", "wrong address"])
def test_a_port_stays_with_its_owner_while_that_has_no_address(outage: str, is_from_release_4: bool) -> None:
    made = world(service("older", 81), service("owner", externalTrafficPolicy="Local"))
    run_pod(made, "owner", "a")
    change_spec(made, "older", ports=[{"port": 80}])
    if is_from_release_4:
        for each in made.of(SERVICES):
            each["status"].pop("conditions", None)
    spec = made.objects[SERVICES, "d", "owner"]["spec"]
    if outage == "pod":
        made.remove(ENDPOINT_SLICES, "d", "owner")
    elif outage == "node":
        made.put(NODES, node("a", "10.0.0.1", ready="Unknown"))
    else:
        mistake = {"ports": [{"port": 80}, {"port": 22}]} if outage == "wrong port" else {"loadBalancerIP": "10.9.9.9"}
        made.objects[SERVICES, "d", "owner"]["spec"] = spec | mistake
    made = restart_controller(restart_controller(made))
    assert (addresses(made, "owner"), addresses(made, "older")) == (["10.0.0.1"] * (outage == "wrong port"), [])
    made.put(NODES, node("a", "10.0.0.1"))
    run_pod(made, "owner", "a")
    change_spec(made, "owner", **spec, loadBalancerIP=None)
    assert (addresses(made, "owner"), addresses(made, "older")) == (["10.0.0.1"], [])


@pytest.mark.parametrize("change", [{"ports": [{"port": 82}]}, {"ports": [{"port": 22}]}, {"type": "ClusterIP"}])
def test_a_service_has_a_free_port_before_its_first_pod_and_until_it_gives_it_up(change: Object) -> None:
    made = world(service("older", 81), service("owner", externalTrafficPolicy="Local"))
    change_spec(made, "older", ports=[{"port": 80}])
    assert addresses(made, "older") == []
    change_spec(made, "owner", **change)
    assert addresses(restart_controller(made), "older") == ["10.0.0.1", "10.0.0.2"]


def test_a_port_that_an_earlier_release_has_given_away_is_not_taken_back() -> None:
    made = world(service("older", externalTrafficPolicy="Local"), service("serving"))
    ingress = [{"ip": "10.0.0.1", "ports": [{"port": 80, "protocol": "TCP"}]}]
    made.objects[SERVICES, "d", "serving"]["status"] = {"loadBalancer": {"ingress": ingress}}
    made = restart_controller(made)
    run_pod(made, "older", "a")
    assert (addresses(made, "serving"), addresses(made, "older")) == (["10.0.0.1", "10.0.0.2"], [])


def test_an_older_service_does_not_get_the_ports_of_ingress_while_traefik_has_no_pod() -> None:
    made = world(service("old", 8080))
    metadata = {"name": "traefik", "namespace": NAMESPACE}
    made.put(SERVICES, service("traefik", externalTrafficPolicy="Local") | {"metadata": metadata})
    made.put(SERVICES, made.objects[SERVICES, "d", "old"] | {"spec": service("old")["spec"]})
    made.settle()
    assert not addresses(made, "old")


def test_local_traffic_is_balanced_by_the_nodes_that_have_endpoints() -> None:
    made = world(service("web", externalTrafficPolicy="Local"))
    assert addresses(made, "web") == []
    endpoints = [{"addresses": ["10.244.0.2"], "nodeName": "b"}]
    endpoints.append({"addresses": ["10.244.0.3"], "nodeName": "a", "conditions": {"ready": False}})
    labels = {"kubernetes.io/service-name": "web"}
    made.put(ENDPOINT_SLICES, {"metadata": {"name": "s", "namespace": "d", "labels": labels}, "endpoints": endpoints})
    made.settle()
    assert addresses(made, "web") == ["10.0.0.2"]


def test_a_service_that_is_being_deleted_gets_no_used_port() -> None:
    made = world(service("web"))
    web = made.objects[SERVICES, "d", "web"]
    deleted = web["metadata"] | {"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": ["example.com/keep"]}
    made.put(SERVICES, web | {"metadata": deleted, "spec": service("web", 22)["spec"]})
    made.settle()
    assert addresses(made, "web") == []


def test_the_node_port_of_another_service_is_taken() -> None:
    made = world(
        service("other", type="NodePort", ports=[{"port": 80, "nodePort": 30080}]),
        service("web", 30080),
        service("own", ports=[{"port": 30081, "nodePort": 30081}]),
    )
    assert not addresses(made, "web") and addresses(made, "own")


def test_a_node_that_only_cannot_start_pods_keeps_its_address() -> None:
    for reason, is_listed in (("PodsCannotStart", True), ("KubeletNotReady", False)):
        made = world(service("web"))
        conditions = [{"type": "Ready", "status": "False", "reason": reason}]
        for each in [found for key, found in made.objects.items() if key[0] == NODES]:
            made.put(NODES, each | {"status": each["status"] | {"conditions": conditions}})
        made.settle()
        assert bool(addresses(made, "web")) == is_listed

"""Goal: a port that something else has is found before a release, and a release's own ports are free.
Method: prepared lists of objects."""

import socket

import pytest
from knarr.releasing import free_ports


def node(listening="TCP/22", **annotations):
    metadata = {"name": "one", "annotations": {"knarr.dev/listening": listening, **annotations}}
    addresses = [{"type": "InternalIP", "address": "127.0.0.1"}]
    status = {"conditions": [{"type": "Ready", "status": "True"}], "addresses": addresses}
    return {"kind": "Node", "metadata": metadata, "status": status}


def balancer(name, *ports, address="", namespace="shop", **port_fields):
    spec = {"type": "LoadBalancer", "ports": [{"port": each, **port_fields} for each in ports]}
    status = {"loadBalancer": {"ingress": [{"ip": address}] if address else []}}
    metadata = {"name": name, "namespace": namespace}
    return {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec, "status": status}


def served(name, *ports, **rest):
    return balancer(name, *ports, address="127.0.0.1", **rest)


def pod_spec(number, address=""):
    return {"containers": [{"ports": [{"containerPort": 80, "hostPort": number, "hostIP": address}]}]}


def workload(number, address=""):
    spec = {"selector": {"matchLabels": {"app": "web"}}, "template": {"spec": pod_spec(number, address)}}
    metadata = {"name": "web", "namespace": "shop"}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec}


@pytest.fixture
def taken(monkeypatch):
    def check(items, present, leaving=()):
        def list_all(http, resource, *_, **__):
            return [each for each in present if each["kind"] == resource.kind]

        monkeypatch.setattr(free_ports, "list_all", list_all)
        return [each.text for each in free_ports.taken_ports(None, items, leaving)]

    return check


@pytest.mark.parametrize(
    ("items", "present", "problem"),
    [
        ([balancer("web", 80)], [node()], ""),
        ([balancer("web", 80)], [node(), served("web", 80)], ""),
        ([balancer("web", 80)], [node(), served("admin", 80)], "port 80 is taken by the Service shop/admin"),
        ([balancer("web", 80)], [node(), served("admin", 80, protocol="UDP")], ""),
        (
            [balancer("web", 80)],
            [node(), served("traefik", 80, namespace="knarr-ingress")],
            "port 80 is taken by the ingress",
        ),
        ([balancer("web", 22)], [node()], "port 22 is taken by a program on the node one"),
        ([balancer("web", 22)], [node(), served("web", 22)], ""),
        ([balancer("web", 22)], [node(**{"knarr.dev/pool-subnet": "192.0.2.0/24"})], ""),
        ([balancer("web", 22)], [node(), balancer("admin", 22, address="192.0.2.7")], ""),
        ([balancer("web", 80), balancer("api", 80)], [node()], "port 80 is taken by the Service shop/web"),
        ([balancer("web", 81), balancer("api", 80)], [node(), served("web", 80)], ""),
        ([workload(22)], [node()], "port 22 is taken by a program on the node one"),
        ([workload(80)], [node("TCP/80"), {"kind": "Pod", "spec": pod_spec(80)}], ""),
    ],
)
def test_only_the_ports_of_others_are_taken(taken, items, present, problem):
    assert taken(items, present) == [problem] * bool(problem)


def test_the_port_of_a_removed_service_is_free(taken):
    old = served("old", 80)
    assert taken([balancer("new", 80)], [node(), old], leaving=[old]) == []


def test_a_program_on_the_loopback_address_of_this_machine_is_found(taken):
    with socket.create_server(("127.0.0.1", 0)) as server:
        number = server.getsockname()[1]
        local = [workload(number, "127.0.0.1")]
        assert taken(local, [node()]) == [f"port {number} is taken by a program on the node one"]
    assert taken(local, [node()]) == []

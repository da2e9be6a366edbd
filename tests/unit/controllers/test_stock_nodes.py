"""What kubeadm and kube-proxy need of a cluster: a signed cluster-info, and endpoints of kube-dns."""

import base64
from datetime import timedelta
from typing import Any

import pytest
from knarr.client.resources import CONFIG_MAPS, ENDPOINT_SLICES, NODES, SECRETS, SERVICES
from knarr.codec import yaml_load_all
from knarr.controllers.access import bootstrap_signer
from knarr.controllers.services import dns_endpoints

from tests.unit.controllers.support import World

SETTINGS = {"root_ca": "PEM", "server_url": "https://192.0.2.1:6443"}


def token(id: str = "joshua", namespace: str = "kube-system", **more: str) -> dict[str, Any]:
    values = {"token-id": id, "token-secret": "my voice is my passcode", "usage-bootstrap-signing": "true"} | more
    return {
        "metadata": {"name": f"bootstrap-token-{id}", "namespace": namespace},
        "type": "bootstrap.kubernetes.io/token",
        "data": {key: base64.b64encode(value.encode()).decode() for key, value in values.items()},
    }


def test_a_users_cluster_info_keeps_its_data_and_is_signed_as_by_kubernetes() -> None:
    """The values are those of k8s.io/cluster-bootstrap's own test."""
    w = World(bootstrap_signer.CONTROLLER, settings=SETTINGS)
    data = {"kubeconfig": "Hello from the other side. I must have called a thousand times.", "other": "stays"}
    metadata = {"name": "cluster-info", "namespace": "kube-public"}
    w.put(CONFIG_MAPS, {"metadata": metadata, "data": data | {"jws-kubeconfig-gone00": "x"}})
    w.put(SECRETS, token())
    w.settle()
    signature = "eyJhbGciOiJIUzI1NiIsImtpZCI6Impvc2h1YSJ9..VShe2taLd-YTrmWuRkcL_8QTNDHYxQIEBsAYYiIj1_8"
    assert w.of(CONFIG_MAPS)[0]["data"] == data | {"jws-kubeconfig-joshua": signature}


def test_cluster_info_is_signed_until_the_token_expires() -> None:
    w = World(bootstrap_signer.CONTROLLER, settings=SETTINGS)
    w.put(SECRETS, token(expiration="2026-01-01T01:00:00Z"))
    w.settle()
    data = w.of(CONFIG_MAPS)[0]["data"]
    assert data.keys() == {"kubeconfig", "jws-kubeconfig-joshua"}
    cluster = yaml_load_all(data["kubeconfig"])[0]["clusters"][0]["cluster"]
    assert cluster == {"server": "https://192.0.2.1:6443", "certificate-authority-data": "UEVN"}
    assert w.plan("bootstrap-signer", "/kube-system").requeue_after == pytest.approx(3600, abs=1)
    w.now += timedelta(hours=1)
    w.step("bootstrap-signer", "/kube-system")
    assert w.of(CONFIG_MAPS)[0]["data"].keys() == {"kubeconfig"}


@pytest.mark.parametrize(
    "secret",
    [
        token(namespace="kube-public"),
        token(expiration="tomorrow"),
        token(expiration="2030-01-01T00:00:00"),
        token(**{"usage-bootstrap-signing": "false"}),
        token(**{"token-id": "other0"}),
        token(**{"token-secret": ""}),
    ],
)
def test_an_unfit_token_signs_nothing(secret: dict[str, Any]) -> None:
    w = World(bootstrap_signer.CONTROLLER, settings=SETTINGS)
    w.put(SECRETS, secret)
    assert w.settle() == 0


def node(name: str, cidr: str, *, master: bool = True, agent: bool = True, ready: str = "True") -> dict[str, Any]:
    labels = {"node-role.kubernetes.io/control-plane": ""} if master else {}
    annotations = {"knarr.dev/listening": "TCP/6443"} if agent else {}
    return {
        "metadata": {"name": name, "labels": labels, "annotations": annotations},
        "spec": {"podCIDR": cidr},
        "status": {"conditions": [{"type": "Ready", "status": ready}]},
    }


def test_the_masters_are_the_endpoints_of_kube_dns() -> None:
    def endpoints() -> list[tuple[list[str], bool]]:
        w.settle()
        return [
            (each["addresses"], each["conditions"]["ready"]) for s in w.of(ENDPOINT_SLICES) for each in s["endpoints"]
        ]

    w = World(dns_endpoints.CONTROLLER)
    service = {"metadata": {"name": "kube-dns", "namespace": "kube-system"}}
    w.put(SERVICES, service)
    w.put(NODES, node("a", "10.244.1.0/24"))
    w.put(NODES, node("worker", "10.244.2.0/24", master=False))
    w.put(NODES, node("stock", "10.244.3.0/24", agent=False))
    assert endpoints() == [(["10.244.1.0"], True)]
    w.remove(ENDPOINT_SLICES, "kube-system", w.of(ENDPOINT_SLICES)[0]["metadata"]["name"])
    assert endpoints() == [(["10.244.1.0"], True)]
    w.put(NODES, node("a", "10.244.1.0/24", ready="Unknown"))
    assert endpoints() == [(["10.244.1.0"], False)]
    w.put(SERVICES, service | {"spec": {"selector": {"k8s-app": "kube-dns"}}})
    w.look_again("dns-endpoints", "/a")
    assert endpoints() == []

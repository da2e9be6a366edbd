"""Goal: a node cannot shed its taints by deleting its Node and registering again. Method: a server without
controllers, and clients with the certificates of nodes."""

from dataclasses import replace

import pytest
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from knarr import Client, Cluster
from knarr.apiserver import hosts
from knarr.apiserver.routes.join import LEAVE, node_certificate_specs
from knarr.client.errors import ApiError, Forbidden
from knarr.client.kubeconfig import load_kubeconfig
from knarr.errors import StatusError
from knarr.kits.crypto.certificates import find_ca_for_key, make_key, pem_of, pem_of_key, sign

TAINTS = [{"key": "untrusted", "effect": "NoSchedule"}]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(controllers=()) as cluster:
        yield cluster


@pytest.fixture
def name(cluster, request):
    """The name of a new Node with a taint."""
    name = request.node.name.rpartition("_")[2]
    cluster.client.create(node(name) | {"spec": {"taints": TAINTS}})
    return name


@pytest.fixture
def agent(cluster, name):
    pki = cluster.kubeconfig.parent / "pki"
    ca_key, key = load_pem_private_key((pki / "ca.key").read_bytes(), None), make_key()
    authority = find_ca_for_key((pki / "ca.crt").read_text(), ca_key)
    signed = sign(node_certificate_specs(name, "127.0.0.1")[0], key.public_key(), authority, ca_key)
    admin = load_kubeconfig(cluster.kubeconfig)
    with Client.sync(replace(admin, certificate=pem_of(signed).encode(), key=pem_of_key(key), files=None)) as client:
        yield client


def node(name):
    return {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}}


def leave(client, name):
    client.http.call("POST", LEAVE, None, {"name": name})


def is_tainted(cluster, name):
    return TAINTS[0] in cluster.client.get("node", name)["spec"]["taints"]


def test_a_node_may_only_leave_for_good(cluster, agent, name):
    with pytest.raises(Forbidden):
        agent.http.call("DELETE", f"/api/v1/nodes/{name}")
    leave(agent, name)
    assert name not in [each.metadata.name for each in cluster.client.list("nodes")]
    with pytest.raises(ApiError) as refusal:
        agent.http.call("POST", "/api/v1/nodes", None, node(name))
    assert refusal.value.code == 401


def test_a_node_keeps_its_taints_until_it_is_revoked(cluster, agent, name, monkeypatch):
    def fail(*_arguments):
        raise StatusError.internal("the store is full")

    monkeypatch.setattr(hosts, "revoke_certificates", fail)
    with pytest.raises(ApiError, match="the store is full"):
        leave(agent, name)
    assert is_tainted(cluster, name)


def test_a_node_cannot_leave_with_a_credential_that_is_not_revocable(cluster, name):
    headers = {"Impersonate_User": f"system:node:{name}", "Impersonate_Group": "system:nodes"}
    connection = load_kubeconfig(cluster.kubeconfig).with_headers(**headers)
    with Client.sync(connection) as client, pytest.raises(Forbidden, match="knarr host remove"):
        leave(client, name)
    assert is_tainted(cluster, name)

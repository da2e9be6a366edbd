"""Goal: a NetworkPolicy decides who can connect to real pods. Method: a server and clients in two namespaces on one
node; after each change of the policies, every client tries to connect. What a policy means for the pods of other
nodes follows from the same addresses (tests/unit/network/test_policies.py)."""

import json
from collections.abc import Iterator
from typing import Any

import pytest
from knarr.tenants import objects
from knarr.tenants.settings import Tenant

from tests.support.clusters import eventually, run
from tests.support.hosts import HostCluster

CLIENTS = {"friend": "inside", "stranger": "inside", "guest": "outside"}
SERVE = "mkdir -p /w; cd /w; echo hello > index.html; httpd -p 9090; exec httpd -f -p 8080"


def pod(name: str, script: str, **container: Any) -> dict[str, Any]:
    made = {"name": "c", "image": "knarr.dev/busybox:1", "command": ["sh", "-c", script], **container}
    spec = {"containers": [made], "terminationGracePeriodSeconds": 0}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}}, "spec": spec}


@pytest.fixture
def server(real: HostCluster) -> Iterator[str]:
    """The server's address."""
    try:
        for namespace in ("inside", "outside"):
            real.ok("create", "namespace", namespace)
        probe = {"httpGet": {"port": 8080, "path": "/"}, "periodSeconds": 1, "failureThreshold": 1}
        ports = [{"name": "web", "containerPort": 8080}]
        create(real, "inside", pod("server", SERVE, readinessProbe=probe, ports=ports))
        for name, namespace in CLIENTS.items():
            create(real, namespace, pod(name, "exec sleep 1000"))
        for namespace in ("inside", "outside"):
            real.ok("wait", "pod", "--all", "--for=condition=Ready", "-n", namespace, "--timeout=120s")
        yield real.ok("get", "pod", "server", "-n", "inside", "-o", "jsonpath={.status.podIP}")
    finally:
        real.ok("delete", "namespace", "inside", "outside")


def create(cluster: HostCluster, namespace: str, item: dict[str, Any]) -> None:
    cluster.ok("create", "-n", namespace, "-f", "-", stdin=json.dumps(item))


def reaches(cluster: HostCluster, client: str, address: str, port: int = 8080) -> bool:
    command = ["timeout", "1", "wget", "-q", "-O", "-", f"http://{address}:{port}/"]
    return cluster.kubectl("exec", "-n", CLIENTS[client], client, "--", *command).out == "hello\n"


def who_reaches(cluster: HostCluster, address: str, port: int = 8080) -> set[str]:
    return {client for client in CLIENTS if reaches(cluster, client, address, port)}


def test_policies_decide_who_connects(real: HostCluster, server: str) -> None:
    def policy(name: str, **spec: Any) -> None:
        body = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": name}, "spec": spec}
        create(real, "inside", body)

    eventually(lambda: who_reaches(real, server) == set(CLIENTS))
    guarded = run(*real.prefix, "nft", "list", "set", "bridge", "knarr-policies", "addresses").out
    assert server in guarded, "no pod can forge its address, even before the first policy"

    only_server = {"matchLabels": {"app": "server"}}
    policy("closed", podSelector=only_server)
    assert eventually(lambda: who_reaches(real, server) == set())
    real.ok("wait", "pod/server", "--for=condition=Ready", "-n", "inside", "--timeout=120s")  # the node still probes it
    shown = real.ok("get", "networkpolicies", "-n", "inside").splitlines()
    assert [line.split()[:2] for line in shown] == [["NAME", "POD-SELECTOR"], ["closed", "app=server"]]

    friends = [{"podSelector": {"matchLabels": {"app": "friend"}}}]
    policy("friends", podSelector=only_server, ingress=[{"from": friends, "ports": [{"port": "web"}]}])
    assert eventually(lambda: who_reaches(real, server) == {"friend"})
    assert who_reaches(real, server, 9090) == set()

    real.ok("label", "namespace", "outside", "team=guests")
    guests = [{"namespaceSelector": {"matchLabels": {"team": "guests"}}}]
    policy("guests", podSelector=only_server, ingress=[{"from": guests}])
    assert eventually(lambda: who_reaches(real, server) == {"friend", "guest"})
    eventually(lambda: who_reaches(real, server, 9090) == {"guest"})

    policy("quiet", podSelector={"matchLabels": {"app": "friend"}}, policyTypes=["Egress"])
    assert eventually(lambda: who_reaches(real, server) == {"guest"})
    assert "10.96.0.1" in real.ok(
        "exec", "-n", "inside", "friend", "--", "nslookup", "kubernetes.default.svc.cluster.local"
    )

    early = pod("early", f"timeout 1 wget -q -O - http://{server}:8080/ || echo blocked; exec sleep 1000")
    policy("early", podSelector={"matchLabels": {"app": "early"}}, policyTypes=["Egress"])
    policy("open", podSelector=only_server, ingress=[{}])
    assert eventually(lambda: reaches(real, "stranger", server))
    create(real, "inside", early)
    first = eventually(lambda: real.kubectl("logs", "-n", "inside", "early").out)
    assert "hello" not in first, "a new pod is isolated from its first packet"
    assert server in run(*real.prefix, "nft", "list", "set", "bridge", "knarr-policies", "addresses").out
    eventually(lambda: server in run(*real.prefix, "nft", "list", "map", "inet", "knarr-connections", "pods").out)
    assert 'iifname "knarr0"' in run(*real.prefix, "nft", "list", "table", "ip6", "knarr-link-local").out

    real.ok("delete", "networkpolicies", "--all", "-n", "inside")
    assert eventually(lambda: who_reaches(real, server) == set(CLIENTS))

    for namespace in ("inside", "outside"):
        create(real, namespace, objects.reach_policy(Tenant(namespace)))
    to_all = {"podSelector": {}, "policyTypes": ["Egress"], "egress": [{}]}
    create(real, "outside", objects.reach_policy(Tenant("outside")) | {"metadata": {"name": "all"}, "spec": to_all})
    assert eventually(lambda: who_reaches(real, server) == {"friend", "stranger"}), "a tenant cannot widen its reach"
    real.ok("apply", "-f", "-", stdin=json.dumps(objects.reach_policy(Tenant("outside", reach=["inside"]))))
    assert eventually(lambda: reaches(real, "guest", server))
    real.ok("delete", "networkpolicies", "--all", "-n", "inside")
    real.ok("delete", "networkpolicies", "--all", "-n", "outside")

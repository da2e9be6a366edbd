"""Goal: pods can reach each other, Services and DNS names from every host, and see the same source addresses as in
Kubernetes.

Method: a cluster of three nodes, each a network namespace with real containers. Two share a segment; a router that
knows nothing about pods is between them and the third. A page in a pod on each node shows the client's address.
The cluster begins with IPv4 alone. One test adds IPv6, which the others must not mind.
"""

import json
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from ipaddress import ip_address, ip_network
from pathlib import Path
from typing import Any

import pytest
from knarr.kits.oci import Archive, add_file
from knarr.kits.system import netns

from tests.support.clusters import eventually, logs, run
from tests.support.hosts import HostCluster, hosts, ipv6_of, routed
from tests.support.nodes import joined
from tests.support.who_page import PAGE, SCRIPT

PORT = 6443
NODES = ("near", "next", "far")
ADDED_RANGE = "10.250.0.0/22"
IPV6_PODS, IPV6_SERVICES = "fd6b:1::/56", "fd6b:2::/112"
ECHO_PORT = 9000


@dataclass
class Network:
    """The cluster, its hosts by node with their namespaces and addresses, and one more host that is no node."""

    cluster: HostCluster
    hosts: dict[str, HostCluster]
    namespaces: dict[str, str]
    addresses: dict[str, str]
    outside: str
    pods: dict[str, str]

    def fetch(self, node: str, url: str) -> str:
        """The response that a pod on that node gets; "" for none."""
        done = self.cluster.kubectl("exec", node, "--", "timeout", "3", "wget", "-q", "-O", "-", url)
        return done.out if done.code == 0 else ""

    def fetch_from(self, namespace: str, url: str) -> str:
        command = ["ip", "netns", "exec", namespace, "curl", "-s", "-m", "3", url]
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def who_pod(name: str, node: str, app: str, host_port: int) -> dict[str, Any]:
    container = {
        "name": "c",
        "image": "knarr.dev/busybox:1",
        "command": ["sh", "-c", f"nc -ll -p {ECHO_PORT} -e cat & {SCRIPT}"],
        "readinessProbe": {"httpGet": {"path": "/large", "port": 8080}, "periodSeconds": 1, "timeoutSeconds": 60},
        "ports": [{"containerPort": 8080, "hostPort": host_port}],
        "env": [
            {"name": each, "valueFrom": {"fieldRef": {"fieldPath": f"status.{each}"}}} for each in ("podIPs", "hostIPs")
        ],
    }
    spec = {"nodeName": node, "containers": [container], "terminationGracePeriodSeconds": 0}
    metadata = {"name": name, "labels": {"app": app, "on": node}}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


@pytest.fixture(scope="module")
def network(tmp_path_factory: pytest.TempPathFactory, images: Path) -> Iterator[Network]:
    with ExitStack() as stack:
        made = stack.enter_context(hosts(4, ipv6=True))
        names = [name for name, _ in made]
        addresses = [address for _, address in made]
        addresses[2] = stack.enter_context(routed(names[2], [names[0], names[1], names[3]], ipv6=True))
        folder = tmp_path_factory.mktemp("network")
        flags = ("--cluster-cidr", "10.244.0.0/23")
        cluster = HostCluster(folder / "near", addresses[0], PORT, "cri", flags, node=NODES[0], namespace=names[0])
        stack.callback(lambda: cluster.down("--purge"))
        done = cluster.up()
        assert done.code == 0, done.err + logs(cluster)
        nodes = {NODES[0]: cluster}
        for name, namespace, address in zip(NODES[1:], names[1:], addresses[1:3], strict=False):
            if name == "far":  # the configured range is full, so all tests also cover an added one
                eventually(lambda: "2 of 2 node ranges for pods are taken" in cluster.knarr("status").out)
                done = cluster.knarr("ranges", "add", ADDED_RANGE)
                assert done.code == 0, done.err
            nodes[name] = stack.enter_context(joined(cluster, folder / name, name, address, namespace))
        eventually(lambda: len(cluster.json("get", "nodes")["items"]) == 3)
        cluster.ok("wait", "--for=condition=Ready", "nodes", "--all", "--timeout=120s")
        done = cluster.knarr("image", "load", images)
        assert done.code == 0, done.err
        for name in NODES:
            cluster.ok("create", "-f", "-", stdin=json.dumps(who_pod(name, name, "who", 8088)))
        cluster.ok("wait", "--for=condition=Ready", "pods", "--all", "--timeout=120s")
        pods = {pod["metadata"]["name"]: pod["status"]["podIP"] for pod in cluster.json("get", "pods")["items"]}
        yield Network(
            cluster,
            nodes,
            dict(zip(NODES, names, strict=False)),
            dict(zip(NODES, addresses, strict=False)),
            names[3],
            pods,
        )


def expose(network: Network, name: str, on: str = "", **spec: Any) -> dict[str, Any]:
    """A Service for all pods, or for the one on that node."""
    selector = {"app": "who"} | ({"on": on} if on else {})
    body = {"type": "NodePort", "selector": selector, "ports": [{"port": 80, "targetPort": 8080}], **spec}
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": body}
    made: dict[str, Any] = json.loads(network.cluster.ok("create", "-f", "-", "-o", "json", stdin=json.dumps(service)))
    return made["spec"]


def test_a_node_gets_a_part_of_the_added_range_once_the_first_is_full(network: Network) -> None:
    assert network.pods["far"].startswith("10.250.")
    listed = [line.split() for line in network.cluster.knarr("ranges", "list").out.splitlines()[:3]]
    assert listed == [["RANGE", "NODES", "CAPACITY"], ["10.244.0.0/23", "2", "2"], [ADDED_RANGE, "1", "4"]]
    assert "node ranges" not in network.cluster.knarr("status").out


def test_pods_reach_each_other_by_their_own_addresses(network: Network) -> None:
    ranges = {
        node["metadata"]["name"]: node["spec"]["podCIDR"] for node in network.cluster.json("get", "nodes")["items"]
    }
    assert len(set(ranges.values())) == 3
    for node, address in network.pods.items():
        assert ip_address(address) in ip_network(ranges[node])
        for other, target in network.pods.items():
            said = eventually(lambda n=node, t=target: network.fetch(n, f"http://{t}:8080/cgi-bin/who"))
            assert said == f"{other} {address}"
            eventually(lambda n=node, t=target: len(network.fetch(n, f"http://{t}:8080/large")) == PAGE)
    for name, namespace in network.namespaces.items():
        for other, target in network.pods.items():
            said = eventually(lambda n=namespace, t=target: network.fetch_from(n, f"http://{t}:8080/cgi-bin/who"))
            assert said.startswith(other), f"from the host {name}: {said!r}"


def test_services_and_names_work_from_every_host(network: Network) -> None:
    for on in NODES:
        address = expose(network, f"to-{on}", on)["clusterIP"]
        for node, own in network.pods.items():
            for url in (f"http://to-{on}", f"http://to-{on}.default.svc.cluster.local", f"http://{address}"):
                said = eventually(lambda n=node, u=url: network.fetch(n, f"{u}/cgi-bin/who"))
                assert said == f"{on} {own}" or (on == node and said.startswith(on)), "a pod's address is kept"
        for name, namespace in network.namespaces.items():
            said = eventually(lambda n=namespace, a=address: network.fetch_from(n, f"http://{a}/cgi-bin/who"))
            assert said.startswith(f"{on} "), f"from the host {name}: {said!r}"


def test_node_ports_keep_the_clients_address_where_asked_to(network: Network) -> None:
    bridge = network.addresses["near"].rpartition(".")[0]
    client = next(a["local"] for a in addresses_of(network.outside) if a["local"].startswith(bridge))
    anywhere = expose(network, "anywhere", "next")["ports"][0]["nodePort"]
    here = expose(network, "here", "next", externalTrafficPolicy="Local")["ports"][0]["nodePort"]
    for name, address in network.addresses.items():
        said = eventually(lambda a=address: network.fetch_from(network.outside, f"http://{a}:{anywhere}/cgi-bin/who"))
        assert said.startswith("next ") and client not in said, f"by {name}: answered by way of it"
        url = f"http://{address}:{here}/cgi-bin/who"
        said = eventually(lambda n=name, u=url: network.fetch(n, u))
        assert said.startswith("next "), f"a pod on {name} is led there by its node"
        assert network.fetch_from(network.outside, url) == (f"next {client}" if name == "next" else "")


def test_images_are_on_the_nodes_asked_for_until_they_are_removed(
    network: Network, images: Path, tmp_path: Path
) -> None:
    """The image that all pods here run was also loaded with `knarr image load`."""

    def nodes_with(name: str) -> set[str]:
        return {
            node["metadata"]["name"]
            for node in network.cluster.json("get", "nodes")["items"]
            if any(name in image["names"] for image in node["status"].get("images", []))
        }

    def load(content: bytes, *flags: str) -> str:
        archive = Archive()
        archive.image("docker.io/library/web:1", [archive.layer(lambda tar: add_file(tar, "page", content))])
        archive.write(tmp_path / "web.tar")
        done = network.cluster.knarr("image", "load", tmp_path / "web.tar", *flags)
        assert done.code == 0, done.err
        return done.err

    name = "docker.io/library/web:1"
    assert load(b"one", "--node", "far").endswith(f"{name} is on its nodes\n")
    assert "next" not in nodes_with(name)
    assert load(b"two").endswith(f"{name} is on all nodes\n")
    listed = network.cluster.knarr("image", "list").out.splitlines()
    assert sorted(line.split()[0] for line in listed) == ["IMAGE", name, "knarr.dev/busybox:1"]
    assert all(line.endswith("3/3") for line in listed[1:])
    assert network.cluster.knarr("image", "remove", "web:1").code == 0
    eventually(lambda: nodes_with(name) == set())
    done = network.cluster.knarr("image", "remove", "web:1")
    assert (done.code, done.err.splitlines()[0]) == (1, "error: image web:1 was not loaded")


def test_the_network_recovers_from_a_flush_and_a_firewall_that_denies(network: Network) -> None:
    expose(network, "again", "next")
    host, address = network.hosts["next"], network.addresses["next"]
    damage = """
        nft flush ruleset; ip route flush proto 107; ip link delete knarr0; ip link delete knarr-dns
        sysctl -w net.ipv4.ip_forward=0 net.bridge.bridge-nf-call-iptables=0
        """
    firewall = """
        iptables -A INPUT -i lo -j ACCEPT; iptables -A INPUT -i eth0 -j ACCEPT
        iptables -P INPUT DROP; iptables -P FORWARD DROP
        """
    try:
        for each, script in ((host, damage + firewall), (network.cluster, firewall)):
            done = run(*each.prefix, "sh", "-ec", script)
            assert done.code == 0, done.err
        for node in NODES:
            eventually(lambda n=node: network.fetch(n, "http://again/cgi-bin/who").startswith("next "))
        eventually(lambda: network.fetch_from(network.outside, f"http://{address}:8088/cgi-bin/who"))
        far = f"http://{network.addresses['far']}:8088/cgi-bin/who"
        eventually(lambda: network.fetch("next", far) == f"far {address}")  # masqueraded

        def connects(target: str, port: str) -> bool:
            return network.cluster.kubectl("exec", "near", "--", "nc", "-w", "1", target, port, "-e", "true").code == 0

        eventually(lambda: connects("kubernetes", "443"))
        assert not connects(network.addresses["near"], "10250"), "the host's other ports stay closed"
    finally:
        for each in (host, network.cluster):
            run(*each.prefix, "sh", "-c", "iptables -P INPUT ACCEPT; iptables -P FORWARD ACCEPT")


def test_a_running_cluster_gets_ipv6_and_keeps_its_connections(network: Network) -> None:
    cluster = network.cluster
    echo = expose(network, "echo", "far", type="ClusterIP", ports=[{"port": ECHO_PORT}])["clusterIP"]
    with eventually(lambda: connect_from(network.namespaces["near"], echo, ECHO_PORT)) as connection:
        assert is_echoed(connection)
        add_ipv6(network)
        for node in NODES:
            cluster.ok("create", "-f", "-", stdin=json.dumps(who_pod(f"{node}6", node, "who6", 8086)))
        cluster.ok("wait", "--for=condition=Ready", "pods", "--selector=app=who6", "--timeout=120s")
        statuses = {pod["metadata"]["name"]: pod["status"] for pod in cluster.json("get", "pods")["items"]}
        pods = {node: [each["ip"] for each in statuses[f"{node}6"]["podIPs"]] for node in NODES}
        for node in NODES:
            assert statuses[node]["podIPs"] == [{"ip": network.pods[node]}], "an older pod stays as it is"
        check_what_pods_know(network, pods)
        check_ipv6_paths(network, pods)
        check_dual_stack_service(network, pods)
        assert is_echoed(connection)


def connect_from(namespace: str, address: str, port: int) -> socket.socket | None:
    with open(f"/run/netns/{namespace}") as file, netns.inside_namespace(file.fileno()):
        try:
            connection = socket.create_connection((address, port), timeout=3)
        except OSError:
            return None
    connection.settimeout(120)
    return connection


def is_echoed(connection: socket.socket) -> bool:
    connection.sendall(b"!")
    return connection.recv(1) == b"!"


def add_ipv6(network: Network) -> None:
    """Returns once each node gives new pods both addresses, which it says by how others can reach them."""
    done = network.cluster.knarr("ranges", "add", IPV6_PODS, "--services", IPV6_SERVICES)
    assert done.code == 0, done.err

    def addresses() -> dict[str, list[str]]:
        return {
            node["metadata"]["name"]: [each["address"] for each in node["status"]["addresses"]]
            for node in network.cluster.json("get", "nodes")["items"]
            if "ipv6" in node["metadata"]["annotations"]["knarrPodLink"]
        }

    expected = {node: [address, ipv6_of(address), node] for node, address in network.addresses.items()}
    eventually(lambda: addresses() == expected)


def check_what_pods_know(network: Network, pods: dict[str, list[str]]) -> None:
    ipv4, ipv6 = pods["far"]
    host = network.addresses["far"]
    said = network.cluster.ok("exec", "far6", "--", "sh", "-c", "echo $podIPs $hostIPs; tail -n 2 /etc/hosts")
    assert said.split() == [f"{ipv4},{ipv6}", f"{host},{ipv6_of(host)}", ipv4, "far6", ipv6, "far6"]
    both = [{"ip": host}, {"ip": ipv6_of(host)}]
    eventually(lambda: network.cluster.json("get", "pod", "far")["status"]["hostIPs"] == both)


def check_ipv6_paths(network: Network, pods: dict[str, list[str]]) -> None:
    for node, other in (("near", "next"), ("next", "far"), ("far", "near")):
        url = f"http://[{pods[other][1]}]:8080"
        said = eventually(lambda n=node, u=url: network.fetch(f"{n}6", f"{u}/cgi-bin/who6"))
        assert said == f"{other}6 [{pods[node][1]}]"
        eventually(lambda n=node, u=url: len(network.fetch(f"{n}6", f"{u}/large")) == PAGE)
        eventually(lambda n=node, u=url: network.fetch_from(network.namespaces[n], f"{u}/cgi-bin/who6"))
        route = run("ip", "-n", network.namespaces[node], "route", "get", pods[other][1]).out
        assert ("knarr-vxlan" in route) == ("far" in (node, other))
    host_port = f"http://[{ipv6_of(network.addresses['far'])}]:8086/cgi-bin/who6"
    masqueraded = f"far6 [{ipv6_of(network.addresses['next'])}]"
    eventually(lambda: network.fetch("next6", host_port) == masqueraded)


def check_dual_stack_service(network: Network, pods: dict[str, list[str]]) -> None:
    selector = {"app": "who6", "on": "far"}
    spec = expose(network, "both", selector=selector, ipFamilyPolicy="RequireDualStack")
    expose(network, "only6", selector=selector, ipFamilies=["IPv6"])
    ipv4, ipv6 = spec["clusterIPs"]
    own_ipv4, own_ipv6 = pods["near"]
    for url in (f"http://{ipv4}/cgi-bin/who", f"http://{pods['far'][0]}:8080/cgi-bin/who"):
        assert eventually(lambda u=url: network.fetch("near6", u)) == f"far6 {own_ipv4}"
    for name in (f"[{ipv6}]", "only6"):
        assert eventually(lambda n=name: network.fetch("near6", f"http://{n}/cgi-bin/who6")) == f"far6 [{own_ipv6}]"
    lookup = ("exec", "next6", "--", "nslookup", "both.default.svc.cluster.local")
    eventually(lambda: {ipv4, ipv6} <= set(network.cluster.kubectl(*lookup).out.split()))
    node_port = f"http://[{ipv6_of(network.addresses['near'])}]:{spec['ports'][0]['nodePort']}/cgi-bin/who6"
    assert eventually(lambda: network.fetch_from(network.outside, node_port)).startswith("far6 ")


def addresses_of(namespace: str) -> list[dict[str, Any]]:
    links = json.loads(run("ip", "-n", namespace, "-j", "-4", "address").out)
    return [address for link in links for address in link["addr_info"]]

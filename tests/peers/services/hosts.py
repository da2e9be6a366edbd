"""A node and its neighbors as network namespaces. The process's own namespace is the node.

near-1, near-2   pods on the node's bridge
far-1, far-2     pods of another node
third            a pod of a third node, which only connects
outside          the node's default route
"""

from __future__ import annotations

import socket
import subprocess

from knarr.kits.system import netns

NODE, OTHER_NODE, ZONE = "this", "other", "zone-a"
NODE_IP, OUTSIDE_IP, CLUSTER_CIDR, POD_CIDR = "192.0.2.10", "192.0.2.1", "10.244.0.0/16", "10.244.1.0/24"
PODS = {"near-1": "10.244.1.2", "near-2": "10.244.1.3", "far-1": "10.244.2.2", "far-2": "10.244.2.3"}
ADDRESSES = PODS | {"third": "10.244.4.2", "outside": OUTSIDE_IP}
NAMES = {address: name for name, address in ADDRESSES.items()} | {
    NODE_IP: "node",
    "10.244.1.1": "node's bridge",
    "192.0.3.10": "node's link",
}
"""What a server calls the source of a connection."""
SOCKET_TYPES = {"TCP": socket.SOCK_STREAM, "UDP": socket.SOCK_DGRAM}

SCRIPT = f"""
    mount -t tmpfs tmpfs /run
    settings='net.ipv4.icmp_ratemask=0 net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.default.send_redirects=0'
    sysctl -qw $settings net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1
    ip link set lo up
    ip link add pods up type bridge
    ip address add 10.244.1.1/24 dev pods
    connect() {{ # NAME ADDRESS GATEWAY
        ip netns add $1
        ip netns exec $1 sysctl -qw $settings net.ipv4.ip_forward=0
        ip link add $1 up type veth peer name eth0 netns $1
        ip -n $1 link set lo up
        ip -n $1 link set eth0 up
        ip -n $1 address add $2/24 dev eth0
        ip -n $1 route add default via $3
    }}
    connect near-1 {PODS["near-1"]} 10.244.1.1
    connect near-2 {PODS["near-2"]} 10.244.1.1
    for pod in near-1 near-2; do ip link set $pod master pods; bridge link set dev $pod hairpin on; done
    connect outside {OUTSIDE_IP} {NODE_IP}
    ip address add {NODE_IP}/24 dev outside
    ip route add default via {OUTSIDE_IP}
    connect third {ADDRESSES["third"]} 10.244.4.1
    ip address add 10.244.4.1/24 dev third
    connect far 192.0.3.11 192.0.3.10
    ip address add 192.0.3.10/24 dev far
    ip route add 10.244.2.0/24 via 192.0.3.11
    for address in {PODS["far-1"]} {PODS["far-2"]}; do ip -n far address add $address/32 dev lo; done
"""


def create() -> None:
    """Needs a mount and a network namespace of its own, with which everything disappears."""
    subprocess.run(["sh", "-ec", SCRIPT], check=True)


def open_sockets(host: str, protocols: list[str], port: int = 0) -> list[socket.socket]:
    """Non-blocking sockets of `node`, `outside` or a pod."""
    path = netns.OWN if host == "node" else f"/run/netns/{'far' if host.startswith('far') else host}"
    with open(path, "rb") as namespace, netns.inside_namespace(namespace.fileno()):
        made = [socket.socket(type=SOCKET_TYPES[protocol] | socket.SOCK_NONBLOCK) for protocol in protocols]
    for each in made if port else ():
        each.bind((ADDRESSES[host], port))
    return made

"""A node and its neighbors as network namespaces. The process's own namespace is the node.

near-1, near-2   pods on the node's bridge
far-1, far-2     pods of another node
third            a pod of a third node, which only connects
outside          the node's default route
"""

import re
import socket
import subprocess
from ipaddress import IPv6Address

from knarr.kits.system import netns
from knarr.network.family import IPV4, Family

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

LINKS = """
    mount -t tmpfs tmpfs /run
    settings='net.ipv4.icmp_ratemask=0 net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.default.send_redirects=0
        net.ipv6.icmp.ratemask=0 net.ipv6.conf.default.accept_dad=0 net.ipv6.conf.default.accept_redirects=0'
    sysctl -qw $settings net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1
    sysctl -qw net.ipv6.conf.all.forwarding=1 net.bridge.bridge-nf-call-ip6tables=1
    ip link set lo up
    ip link add pods up type bridge
    for host in near-1 near-2 outside third far; do
        ip netns add $host
        ip netns exec $host sysctl -qw $settings net.ipv4.ip_forward=0 net.ipv6.conf.all.forwarding=0
        ip link add $host up type veth peer name eth0 netns $host
        ip -n $host link set lo up
        ip -n $host link set eth0 up
    done
    for pod in near-1 near-2; do ip link set $pod master pods; bridge link set dev $pod hairpin on; done
"""
ROUTES = f"""
    connect() {{ # NAME ADDRESS GATEWAY
        ip -n $1 address add $2 dev eth0
        ip -n $1 route add default via $3
    }}
    ip address add 10.244.1.1/24 dev pods
    connect near-1 {PODS["near-1"]}/24 10.244.1.1
    connect near-2 {PODS["near-2"]}/24 10.244.1.1
    connect outside {OUTSIDE_IP}/24 {NODE_IP}
    ip address add {NODE_IP}/24 dev outside
    ip route add default via {OUTSIDE_IP}
    connect third {ADDRESSES["third"]}/24 10.244.4.1
    ip address add 10.244.4.1/24 dev third
    connect far 192.0.3.11/24 192.0.3.10
    ip address add 192.0.3.10/24 dev far
    ip route add 10.244.2.0/24 via 192.0.3.11
    for address in {PODS["far-1"]}/32 {PODS["far-2"]}/32; do ip -n far address add $address dev lo; done
"""


def in_family(text: str, family: Family) -> str:
    """The text with its IPv4 addresses and ranges in this family: 10.244.1.2/24 becomes fd00:10:244:1::2/64."""

    def translate(found: re.Match[str]) -> str:
        address = IPv6Address("fd00:{}:{}:{}::{}".format(*found.groups()))
        return f"{address}/{128 if found[5] == '32' else 16 + 2 * int(found[5])}" if found[5] else str(address)

    return text if family is IPV4 else re.sub(r"(\d+)\.(\d+)\.(\d+)\.(\d+)(?:/(\d+))?", translate, text)


def with_ipv4(text: str, family: Family) -> list[str]:
    """An address or range as a cluster with this family has it: IPv4 alone, or both."""
    return [text] if family is IPV4 else [text, in_family(text, family)]


def create(family: Family) -> None:
    """Needs a mount and a network namespace of its own, with which everything disappears."""
    subprocess.run(["sh", "-ec", "".join([LINKS, *with_ipv4(ROUTES, family)])], check=True)


def open_sockets(host: str, protocols: list[str], family: Family, port: int = 0) -> list[socket.socket]:
    """Non-blocking sockets of `node`, `outside` or a pod."""
    path = netns.OWN if host == "node" else f"/run/netns/{'far' if host.startswith('far') else host}"
    with open(path, "rb") as namespace, netns.inside_namespace(namespace.fileno()):
        made = [socket.socket(family.socket_family, SOCKET_TYPES[each] | socket.SOCK_NONBLOCK) for each in protocols]
    for each in made if port else ():
        each.bind((in_family(ADDRESSES[host], family), port))
    return made

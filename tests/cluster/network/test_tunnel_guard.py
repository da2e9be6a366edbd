"""Goal: the tunnel takes packets only from nodes, and only on a link by which they can come. Pods reach no tunnel.

Method: a node and its neighbour, as two network namespaces with two links between them. The neighbour sends one VXLAN
packet with a chosen source address, and the counter of the node's tunnel shows whether it was taken.
"""

import asyncio
import json
import socket
import struct
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from unittest.mock import Mock

import pytest
from knarr.kits.system import netns
from knarr.network.nft import Nft
from knarr.network.pod_routes.node_watch import PodRoutes
from knarr.network.pod_routes.routes import TUNNEL, VXLAN_ID, VXLAN_PORT
from knarr.network.remove import remove_network

from tests.cluster.network.test_network_objects import deliver, item
from tests.cluster.network.test_route_updates import PODS, shell

OWN, PUBLIC, ON_LOOPBACK = "192.0.2.1", "203.0.113.1", "192.0.2.129"
PEER, BEHIND_PUBLIC, STRANGER = "192.0.2.2", "198.51.100.3", "192.0.2.9"
BRIDGE, GATEWAY, POD = "pods", "10.244.0.1", "10.244.0.2"
FORGED = "192.0.2.77"
UDP_SEGMENT = 103


def vxlan_packet(number: int = VXLAN_ID) -> bytes:
    return struct.pack("!II", 1 << 27, number << 8) + b"\xff" * 6 + b"\x02" * 6 + b"\x08\x00" + bytes(46)


def count_decapsulated() -> int:
    return json.loads(shell(f"ip -json -stats link show {TUNNEL}"))[0]["stats64"]["rx"]["packets"]


@dataclass
class Node:
    routes: PodRoutes
    senders: dict[tuple[str, str], socket.socket]  # by link and source address
    neighbour_port: socket.socket  # the tunnel's port, on all of the neighbour's addresses

    def add(self, name: str, address: str, number: int) -> None:
        status = {"addresses": [{"type": "InternalIP", "address": address}]}
        node = item(name, "", spec={"podCIDR": f"10.244.{number}.0/24"}, status=status)
        node["metadata"]["resourceVersion"] = address.replace(".", "")
        deliver(self.routes.nodes, node)
        asyncio.run(self.routes.step())

    def takes(self, link: str, source: str, destination: str) -> bool:
        """Whether the tunnel decapsulates a packet. A datagram to another port follows it, to show that it has come."""
        before = count_decapsulated()
        packet = vxlan_packet()
        with socket.socket(type=socket.SOCK_DGRAM) as other:
            other.bind(("", 0))
            other.settimeout(10)
            for port in (VXLAN_PORT, other.getsockname()[1]):
                self.senders[link, source].sendto(packet, (destination, port))
            assert other.recv(100) == packet
        return count_decapsulated() > before


def sender(link: str, source: str) -> socket.socket:
    made = socket.socket(type=socket.SOCK_DGRAM)
    made.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, link.encode())
    made.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
    made.bind((source, 0))
    return made


@pytest.fixture
def node(core_threads: None) -> Iterator[Node]:
    """The links are `inner`, with the node's address, and `public`, with its default route."""
    sources = (PEER, BEHIND_PUBLIC, STRANGER)
    with netns.inside_new_namespace(), open("/proc/thread-self/ns/net") as own, closing(Nft()) as nft:
        no_filter = "sysctl -q net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.default.rp_filter=0"
        shell(no_filter)
        with netns.inside_new_namespace():
            shell(no_filter)
            for link in ("inner", "public"):
                shell(f"ip link add {link} up type veth peer {link} netns /proc/$PPID/fd/{own.fileno()}")
            shell("ip link set lo up;" + ";".join(f"ip address add {each}/32 dev lo" for each in sources))
            senders = {(link, source): sender(link, source) for link in ("inner", "public") for source in sources}
            receiver = socket.socket(type=socket.SOCK_DGRAM)
            receiver.bind(("", VXLAN_PORT))
            receiver.settimeout(60)
        shell(f"""
            for link in lo inner public; do ip link set $link up; done
            ip address add {OWN}/25 dev inner
            ip address add {PUBLIC}/24 dev public
            ip address add {ON_LOOPBACK}/32 dev lo
            ip route add default dev public
        """)
        made = Node(PodRoutes(Mock(), Mock(), "own", PODS, True, tables=nft, bridge=BRIDGE), senders, receiver)
        for number, (name, address) in enumerate({"own": OWN, "peer": PEER, "far": BEHIND_PUBLIC}.items()):
            made.add(name, address, number)
        yield made
        for each in (*senders.values(), receiver):
            each.close()


@pytest.fixture
def pod(node: Node) -> Iterator[dict[str, socket.socket]]:
    """The sockets of a pod on the node's bridge, by source address. One has the address of another node."""
    with open("/proc/thread-self/ns/net") as own, netns.inside_new_namespace():
        shell(f"""
            ip link add eth0 up type veth peer port netns /proc/$PPID/fd/{own.fileno()}
            ip address add {POD}/24 dev eth0
            ip address add {FORGED}/32 dev eth0
            ip route add default via {GATEWAY}
        """)
        sockets = {source: sender("eth0", source) for source in (POD, FORGED)}
    shell(f"""
        sysctl -q net.ipv4.ip_forward=1
        ip link add {BRIDGE} up type bridge
        ip link set port master {BRIDGE} up
        ip address add {GATEWAY}/24 dev {BRIDGE}
    """)
    yield sockets
    for each in sockets.values():
        each.close()


@pytest.mark.parametrize(
    ("link", "source", "destination", "is_taken"),
    [
        ("inner", PEER, OWN, True),
        ("inner", BEHIND_PUBLIC, OWN, True),  # Replies take another way.
        ("public", BEHIND_PUBLIC, OWN, True),
        ("inner", STRANGER, OWN, False),
        ("inner", STRANGER, "255.255.255.255", False),
        ("public", STRANGER, PUBLIC, False),
        ("public", PEER, PUBLIC, False),
        ("public", PEER, OWN, False),
    ],
)
def test_only_nodes_reach_the_tunnel(node: Node, link: str, source: str, destination: str, is_taken: bool) -> None:
    assert node.takes(link, source, destination) == is_taken


def test_the_guard_follows_the_nodes_and_their_addresses(node: Node) -> None:
    node.add("peer", STRANGER, 1)
    assert node.takes("inner", STRANGER, OWN) and not node.takes("inner", PEER, OWN)
    node.add("own", ON_LOOPBACK, 0)
    assert node.takes("inner", STRANGER, ON_LOOPBACK) and not node.takes("public", STRANGER, ON_LOOPBACK)


def test_the_guard_returns_after_a_flush_and_goes_with_the_tunnel(node: Node) -> None:
    shell('saved=$(nft list ruleset); nft flush ruleset; echo "$saved" | nft --check --file -')
    assert node.takes("inner", STRANGER, OWN)
    asyncio.run(node.routes.step())
    assert not node.takes("inner", STRANGER, OWN)
    remove_network()
    assert shell("nft list tables") == ""


def test_a_pod_reaches_the_tunnel_of_no_other_node(node: Node, pod: dict[str, socket.socket]) -> None:
    """The last packet goes to a host that is no node, which is allowed. It ends the wait for the others."""
    node.add("third", FORGED, 3)
    service = "10.96.0.5"
    packets = {b"plain": (POD, PEER), b"forged": (FORGED, PEER), b"by a Service": (POD, service)}
    hook = "type nat hook prerouting priority dstnat"
    shell(f"nft 'table ip services {{ chain nat {{ {hook}; ip daddr {service} dnat to {PEER}; }}; }}'")

    def delivered() -> set[bytes]:
        for name, (source, destination) in (packets | {b"last": (POD, STRANGER)}).items():
            pod[source].sendto(vxlan_packet() + name, (destination, VXLAN_PORT))
        return set(iter(lambda: node.neighbour_port.recv(200).removeprefix(vxlan_packet()), b"last"))

    assert not delivered()
    shell("nft delete table ip knarr-tunnel")
    assert delivered() == packets.keys()


def test_a_pod_cannot_hide_a_packet_behind_one_for_another_tunnel(node: Node, pod: dict[str, socket.socket]) -> None:
    def is_taken() -> bool:
        before = count_decapsulated()
        with socket.socket(type=socket.SOCK_DGRAM) as other:
            other.bind(("", 0))
            other.settimeout(60)
            pod[POD].sendto(vxlan_packet(VXLAN_ID + 1) + vxlan_packet(), (OWN, VXLAN_PORT))
            pod[POD].sendto(b"last", (OWN, other.getsockname()[1]))
            assert other.recv(100) == b"last"
        return count_decapsulated() > before

    pod[POD].setsockopt(socket.SOL_UDP, UDP_SEGMENT, len(vxlan_packet()))
    assert not is_taken()
    shell("nft flush chain ip knarr-tunnel input")
    assert is_taken()

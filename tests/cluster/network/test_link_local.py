"""Goal: a link-local address takes a pod past no rule, and policies hold for IPv6. Method: a node and two pods as
network namespaces. One pod writes frames, and a socket of the other pod or of the node shows what its kernel takes."""

import socket
import struct
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from ipaddress import IPv4Interface
from itertools import count
from threading import get_native_id
from typing import NamedTuple

import pytest
from knarr.kits.system import netns
from knarr.network.attachments import Attachment
from knarr.network.family import IPV6
from knarr.network.linux import kernel
from knarr.network.nft import Nft
from knarr.network.policy.link_local import LinkLocalTable
from knarr.network.policy.policies import parse_pod_at
from knarr.network.policy.policy_state import PolicyState
from knarr.network.policy.port_guard import PortGuardTable, link_local_address, port_elements
from knarr.network.policy.table import PolicyTable

from tests.cluster.network.test_port_guard import IPV6 as ETHERTYPE
from tests.cluster.network.test_port_guard import mac
from tests.support.hosts import ip

IPV4_RANGE, BOTH_RANGES = "10.244.0.0/16", "10.244.0.0/16,fd00::/48"
ECHO, QUERY, ROUTER, SOLICIT, ADVERTISE, REDIRECT = 128, 130, 134, 135, 136, 137
PORT = 999


class Host(NamedTuple):
    mac: str
    ipv4: str
    ipv6: str

    @property
    def link_local(self) -> str:
        return link_local_address(self.mac)


NODE, OWN, PEER = (Host(f"02:00:00:00:00:0{n}", f"10.244.0.{n}", f"fd00::{n}") for n in (1, 2, 3))


class Packet(NamedTuple):
    """An ICMPv6 message from the pod OWN."""

    receiver: Host
    source: str
    destination: str
    kind: int = ECHO
    target: str = "::"
    next_hop: str = ""

    def frame(self, tag: bytes) -> bytes:
        source, destination, target = (
            socket.inet_pton(socket.AF_INET6, each) for each in (self.source, self.destination, self.target)
        )
        body = bytes(4) + target + tag
        summed = source + destination + struct.pack("!HHBB", 4 + len(body), socket.IPPROTO_ICMPV6, self.kind, 0) + body
        checksum = -int.from_bytes(summed) % 0xFFFF
        header = struct.pack("!HIHBB", ETHERTYPE, 6 << 28, 4 + len(body), socket.IPPROTO_ICMPV6, 255)
        next_hop = self.next_hop or ("33:33:00:00:00:01" if self.destination == "ff02::1" else self.receiver.mac)
        message = struct.pack("!BBH", self.kind, 0, checksum) + body
        return mac(next_hop) + mac(OWN.mac) + header + source + destination + message


BY_LINK_LOCAL = {
    "to the node": Packet(NODE, OWN.link_local, NODE.link_local),
    "to the node, from the own address": Packet(NODE, OWN.ipv6, NODE.link_local),
    "to a pod": Packet(PEER, OWN.link_local, PEER.link_local),
    "to a pod's own address": Packet(PEER, OWN.link_local, PEER.ipv6),
    "multicast to the node": Packet(NODE, OWN.link_local, "ff02::1"),
    "multicast to a pod": Packet(PEER, OWN.link_local, "ff02::1"),
    "router advertisement to the node": Packet(NODE, OWN.link_local, "ff02::1", ROUTER),
    "router advertisement to a pod": Packet(PEER, OWN.link_local, "ff02::1", ROUTER),
    "router advertisement past the bridge": Packet(NODE, OWN.link_local, "ff02::1", ROUTER, "::", "01:80:c2:00:00:0e"),
    "redirect": Packet(PEER, OWN.ipv6, PEER.ipv6, REDIRECT),
    "multicast query": Packet(PEER, OWN.ipv6, PEER.ipv6, QUERY),
}
ORDINARY = {
    "unicast to the node": Packet(NODE, OWN.ipv6, NODE.ipv6),
    "unicast": Packet(PEER, OWN.ipv6, PEER.ipv6),
    "multicast": Packet(PEER, OWN.ipv6, "ff02::1"),
}
DISCOVERY = {
    "solicitation": Packet(PEER, OWN.link_local, "ff02::1", SOLICIT, PEER.ipv6),
    "advertisement": Packet(PEER, OWN.ipv6, PEER.link_local, ADVERTISE, OWN.ipv6),
    "link-local advertisement": Packet(NODE, OWN.link_local, NODE.link_local, ADVERTISE, OWN.link_local),
}
FORGED = {
    "false address": Packet(PEER, "fd00::9", PEER.ipv6),
    "solicitation as the node": Packet(PEER, NODE.link_local, "ff02::1", SOLICIT, PEER.ipv6),
    "advertisement for the node": Packet(PEER, OWN.ipv6, PEER.ipv6, ADVERTISE, NODE.ipv6),
}
PACKETS = BY_LINK_LOCAL | ORDINARY | DISCOVERY | FORGED


def receives(receiver: socket.socket, tag: bytes) -> bool:
    with suppress(BlockingIOError, TimeoutError):
        return any(data.endswith(tag) for data in iter(lambda: receiver.recv(2048), b""))
    return False


class Network:
    def __init__(self, stack: ExitStack) -> None:
        self._stack = stack
        self._numbers = count()
        self.nft = Nft()
        stack.callback(self.nft.close)
        self._icmp: dict[Host, socket.socket] = {}
        self._udp: dict[Host, socket.socket] = {}

    def join(self, host: Host, link: str) -> None:
        """Configure a link of the current namespace, and open the host's sockets."""
        kernel.sysctl_path(f"net.ipv6.conf.{link}.accept_dad").write_text("0")
        ip("link", "set", link, "address", host.mac, "up")
        for address in (f"{host.ipv4}/24", f"{host.ipv6}/64", f"{host.link_local}/64"):
            ip("address", "replace", address, "dev", link)
        enter = self._stack.enter_context
        self._icmp[host] = enter(socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6))
        self._udp[host] = enter(socket.socket(socket.AF_INET6, socket.SOCK_DGRAM))
        self._udp[host].bind(("::", PORT))
        self._udp[host].settimeout(60)
        if host is OWN:
            self._frames = enter(socket.socket(socket.AF_PACKET, socket.SOCK_RAW))
            self._frames.bind((link, 0))

    def check_datagram(self, sender: Host, receiver: Host, address: str) -> None:
        self._udp[sender].sendto(b"hello", (address, PORT))
        assert self._udp[receiver].recv(100) == b"hello"

    def check(self, permitted: dict[str, Packet]) -> None:
        """Of all packets, exactly these arrive."""
        for name, packet in PACKETS.items():
            receiver = self._icmp[packet.receiver]
            tag = b"tag%05d" % next(self._numbers)
            self._frames.send(packet.frame(tag))
            if name not in permitted:  # An IPv4 datagram follows, so that nothing waits for a packet that never comes.
                self.check_datagram(OWN, packet.receiver, f"::ffff:{packet.receiver.ipv4}")
            receiver.settimeout(60 if name in permitted else 0)
            assert receives(receiver, tag) == (name in permitted), name

    def guard_ports(self, with_ipv6: tuple[Host, ...], isolated: tuple[str, ...] = ()) -> None:
        gateway = IPv4Interface(f"{NODE.ipv4}/24")
        attached = [
            Attachment("", each.ipv4, each.mac, "", each.ipv4, gateway, "", "", [], {}, each.ipv6 * (each in with_ipv6))
            for each in (OWN, PEER)
        ]
        table = PortGuardTable(self.nft)
        table.add_ipv6()
        table.apply(port_elements(attached, isolated))

    def enforce(self, *peers: object) -> None:
        """Both pods are isolated in both directions, except for these peers."""
        state = PolicyState("here")
        item = {"metadata": {"namespace": "d", "name": "p"}}
        state.set_running(parse_pod_at(item, (each.ipv4, each.ipv6), here=True) for each in (OWN, PEER))
        rules = {"ingress": [{"from": peers}], "egress": [{"to": peers}]}
        state.put_policy(item | {"spec": {"policyTypes": ["Ingress", "Egress"], **rules}})
        PolicyTable(self.nft, BOTH_RANGES, IPV6).apply(state.sync_all(IPV6).whole())


@pytest.fixture
def network(core_threads: None) -> Iterator[Network]:
    with netns.inside_new_namespace(), open(netns.OWN) as own, ExitStack() as stack:
        made = Network(stack)
        ip("link", "add", "pods", "type", "bridge")
        made.join(NODE, "pods")
        for host in (OWN, PEER):
            with netns.inside_new_namespace():
                outer = f"/proc/{get_native_id()}/fd/{own.fileno()}"
                ip("link", "add", "eth0", "type", "veth", "peer", "name", host.ipv4, "netns", outer)
                made.join(host, "eth0")
            ip("link", "set", host.ipv4, "master", "pods", "up")
        for host in (NODE, PEER):  # This waits until the links work.
            made.check_datagram(OWN, host, host.ipv6)
        yield made


def test_without_any_policy_a_link_local_address_serves_only_to_find_neighbours(network: Network) -> None:
    network.check(PACKETS)
    table = LinkLocalTable(network.nft, "pods", IPV4_RANGE)
    table.configure()
    network.check({})
    table.cluster_cidr = BOTH_RANGES
    table.configure()
    network.check(ORDINARY | DISCOVERY | FORGED)


def test_with_a_policy_a_pod_sends_ipv6_only_as_itself(network: Network) -> None:
    LinkLocalTable(network.nft, "pods", BOTH_RANGES).configure()
    network.guard_ports(with_ipv6=(OWN, PEER))
    network.check(ORDINARY | DISCOVERY)
    network.guard_ports(with_ipv6=(OWN, PEER), isolated=(PEER.ipv4,))
    network.check({name: each for name, each in ORDINARY.items() if name != "multicast"} | DISCOVERY)
    network.guard_ports(with_ipv6=(PEER,))
    network.check({})


def test_policies_hold_for_ipv6_and_let_isolated_pods_find_each_other(network: Network) -> None:
    LinkLocalTable(network.nft, "pods", BOTH_RANGES).configure()
    network.guard_ports(with_ipv6=(OWN, PEER), isolated=(OWN.ipv4, PEER.ipv4))
    to_node = {"unicast to the node": ORDINARY["unicast to the node"]} | DISCOVERY
    for denying in ({"cidr": "0.0.0.0/0"}, {"cidr": "::/0", "except": [f"{OWN.ipv6}/128"]}):
        network.enforce({"ipBlock": denying})
        network.check(to_node)
    for allowing in ({"ipBlock": {"cidr": "fd00::/64", "except": ["fd00::8/125"]}}, {"podSelector": {}}):
        network.enforce(allowing)
        network.check(to_node | {"unicast": ORDINARY["unicast"]})
    saved = network.nft.run("list ruleset")  # Operators save and restore their rules with ours among them.
    network.nft.run(f"flush ruleset\n{saved}")
    network.check(to_node | {"unicast": ORDINARY["unicast"]})
    ip("neighbour", "flush", "dev", "pods")
    network.check_datagram(NODE, PEER, PEER.ipv6)

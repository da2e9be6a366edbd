"""Goal: an IPv4 pod can send only IPv4 and ARP, and only from its own addresses, so that nothing evades the policies.
Method: frames are written to a port of a bridge in an empty network namespace, and read at another port."""

import socket
import struct
from collections.abc import Callable, Iterator
from ipaddress import IPv4Interface

import pytest
from knarr.kits.system import netns
from knarr.network.attachments import Attachment
from knarr.network.nft import Nft
from knarr.network.policy.port_guard import PortGuardTable, port_elements

from tests.support.hosts import ip

OWN_MAC, PEER_MAC, OTHER_MAC = (f"02:00:00:00:00:0{n}" for n in (1, 2, 3))
OWN, PEER, OTHER = (f"10.244.0.{n}" for n in (2, 3, 4))
IPV4, ARP, IPV6, VLAN, ALL_PROTOCOLS = 0x0800, 0x0806, 0x86DD, 0x8100, 3


def mac(text: str) -> bytes:
    return bytes.fromhex(text.replace(":", ""))


def frame(kind: int, payload: bytes, source: str = OWN_MAC) -> bytes:
    return mac(PEER_MAC) + mac(source) + struct.pack("!H", kind) + payload


def ipv4(source: str = OWN, destination: str = PEER) -> bytes:
    """A packet of an experimental protocol, without data."""
    addresses = socket.inet_aton(source) + socket.inet_aton(destination)
    head = struct.pack("!BBHHHBB", 0x45, 0, 20, 0, 0, 64, 253)
    total = sum(struct.unpack("!9H", head + addresses))
    return head + struct.pack("!H", ~(total + (total >> 16)) & 0xFFFF) + addresses


def arp(address: str = OWN, hardware: str = OWN_MAC) -> bytes:
    head = struct.pack("!HHBBH", 1, IPV4, 6, 4, 2)
    return head + mac(hardware) + socket.inet_aton(address) + mac(PEER_MAC) + socket.inet_aton(PEER)


def link_local() -> bytes:
    addresses = b"".join(socket.inet_pton(socket.AF_INET6, each) for each in ("fe80::1", "fe80::2"))
    return struct.pack("!IHBB", 6 << 28, 0, 59, 64) + addresses


@pytest.fixture
def table(core_threads: None) -> Iterator[PortGuardTable]:
    with netns.inside_new_namespace():
        ip("link", "add", "pods", "up", "type", "bridge")
        for name in ("own", "peer"):
            ip("link", "add", f"{name}-port", "type", "veth", "peer", "name", name)
            ip("link", "set", f"{name}-port", "master", "pods", "up")
            ip("link", "set", name, "up")
        nft = Nft()
        yield PortGuardTable(nft)
        nft.close()


@pytest.fixture
def arrives(table: PortGuardTable) -> Iterator[Callable[[bytes], bool]]:
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ALL_PROTOCOLS)) as receiver:
        receiver.bind(("peer", ALL_PROTOCOLS))
        receiver.settimeout(60)

        def check(sent: bytes) -> bool:
            """A permitted frame follows, so that nothing has to wait for a frame that never comes."""
            last, received = frame(ARP, arp() + b"last"), []
            with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as sender:
                sender.bind(("own", 0))
                sender.send(sent)
                sender.send(last)
            while (data := receiver.recv(2048)) != last:
                received.append(data)
            return any(data.endswith(sent[-20:]) for data in received)

        yield check


def guard(table: PortGuardTable, isolated: tuple[str, ...] = ()) -> None:
    pods = (("own", OWN_MAC, OWN), ("peer", PEER_MAC, PEER))
    gateway = IPv4Interface("10.244.0.1/24")
    attached = [
        Attachment(name, f"{name}-port", own, "", address, gateway, "", "", [], {}) for name, own, address in pods
    ]
    table.apply(port_elements(attached, isolated))


FRAMES = {
    "own address": (frame(IPV4, ipv4()), True),
    "own ARP": (frame(ARP, arp()), True),
    "false address": (frame(IPV4, ipv4(OTHER)), False),
    "false hardware address": (frame(IPV4, ipv4(), OTHER_MAC), False),
    "ARP for another address": (frame(ARP, arp(OTHER)), False),
    "ARP for another hardware address": (frame(ARP, arp(hardware=OTHER_MAC)), False),
    "IPv6 link-local": (frame(IPV6, link_local()), False),
    "IPv6 in VLAN 0": (frame(VLAN, struct.pack("!HH", 0, IPV6) + link_local()), False),
    "false address in VLAN 0": (frame(VLAN, struct.pack("!HH", 0, IPV4) + ipv4(OTHER)), False),
    "own address in VLAN 0": (frame(VLAN, struct.pack("!HH", 0, IPV4) + ipv4()), False),
}


@pytest.mark.parametrize(("sent", "permitted"), FRAMES.values(), ids=FRAMES)
def test_a_pod_sends_only_as_itself(
    table: PortGuardTable, arrives: Callable[[bytes], bool], sent: bytes, permitted: bool
) -> None:
    assert arrives(sent), "without the table, the bridge forwards it"
    guard(table)
    assert arrives(sent) is permitted


@pytest.mark.parametrize("destination", ["10.244.0.255", "255.255.255.255", "224.0.0.1", OTHER])
def test_an_isolated_pod_receives_only_what_is_addressed_to_it(
    table: PortGuardTable, arrives: Callable[[bytes], bool], destination: str
) -> None:
    guard(table)
    assert arrives(frame(IPV4, ipv4(destination=destination)))
    guard(table, isolated=(PEER,))
    assert not arrives(frame(IPV4, ipv4(destination=destination)))
    assert arrives(frame(IPV4, ipv4()))

"""Finds the link of virtual addresses, and speaks ARP on it. Source: RFC 826, RFC 5227, packet(7), netdevice(7)."""

from __future__ import annotations

import fcntl
import os
import socket
import struct
from collections.abc import Iterator, Sequence
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network
from typing import NamedTuple

from knarr.network.linux.addresses import list_addresses
from knarr.network.linux.netlink import SO_RCVBUFFORCE

ETH_P_ARP, ETHERNET, REQUEST = 0x0806, 1, 1
SIOCGIFFLAGS, SIOCGIFHWADDR, IFF_RUNNING, IFF_NOARP = 0x8913, 0x8927, 0x40, 0x80
PREAMBLE = struct.pack("!HHBB", ETHERNET, 0x0800, 6, 4)
PACKET = struct.Struct("!6sH6s4s6s4s")
BROADCAST = b"\xff" * 6
NO_ADDRESS = "0.0.0.0"
DEMAND = b"knarr"
"""In the padding of a probe, this says that the sender has won the address."""
PACKETS_PER_READ = 1024
SO_SNDBUFFORCE = 32
QUEUE_BYTES = 1 << 20  # for a burst about all addresses of the largest pool


class Link(NamedTuple):
    number: int
    name: str
    hardware: bytes
    host: str  # this host's own address on it
    subnet: IPv4Network


class Packet(NamedTuple):
    hardware: bytes
    sender: str
    target: str
    is_demand: bool


def _query(name: str, request: int) -> tuple[int, bytes]:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        number, data = struct.unpack_from("H6s", fcntl.ioctl(probe, request, struct.pack("40s", os.fsencode(name))), 16)
    return number, data


def find_link(addresses: Sequence[str]) -> Link | None:
    """The connected Ethernet link whose subnet has these ascending addresses. Raises OSError."""
    first = IPv4Address(addresses[0])
    last = IPv4Address(addresses[-1])
    for own in (each for each in list_addresses() if not each.is_virtual):
        subnet = IPv4Network((own.address, own.prefix), strict=False)
        if subnet.network_address < first and last < subnet.broadcast_address:
            name = socket.if_indextoname(own.link)
            kind, hardware = _query(name, SIOCGIFHWADDR)
            if kind == ETHERNET and _query(name, SIOCGIFFLAGS)[0] & (IFF_RUNNING | IFF_NOARP) == IFF_RUNNING:
                return Link(own.link, name, hardware, own.address, subnet)
    return None


class ArpSocket:
    """A non-blocking socket on one link. Raises OSError."""

    def __init__(self, link: Link) -> None:
        self.link = link
        self._own: set[bytes] = set()  # Another link of this host may be in the same network, and answer too.
        for _, name in socket.if_nameindex():
            with suppress(OSError):  # A pod's link may be gone by now.
                self._own.add(_query(name, SIOCGIFHWADDR)[1])
        self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        for option in (SO_SNDBUFFORCE, SO_RCVBUFFORCE):
            with suppress(PermissionError):  # In a user namespace, the default size has to do.
                self._socket.setsockopt(socket.SOL_SOCKET, option, QUEUE_BYTES)
        self._socket.bind((link.name, ETH_P_ARP))

    def fileno(self) -> int:
        return self._socket.fileno()

    def close(self) -> None:
        self._socket.close()

    def send(self, sender: str, target: str, padding: bytes = b"") -> None:
        """Broadcast a request. It is a probe without a sender, and an announcement if the sender is the target."""
        source = socket.inet_aton(sender)
        wanted = socket.inet_aton(target)
        packet = PACKET.pack(PREAMBLE, REQUEST, self.link.hardware, source, bytes(6), wanted) + padding
        with suppress(OSError):  # A full queue or a link that went down is like a lost packet.
            self._socket.sendto(packet, (self.link.name, ETH_P_ARP, 0, 0, BROADCAST))

    def receive(self) -> Iterator[Packet]:
        """The waiting packets of other hosts."""
        for _ in range(PACKETS_PER_READ):
            try:
                data, (_, _, kind, *_) = self._socket.recvfrom(64)
            except OSError:  # None waits, or the link went down.
                return
            if len(data) >= PACKET.size and data.startswith(PREAMBLE) and kind != socket.PACKET_OTHERHOST:
                _, _, hardware, sender, _, target = PACKET.unpack_from(data)
                if hardware not in self._own:
                    is_demand = data.startswith(DEMAND, PACKET.size)
                    yield Packet(hardware, socket.inet_ntoa(sender), socket.inet_ntoa(target), is_demand)

"""Finds the link for virtual addresses, and holds the code that ARP and neighbour discovery share.

Source: packet(7), netdevice(7).

The holder adds the address to its link, so the holder's kernel answers the clients' ARP requests and solicitations.
The sockets here only announce that an address has moved, and detect other hosts that use the address.
"""

import fcntl
import os
import socket
import struct
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import suppress
from ipaddress import ip_address, ip_network
from typing import NamedTuple

from knarr.network.family import IPV6, Network, family_of
from knarr.network.linux.addresses import LinkAddress, list_addresses
from knarr.network.linux.netlink import SO_RCVBUFFORCE

ETHERNET = 1
SIOCGIFFLAGS, SIOCGIFHWADDR, IFF_RUNNING, IFF_NOARP = 0x8913, 0x8927, 0x40, 0x80
DEMAND = b"knarr"
"""In a probe, this mark says that the sender has won the address."""
PACKETS_PER_READ = 1024
FRAME_BYTES_MAX = 256
SO_SNDBUFFORCE = 32
QUEUE_BYTES = 1 << 20  # enough for a burst of packets about all addresses of the largest pool
DHCPV6_PREFIX = 64
"""DHCPv6 gives a host a single address, and does not tell the size of its subnet."""


class Link(NamedTuple):
    number: int
    name: str
    hardware: bytes
    host: str  # this host's own address on the link
    subnet: Network


class Packet(NamedTuple):
    """A packet in which another host either says that it has an address, or demands that address."""

    hardware: bytes
    address: str
    is_demand: bool


def _query(name: str, request: int) -> tuple[int, bytes]:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        number, data = struct.unpack_from("H6s", fcntl.ioctl(probe, request, struct.pack("40s", os.fsencode(name))), 16)
    return number, data


def _subnet_of(own: LinkAddress) -> Network:
    return ip_network((own.address, DHCPV6_PREFIX if own.prefix == IPV6.bits else own.prefix), strict=False)


def find_link(addresses: Sequence[str], present: Link | None = None) -> Link | None:
    """Find the connected Ethernet link whose subnet contains these addresses. Raises OSError.

    addresses: all of one family, in ascending order.
    present: the link in use. Its host address is preferred while that address exists, since IPv6 addresses come and go.
    """
    first = int(ip_address(addresses[0]))
    last = int(ip_address(addresses[-1]))
    listed = list_addresses(family_of(addresses[0]))
    kept = [each for each in listed if present and (each.link, each.address) == (present.number, present.host)]
    for own in (*kept, *(each for each in listed if each.is_stable)):
        subnet = _subnet_of(own)
        end = int(subnet.broadcast_address) + (subnet.version == IPV6.version)  # IPv6 has no broadcast address.
        if int(subnet.network_address) < first and last < end:
            name = socket.if_indextoname(own.link)
            kind, hardware = _query(name, SIOCGIFHWADDR)
            if kind == ETHERNET and _query(name, SIOCGIFFLAGS)[0] & (IFF_RUNNING | IFF_NOARP) == IFF_RUNNING:
                return Link(own.link, name, hardware, own.address, subnet)
    return None


class LinkSocket(ABC):
    """A non-blocking socket on one link. Raises OSError."""

    ethertype: int

    def __init__(self, link: Link) -> None:
        self.link = link
        # The hardware addresses of all of this host's links. Packets from these addresses are ignored, because a second
        # link in the same network may answer our probes.
        self._own: set[bytes] = set()
        for _, name in socket.if_nameindex():
            with suppress(OSError):  # A pod's link may be gone by now.
                self._own.add(_query(name, SIOCGIFHWADDR)[1])
        self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        for option in (SO_SNDBUFFORCE, SO_RCVBUFFORCE):
            with suppress(PermissionError):  # A user namespace may not force the size, so keep the default.
                self._socket.setsockopt(socket.SOL_SOCKET, option, QUEUE_BYTES)
        self._bind()

    def _bind(self) -> None:
        self._socket.bind((self.link.name, self.ethertype))

    def fileno(self) -> int:
        return self._socket.fileno()

    def close(self) -> None:
        self._socket.close()

    @abstractmethod
    def announce(self, address: str) -> None:
        """Tell all hosts that this host has the address."""

    @abstractmethod
    def probe(self, address: str, is_demand: bool = False) -> None:
        """Ask who has a virtual address, without changing where any host sends its packets."""

    @abstractmethod
    def ping(self, address: str) -> None:
        """Check that another host is alive, by asking who has that host's own (not virtual) address."""

    @abstractmethod
    def _parse(self, data: bytes, source: bytes) -> Packet | None:
        """Parse a received packet.

        source: the hardware address of the frame's sender.
        """

    def _send(self, data: bytes, destination: bytes) -> None:
        with suppress(OSError):  # A full queue or a link that went down is like a lost packet.
            self._socket.sendto(data, (self.link.name, self.ethertype, 0, 0, destination))

    def receive(self) -> Iterator[Packet]:
        """Read the queued packets from other hosts."""
        for _ in range(PACKETS_PER_READ):
            try:
                data, (_, _, kind, _, source) = self._socket.recvfrom(FRAME_BYTES_MAX)
            except OSError:  # No packet is waiting, or the link went down.
                return
            packet = self._parse(data, source) if kind != socket.PACKET_OTHERHOST else None
            if packet is not None and packet.hardware not in self._own:
                yield packet

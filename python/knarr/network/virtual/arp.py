"""Sends and receives ARP packets for virtual IPv4 addresses. Source: RFC 826, RFC 5227."""

import socket
import struct

from knarr.network.virtual.link import DEMAND, ETHERNET, LinkSocket, Packet

ETH_P_ARP, REQUEST = 0x0806, 1
PREAMBLE = struct.pack("!HHBB", ETHERNET, 0x0800, 6, 4)
PACKET = struct.Struct("!6sH6s4s6s4s")
BROADCAST = b"\xff" * 6
NO_ADDRESS = "0.0.0.0"


class ArpSocket(LinkSocket):
    """The socket for ARP. It sends only ARP requests.

    A demand is a probe that tells a former holder to release the address. It carries a marker in the packet's padding.
    """

    ethertype = ETH_P_ARP

    def announce(self, address: str) -> None:
        self._request(address, address)

    def probe(self, address: str, is_demand: bool = False) -> None:
        self._request(NO_ADDRESS, address, DEMAND if is_demand else b"")

    def ping(self, address: str) -> None:
        self._request(self.link.host, address)

    def _request(self, sender: str, target: str, padding: bytes = b"") -> None:
        source = socket.inet_aton(sender)
        wanted = socket.inet_aton(target)
        self._send(PACKET.pack(PREAMBLE, REQUEST, self.link.hardware, source, bytes(6), wanted) + padding, BROADCAST)

    def _parse(self, data: bytes, source: bytes) -> Packet | None:
        if len(data) < PACKET.size or not data.startswith(PREAMBLE):
            return None
        _, _, hardware, sender, _, target = PACKET.unpack_from(data)
        is_demand = data.startswith(DEMAND, PACKET.size)
        return Packet(hardware, socket.inet_ntoa(target if is_demand else sender), is_demand)

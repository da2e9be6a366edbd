"""Implements neighbour discovery for virtual IPv6 addresses. Source: RFC 4861, RFC 2464 (7), RFC 3971 (5.3.2).

The holder's kernel joins the solicited-node group of each address, and also answers the unicast solicitations with
which routers check a neighbour. This module builds the IPv6 header too, so it needs no link-local address.
"""

import socket
import struct
from array import array

from knarr.network.virtual.link import DEMAND, FRAME_BYTES_MAX, LinkSocket, Packet

ETH_P_IPV6, ICMPV6, SO_ATTACH_FILTER = 0x86DD, 58, 26
SOLICITATION, ADVERTISEMENT = 135, 136
ROUTER, OVERRIDE = 0x80, 0x20
SOURCE_HARDWARE, TARGET_HARDWARE, NONCE = 1, 2, 14
HOP_LIMIT = 255
"""Any other hop limit means that a router has forwarded the packet, for example from a pod."""
VERSION = 0x60
HEADER = struct.Struct("!B3xHBB16s16s")  # version, length, next header, hop limit, source, destination
MESSAGE = struct.Struct("!BBHB3x16s")  # type, code, checksum, flags, target
OPTION = struct.Struct("!BB6s")  # type, length in units of 8 bytes, value
DEMAND_OPTION = OPTION.pack(NONCE, 1, DEMAND)
ALL_NODES = socket.inet_pton(socket.AF_INET6, "ff02::1")
SOLICITED_NODES = socket.inet_pton(socket.AF_INET6, "ff02::1:ff00:0")[:13]
MULTICAST_HARDWARE = b"\x33\x33"
_LOAD_BYTE, _IF_EQUAL, _RETURN = 0x30, 0x15, 0x06
_FILTER = (  # Classic BPF: (operation, instructions to skip if true, instructions to skip if false, operand)
    (_LOAD_BYTE, 0, 0, 6),
    (_IF_EQUAL, 0, 4, ICMPV6),
    (_LOAD_BYTE, 0, 0, HEADER.size),
    (_IF_EQUAL, 1, 0, SOLICITATION),
    (_IF_EQUAL, 0, 1, ADVERTISEMENT),
    (_RETURN, 0, 0, FRAME_BYTES_MAX),
    (_RETURN, 0, 0, 0),
)


def _packed(address: str) -> bytes:
    return socket.inet_pton(socket.AF_INET6, address)


def encode(kind: int, flags: int, source: bytes, destination: bytes, target: bytes, options: bytes) -> bytes:
    """A whole IPv6 packet."""
    unchecked = MESSAGE.pack(kind, 0, 0, flags, target) + options
    covered = source + destination + struct.pack("!II", len(unchecked), ICMPV6) + unchecked
    # Modulo 0xFFFF, a number equals the sum of its 16-bit words, so this is the Internet checksum.
    checksum = -int.from_bytes(covered) % 0xFFFF
    header = HEADER.pack(VERSION, len(unchecked), ICMPV6, HOP_LIMIT, source, destination)
    return header + MESSAGE.pack(kind, 0, checksum, flags, target) + options


class NeighbourSocket(LinkSocket):
    """The socket for neighbour discovery. A demand to release an address is a solicitation with a special nonce."""

    ethertype = ETH_P_IPV6

    def _bind(self) -> None:
        """Attach the filter and bind the socket.

        Without the filter, the socket would get all IPv6 traffic of the link.
        """
        program = array("B", b"".join(struct.pack("=HBBI", *each) for each in _FILTER))
        pointer = struct.pack("HP", len(_FILTER), program.buffer_info()[0])
        self._socket.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, pointer)
        super()._bind()

    def announce(self, address: str) -> None:
        """Announce an address to all hosts.

        The OVERRIDE flag makes neighbours forget the previous holder. The ROUTER flag is set because a node's
        kernel sets it in its own answers. The source is the announced address, so that no neighbour changes its cache
        entry for the host's own address.
        """
        target = _packed(address)
        option = OPTION.pack(TARGET_HARDWARE, 1, self.link.hardware)
        self._multicast(ADVERTISEMENT, ROUTER | OVERRIDE, target, ALL_NODES, target, option)

    def probe(self, address: str, is_demand: bool = False) -> None:
        """Ask who has an address.

        The probe's source is this host's own address. Without a source, the answer would go to all hosts, and would
        redirect their traffic to the host that answers.
        """
        target = _packed(address)
        options = OPTION.pack(SOURCE_HARDWARE, 1, self.link.hardware) + (DEMAND_OPTION if is_demand else b"")
        self._multicast(SOLICITATION, 0, _packed(self.link.host), SOLICITED_NODES + target[-3:], target, options)

    def ping(self, address: str) -> None:
        self.probe(address)

    def _multicast(self, kind: int, flags: int, source: bytes, group: bytes, target: bytes, options: bytes) -> None:
        self._send(encode(kind, flags, source, group, target, options), MULTICAST_HARDWARE + group[-4:])

    def _parse(self, data: bytes, source: bytes) -> Packet | None:
        if len(data) < HEADER.size + MESSAGE.size:
            return None
        _, length, protocol, hop_limit, _, _ = HEADER.unpack_from(data)
        kind, code, _, _, target = MESSAGE.unpack_from(data, HEADER.size)
        is_demand = kind == SOLICITATION and data[: HEADER.size + length].endswith(DEMAND_OPTION)
        if (protocol, hop_limit, code) != (ICMPV6, HOP_LIMIT, 0) or not (is_demand or kind == ADVERTISEMENT):
            return None
        return Packet(source, socket.inet_ntop(socket.AF_INET6, target), is_demand)

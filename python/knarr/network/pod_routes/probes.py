"""Sends probes along the pods' path: from this node's pod gateway to the gateways of other nodes.

The peer's kernel answers the probes, so the load on the peer does not matter. The local kernel queues the answers until
they are read, so none is lost if this process reads them late.

Source: RFC 792, RFC 4443, RFC 3542, raw(7).
"""

import asyncio
import errno
import os
import socket
import struct
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from typing import NamedTuple

from knarr.network.family import IPV4, IPV6, Family, family_of

PORT = 10250
"""The agent's port. It is open at a node's address. At its gateway, the kernel answers with a reset."""
WAIT_SECONDS = 5.0  # TCP repeats a lost SYN after 1 and 3 seconds.
ECHO = struct.Struct("!BxHHH")  # type, checksum, identifier, sequence number
ECHO_REQUEST = {IPV4: 8, IPV6: 128}
ECHO_REPLY = {IPV4: 0, IPV6: 129}
HEADER_BYTES = {IPV4: 20, IPV6: 40}
SOL_RAW, ICMP_FILTER, IPV6_FREEBIND = 255, 1, 78
SMALL_BYTES = 64
LARGE_PINGS = 3  # Send several, so that packet loss is not mistaken for a small MTU.
REPLIES_MAX = 256


class Target(NamedTuple):
    name: str
    address: str
    gateway: str
    packet_bytes: int  # the largest packet that should pass
    is_tunneled: bool


class Answers(NamedTuple):
    large: bool  # whether a ping of the largest size was answered
    small: bool = False  # whether a small ping was answered
    tcp: bool = False  # whether a connection to the gateway was answered, in case the peer ignores pings
    host: bool = False  # whether a connection to the node's address, outside the pods' path, was answered
    agent: bool = False  # whether the connection to the node's address was accepted


async def probe(source: str, targets: Sequence[Target], ipv6_source: str = "") -> dict[Target, Answers]:
    """Send one large ping to each target. A target that does not answer gets the full set of probes. Raises OSError."""
    sources = {family_of(each): each for each in (source, ipv6_source) if each}
    with ExitStack() as stack:
        pingers = _open_pingers(stack, sources)
        for each in targets:
            pingers[family_of(each.gateway)].ping(each.gateway, each.packet_bytes)
        await asyncio.sleep(WAIT_SECONDS)
        replies = _replies(pingers)
    answers = {each: Answers(large=True) for each in targets if (each.gateway, each.packet_bytes) in replies}
    missing = [each for each in targets if each not in answers]
    return answers | (await _probe_fully(sources, missing) if missing else {})


async def _probe_fully(sources: Mapping[Family, str], targets: Sequence[Target]) -> dict[Target, Answers]:
    with ExitStack() as stack:
        pingers = _open_pingers(stack, sources)
        connections = {}
        for each in targets:
            family = family_of(each.gateway)
            for size in (*[each.packet_bytes] * LARGE_PINGS, SMALL_BYTES):
                pingers[family].ping(each.gateway, size)
            # Probe the host last. If the host answers, the earlier probes had time to return too, even on a slow link.
            connections[each] = _connect(stack, sources[family], each.gateway), _connect(stack, "", each.address)
        await asyncio.sleep(WAIT_SECONDS)
        hosts = {each: _outcome(*to_host) for each, (_, to_host) in connections.items()}
        replies = _replies(pingers)
        return {
            each: Answers(
                large=(each.gateway, each.packet_bytes) in replies,
                small=(each.gateway, SMALL_BYTES) in replies,
                tcp=_outcome(*to_gateway) in (0, errno.ECONNREFUSED),
                host=hosts[each] in (0, errno.ECONNREFUSED),
                agent=hosts[each] == 0,
            )
            for each, (to_gateway, _) in connections.items()
        }


def _open_pingers(stack: ExitStack, sources: Mapping[Family, str]) -> dict[Family, _Pinger]:
    return {family: stack.enter_context(closing(_Pinger(source))) for family, source in sources.items()}


def _replies(pingers: Mapping[Family, _Pinger]) -> set[tuple[str, int]]:
    return {reply for pinger in pingers.values() for reply in pinger.replies()}


def _bind(handle: socket.socket, source: str) -> None:
    if family_of(source) is IPV6:  # Only IPv4 can bind to an address that has just a local route. IPv6 needs FREEBIND.
        handle.setsockopt(socket.IPPROTO_IPV6, IPV6_FREEBIND, 1)
    handle.bind((source, 0))


def _connect(stack: ExitStack, source: str, address: str) -> tuple[socket.socket, int]:
    """Start a connection. Returns its socket, and the errno so far."""
    family = family_of(address).socket_family
    connection = stack.enter_context(socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK))
    _bind(connection, source)
    return connection, connection.connect_ex((address, PORT))


def _outcome(connection: socket.socket, started: int) -> int:
    """The errno of a connection; 0 if it was accepted."""
    if started != errno.EINPROGRESS:
        return started
    try:
        connection.getpeername()
    except OSError:
        return connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) or errno.ETIMEDOUT
    return 0


class _Pinger:
    """Pings from one address. The sequence number of a ping is its size."""

    def __init__(self, source: str) -> None:
        self._family = family = family_of(source)
        protocol = socket.IPPROTO_ICMP if family is IPV4 else socket.IPPROTO_ICMPV6
        self._socket = socket.socket(family.socket_family, socket.SOCK_RAW | socket.SOCK_NONBLOCK, protocol)
        self._identifier = int.from_bytes(os.urandom(2))
        try:
            blocked = ~(1 << ECHO_REPLY[family])  # a bit for each type of message
            if family is IPV4:
                self._socket.setsockopt(SOL_RAW, ICMP_FILTER, blocked)
            else:
                words = (blocked >> shift & 0xFFFFFFFF for shift in range(0, 256, 32))
                self._socket.setsockopt(protocol, ICMP_FILTER, struct.pack("=8I", *words))
            _bind(self._socket, source)
        except OSError:
            self._socket.close()
            raise

    def close(self) -> None:
        self._socket.close()

    def ping(self, address: str, size: int) -> None:
        # The payload is zeros, so only the header counts in the checksum. With IPv6, the kernel replaces the checksum.
        request = ECHO_REQUEST[self._family]
        total = (request << 8) + self._identifier + size
        header = ECHO.pack(request, -total % 0xFFFF, self._identifier, size)
        with suppress(OSError):  # A packet that cannot be sent gets no reply.
            self._socket.sendto(header.ljust(size - HEADER_BYTES[self._family], b"\0"), (address, 0))

    def replies(self) -> set[tuple[str, int]]:
        """The sender and the size of each reply so far."""
        replies = set()
        with suppress(BlockingIOError):
            for _ in range(REPLIES_MAX):
                packet, (sender, *_) = self._socket.recvfrom(2 * SMALL_BYTES)
                start = (packet[0] & 0xF) * 4 if self._family is IPV4 else 0  # IPv6 sockets get no IP header.
                header = packet[start:].ljust(ECHO.size, b"\0")
                _, _, identifier, size = ECHO.unpack_from(header)
                if identifier == self._identifier:
                    replies.add((sender, size))
        return replies

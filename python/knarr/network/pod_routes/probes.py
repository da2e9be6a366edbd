"""Sends probes along the pods' path: from this node's pod gateway to those of other nodes.

The peer's kernel answers them, so its load does not matter. The answers wait in this kernel until they are read, so a
late reader loses none.

Source: RFC 792, raw(7).
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import struct
from collections.abc import Sequence
from contextlib import ExitStack, closing, suppress
from typing import NamedTuple

PORT = 10250
"""The agent's port. It is open at a node's address. At its gateway, the kernel answers with a reset."""
WAIT_SECONDS = 5.0  # TCP repeats a lost SYN after 1 and 3 seconds.
ECHO = struct.Struct("!BxHHH")  # type, checksum, identifier, sequence number
ECHO_REPLY, ECHO_REQUEST = 0, 8
SOL_RAW, ICMP_FILTER = 255, 1
IP_HEADER_BYTES, SMALL_BYTES = 20, 64
LARGE_PINGS = 3  # A lossy link must not look like a small MTU.
REPLIES_MAX = 256


class Target(NamedTuple):
    name: str
    address: str
    gateway: str
    packet_bytes: int  # the largest packet that should pass
    is_tunneled: bool


class Answers(NamedTuple):
    large: bool  # to a ping of the largest size
    small: bool = False  # to a small ping
    tcp: bool = False  # to a connection to the gateway, in case the peer ignores pings
    host: bool = False  # to a connection to the node's address, which does not take the pods' path
    agent: bool = False  # whether that connection was accepted


async def probe(source: str, targets: Sequence[Target]) -> dict[Target, Answers]:
    """Send one large ping to each target, and all probes to those that miss it. Raises OSError."""
    with closing(_Pinger(source)) as pinger:
        for each in targets:
            pinger.ping(each.gateway, each.packet_bytes)
        await asyncio.sleep(WAIT_SECONDS)
        replies = pinger.replies()
    answers = {each: Answers(large=True) for each in targets if (each.gateway, each.packet_bytes) in replies}
    missing = [each for each in targets if each not in answers]
    return answers | (await _probe_fully(source, missing) if missing else {})


async def _probe_fully(source: str, targets: Sequence[Target]) -> dict[Target, Answers]:
    with ExitStack() as stack:
        pinger = stack.enter_context(closing(_Pinger(source)))
        connections = {}
        for each in targets:
            for size in (*[each.packet_bytes] * LARGE_PINGS, SMALL_BYTES):
                pinger.ping(each.gateway, size)
            # The host comes last: on a slow link, its answer then shows that the others have had their time.
            connections[each] = _connect(stack, source, each.gateway), _connect(stack, "", each.address)
        await asyncio.sleep(WAIT_SECONDS)
        hosts = {each: _outcome(*to_host) for each, (_, to_host) in connections.items()}
        replies = pinger.replies()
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


def _connect(stack: ExitStack, source: str, address: str) -> tuple[socket.socket, int]:
    """Start a connection. Returns its socket, and the errno so far."""
    connection = stack.enter_context(socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK))
    connection.bind((source, 0))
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
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.IPPROTO_ICMP)
        self._identifier = int.from_bytes(os.urandom(2))
        try:
            self._socket.setsockopt(SOL_RAW, ICMP_FILTER, ~(1 << ECHO_REPLY))
            self._socket.bind((source, 0))
        except OSError:
            self._socket.close()
            raise

    def close(self) -> None:
        self._socket.close()

    def ping(self, address: str, size: int) -> None:
        # The payload is zeros, so only the header counts in the checksum.
        total = (ECHO_REQUEST << 8) + self._identifier + size
        header = ECHO.pack(ECHO_REQUEST, -total % 0xFFFF, self._identifier, size)
        with suppress(OSError):  # A packet that cannot be sent gets no reply.
            self._socket.sendto(header.ljust(size - IP_HEADER_BYTES, b"\0"), (address, 0))

    def replies(self) -> set[tuple[str, int]]:
        """The sender and the size of each reply so far."""
        replies = set()
        with suppress(BlockingIOError):
            for _ in range(REPLIES_MAX):
                packet, (sender, _) = self._socket.recvfrom(2 * SMALL_BYTES)
                header = packet[(packet[0] & 0xF) * 4 :].ljust(ECHO.size, b"\0")
                _, _, identifier, size = ECHO.unpack_from(header)
                if identifier == self._identifier:
                    replies.add((sender, size))
        return replies

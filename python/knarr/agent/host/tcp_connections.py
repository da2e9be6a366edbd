"""Measures how long TCP connections have waited, either for a server's data or to be accepted and read.

Source: sock_diag(7), `linux/tcp.h`.
"""

import os
import socket
import struct
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from knarr.network.linux import netlink
from knarr.network.linux.listeners import SOCK_DIAG, SOCK_DIAG_BY_FAMILY

ESTABLISHED, CLOSE_WAIT, LISTEN = 1, 8, 10
STALLED_SECONDS = 30
_UNREAD_MIN = 3  # Even a working server may leave a few accepted connections unread.
INET_DIAG_INFO = 2
_REQUEST = struct.Struct("=BBBxI48x")  # family, protocol, extensions, states
_RESPONSE = struct.Struct("=xB2x2s50xI8xI")  # state, local port, unread bytes, inode
_TCP_INFO = struct.Struct(
    "=44xI4xI64xQQ"
)  # tcpi_last_data_sent and _recv, in milliseconds; tcpi_bytes_acked and _received
_PEER = struct.Struct("=i8x")  # the pid in struct ucred


class _Socket(NamedTuple):
    state: int
    port: bytes
    inode: int  # 0 until the socket is accepted
    unread_bytes: int  # The peer's FIN counts as one byte.
    sent_seconds_ago: float = 0
    received_seconds_ago: float = 0
    sent_bytes: int = 0
    received_bytes: int = 0


def listener_pid(path: str) -> int:
    """The pid of the process that has opened a Unix socket for listening. Raises OSError."""
    with socket.socket(socket.AF_UNIX) as client:
        client.setblocking(False)
        client.connect(path)
        return int(_PEER.unpack(client.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _PEER.size))[0])


def silent_seconds(pid: int) -> list[float]:
    """For each outgoing connection, how long the process has waited for data. Blocks. Raises OSError."""
    files = set()
    for name in os.listdir(f"/proc/{pid}/fd"):
        with suppress(FileNotFoundError):
            files.add(os.readlink(f"/proc/{pid}/fd/{name}"))
    own = [each for each in _all_sockets(1 << ESTABLISHED | 1 << LISTEN) if f"socket:[{each.inode}]" in files]
    served_ports = {each.port for each in own if each.state == LISTEN}
    # A connection with unread data is not waiting: the process itself is slow, perhaps because of its disk.
    return [0.0 if each.unread_bytes else each.received_seconds_ago for each in own if each.port not in served_ports]


def stalled_ports(seconds: float = STALLED_SECONDS) -> list[tuple[int, int, int]]:
    """Find the stalled listening ports in this thread's network namespace.

    A port is stalled if, for `seconds`, its server has sent nothing and has left connections unaccepted or unread.
    Each item has the port, the number of waiting connections, and the longest wait in seconds.
    Blocks. Raises OSError.
    """
    by_port = defaultdict(list)
    for each in _all_sockets(1 << ESTABLISHED | 1 << CLOSE_WAIT | 1 << LISTEN):
        by_port[int.from_bytes(each.port)].append(each)
    found = []
    for port, sockets in sorted(by_port.items()):
        connections = [each for each in sockets if each.state != LISTEN]
        is_answering = any(each.sent_bytes > 1 and each.sent_seconds_ago < seconds for each in connections)
        if is_answering or len(connections) == len(sockets):
            continue
        old = [each for each in connections if each.received_seconds_ago >= seconds and each.sent_bytes <= 1]
        waiting = [each for each in old if not each.inode or each.unread_bytes >= max(each.received_bytes, 2)]
        if len(waiting) >= _UNREAD_MIN or any(not each.inode for each in waiting):
            found.append((port, len(waiting), int(max(each.received_seconds_ago for each in waiting))))
    return found


def is_serving(seconds: float) -> bool:
    """Whether a server in this thread's network namespace owes a client a response, or has sent data in the last
    `seconds`. An idle connection does not count. Blocks. Raises OSError."""
    sockets = _all_sockets(1 << ESTABLISHED | 1 << LISTEN)
    served_ports = {each.port for each in sockets if each.state == LISTEN}
    return any(
        each.received_seconds_ago < each.sent_seconds_ago
        or (each.received_bytes > 0 and each.sent_bytes <= 1)
        or each.sent_seconds_ago < seconds
        for each in sockets
        if each.state != LISTEN and each.port in served_ports
    )


def _all_sockets(states: int) -> list[_Socket]:
    sockets = list(_sockets(socket.AF_INET, states))
    with suppress(OSError):  # a kernel without IPv6
        sockets += _sockets(socket.AF_INET6, states)
    return sockets


def _sockets(family: int, states: int) -> Iterator[_Socket]:
    request = _REQUEST.pack(family, socket.IPPROTO_TCP, 1 << (INET_DIAG_INFO - 1), states)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, SOCK_DIAG) as kernel:
        for _, body in netlink.exchange(kernel, SOCK_DIAG_BY_FAMILY, netlink.DUMP, request, check_dump=True):
            state, port, unread_bytes, inode = _RESPONSE.unpack_from(body)
            info = dict(netlink.parse_attributes(body[_RESPONSE.size :])).get(INET_DIAG_INFO)
            sent_ms, received_ms, sent, received = _TCP_INFO.unpack_from((info or b"").ljust(_TCP_INFO.size, b"\0"))
            yield _Socket(state, port, inode, unread_bytes, sent_ms / 1000, received_ms / 1000, sent, received)

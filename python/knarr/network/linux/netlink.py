"""Netlink messages, and requests to the kernel's netfilter. Source: netlink(7), `linux/netfilter/nfnetlink.h`."""

import errno
import os
import socket
import struct
from collections.abc import Iterator

NETFILTER = 12
REQUEST, ACK, DUMP = 0x1, 0x4, 0x300
ERROR, DONE = 2, 3
TYPE_MASK, NESTED = 0x3FFF, 0x8000
RECEIVE_BYTES = 1 << 16
SO_RCVBUFFORCE = 33
HEADER = struct.Struct("=IHHII")
FAMILY = struct.Struct("=BBH")


def connect() -> socket.socket:
    """Open a netfilter netlink socket in the current thread's network namespace."""
    return socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETFILTER)


def encode_attribute(kind: int, value: bytes) -> bytes:
    return struct.pack("=HH", 4 + len(value), kind) + value + bytes(-len(value) % 4)


def parse_attributes(data: bytes) -> Iterator[tuple[int, bytes]]:
    at = 0
    while at + 4 <= len(data):
        length, kind = struct.unpack_from("=HH", data, at)
        yield kind & TYPE_MASK, data[at + 4 : at + length]
        at += (length + 3) & ~3


def parse_messages(data: bytes) -> Iterator[tuple[int, bytes]]:
    """The type and body of each message in a datagram."""
    at = 0
    while at < len(data):
        length, kind, *_ = HEADER.unpack_from(data, at)
        yield kind, data[at + HEADER.size : at + length]
        at += (length + 3) & ~3


def error_number(body: bytes) -> int:
    """The errno in a message of the type ERROR; 0 for an acknowledgement."""
    return -int(struct.unpack_from("=i", body)[0])


def exchange(
    kernel: socket.socket, kind: int, flags: int, body: bytes, check_dump: bool = False
) -> Iterator[tuple[int, bytes]]:
    """Send a request, and yield the type and body of each response message. Raises OSError.

    check_dump: also raise if the DONE message at the end of a dump carries an error.
    """
    kernel.send(HEADER.pack(HEADER.size + len(body), kind, REQUEST | flags, 0, 0) + body)
    while True:
        for received, message in parse_messages(kernel.recv(RECEIVE_BYTES)):
            if (received == ERROR or (check_dump and received == DONE)) and (number := error_number(message)):
                raise OSError(number, os.strerror(number))
            if received in (ERROR, DONE):
                return
            yield received, message


def netfilter_request(
    kernel: socket.socket, kind: int, flags: int, payload: bytes = b"", family: int = socket.AF_INET
) -> Iterator[bytes]:
    """Send a netfilter request, and yield the attributes of each response message. Raises OSError."""
    for _, message in exchange(kernel, kind, flags, FAMILY.pack(family, 0, 0) + payload):
        yield message[FAMILY.size :]


def subscribe(kernel: socket.socket, groups: int, queue_bytes: int) -> None:
    """Subscribe the socket to netlink multicast groups, and make it non-blocking."""
    try:
        kernel.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, queue_bytes)
    except PermissionError:  # In a user namespace, the host's net.core.rmem_max is the limit.
        kernel.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, queue_bytes)
    kernel.bind((0, groups))
    kernel.setblocking(False)


def read_notifications(kernel: socket.socket) -> list[tuple[int, bytes]] | None:
    """The messages since the last call; None if some were lost."""
    received = []
    lost = False
    while True:
        try:
            received.append(kernel.recv(RECEIVE_BYTES))
        except BlockingIOError:
            return None if lost else [message for data in received for message in parse_messages(data)]
        except OSError as error:
            if error.errno != errno.ENOBUFS:
                raise
            lost = True

"""Messages of the kernel's netfilter interface. Source: netlink(7), `linux/netfilter/nfnetlink.h`."""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Iterator

NETFILTER = 12
REQUEST, ACK, DUMP = 0x1, 0x4, 0x300
ERROR, DONE = 2, 3
TYPE_MASK, NESTED = 0x3FFF, 0x8000
RECEIVE_BYTES = 1 << 16
HEADER = struct.Struct("=IHHII")
FAMILY = struct.Struct("=BBH")


def connect() -> socket.socket:
    """A socket in the network namespace of the current thread."""
    return socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETFILTER)


def attribute(kind: int, value: bytes) -> bytes:
    return struct.pack("=HH", 4 + len(value), kind) + value


def attributes(data: bytes) -> Iterator[tuple[int, bytes]]:
    at = 0
    while at + 4 <= len(data):
        length, kind = struct.unpack_from("=HH", data, at)
        yield kind & TYPE_MASK, data[at + 4 : at + length]
        at += (length + 3) & ~3


def messages(data: bytes) -> Iterator[tuple[int, bytes]]:
    """The type and body of each message in a datagram."""
    at = 0
    while at < len(data):
        length, kind, *_ = HEADER.unpack_from(data, at)
        yield kind, data[at + HEADER.size : at + length]
        at += (length + 3) & ~3


def request(kernel: socket.socket, kind: int, flags: int, payload: bytes = b"") -> Iterator[bytes]:
    """The attributes of each message in the response. Raises OSError."""
    body = FAMILY.pack(socket.AF_INET, 0, 0) + payload
    kernel.send(HEADER.pack(HEADER.size + len(body), kind, REQUEST | flags, 0, 0) + body)
    while True:
        for received, message in messages(kernel.recv(RECEIVE_BYTES)):
            if received == ERROR and (number := -int(struct.unpack_from("=i", message)[0])):
                raise OSError(number, os.strerror(number))
            if received in (ERROR, DONE):
                return
            yield message[FAMILY.size :]

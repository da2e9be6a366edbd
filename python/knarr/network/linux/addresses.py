"""The IPv4 addresses of the current thread's network namespace. A label marks the virtual ones.

Source: rtnetlink(7), `linux/if_addr.h`.
"""

from __future__ import annotations

import errno
import os
import socket
import struct
from typing import NamedTuple

from knarr.network.linux import netlink

NEW_ADDRESS, DELETE_ADDRESS, GET_ADDRESSES = 20, 21, 22
LOCAL, LABEL, CACHE_INFO = 2, 3, 6
CREATE_OR_REPLACE = 0x500
HEADER = struct.Struct("=BBxxI")  # family, prefix length, link
LABEL_SUFFIX = b":knarr\0"
LABEL_BYTES_MAX = 16


class LinkAddress(NamedTuple):
    address: str
    prefix: int
    link: int
    is_virtual: bool


def _parse(body: bytes) -> LinkAddress:
    _, prefix, link = HEADER.unpack_from(body)
    attributes = dict(netlink.parse_attributes(body[HEADER.size :]))
    is_virtual = attributes.get(LABEL, b"").endswith(LABEL_SUFFIX)
    return LinkAddress(socket.inet_ntoa(attributes.get(LOCAL, bytes(4))), prefix, link, is_virtual)


def _request(kind: int, flags: int, body: bytes) -> list[bytes]:
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        return [message for _, message in netlink.exchange(kernel, kind, flags, body)]


def list_addresses() -> list[LinkAddress]:
    """The addresses of all links. Raises OSError."""
    return [_parse(body) for body in _request(GET_ADDRESSES, netlink.DUMP, HEADER.pack(socket.AF_INET, 0, 0))]


def virtual_addresses() -> set[str]:
    """The virtual addresses that this host has now. Raises OSError."""
    return {each.address for each in list_addresses() if each.is_virtual}


def is_refresh(kind: int, body: bytes) -> bool:
    """Whether a notification only adds or extends a virtual address."""
    return kind == NEW_ADDRESS and _parse(body).is_virtual


def _identify(link: int, address: str) -> bytes:
    return HEADER.pack(socket.AF_INET, 32, link) + netlink.encode_attribute(LOCAL, socket.inet_aton(address))


def add_virtual(link: int, address: str, seconds: int) -> None:
    """Add an address or set its lifetime. As a /32, it is never chosen as the source for the subnet. Raises OSError."""
    label = os.fsencode(socket.if_indextoname(link))[: LABEL_BYTES_MAX - len(LABEL_SUFFIX)] + LABEL_SUFFIX
    body = _identify(link, address) + netlink.encode_attribute(LABEL, label)
    body += netlink.encode_attribute(CACHE_INFO, struct.pack("=4I", 0, seconds, 0, 0))
    _request(NEW_ADDRESS, netlink.ACK | CREATE_OR_REPLACE, body)


def remove_virtual(only: set[str] | None = None) -> None:
    """Remove these virtual addresses, or all. Raises OSError."""
    for each in list_addresses():
        if each.is_virtual and (only is None or each.address in only):
            try:
                _request(DELETE_ADDRESS, netlink.ACK, _identify(each.link, each.address))
            except OSError as error:
                if error.errno not in (errno.EADDRNOTAVAIL, errno.ENODEV):  # It may just have expired.
                    raise

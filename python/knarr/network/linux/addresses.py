"""The addresses of the current thread's network namespace.

A label marks the virtual IPv4 addresses. IPv6 has no labels, so virtual IPv6 addresses have a special metric instead.
The metric does not affect routing, because these addresses have no route.

Source: rtnetlink(7), `linux/if_addr.h`.
"""

import errno
import os
import socket
import struct
from typing import NamedTuple

from knarr.network.family import IPV4, IPV6, Family, family_of
from knarr.network.linux import netlink

NEW_ADDRESS, DELETE_ADDRESS, GET_ADDRESSES = 20, 21, 22
ADDRESS, LOCAL, LABEL, CACHE_INFO, FLAGS, METRIC = 1, 2, 3, 6, 8, 9
TEMPORARY, NO_DAD, DAD_FAILED, DEPRECATED, TENTATIVE, NO_PREFIX_ROUTE = 0x01, 0x02, 0x08, 0x20, 0x40, 0x200
GLOBAL_SCOPE = 0
CREATE_OR_REPLACE = 0x500
HEADER = struct.Struct("=BBBBI")  # family, prefix length, flags, scope, link
LABEL_SUFFIX = b":knarr\0"
LABEL_BYTES_MAX = 16
VIRTUAL_METRIC = struct.pack("=I", 0x6B6E7272)


class LinkAddress(NamedTuple):
    address: str
    prefix: int
    link: int
    is_virtual: bool
    # Whether other hosts can rely on the address: it is usable, and not link-local, temporary or deprecated.
    is_stable: bool = True


def _parse(body: bytes) -> LinkAddress:
    family, prefix, flags, scope, link = HEADER.unpack_from(body)
    attributes = dict(netlink.parse_attributes(body[HEADER.size :]))
    if family != socket.AF_INET6:
        is_virtual = attributes.get(LABEL, b"").endswith(LABEL_SUFFIX)
        return LinkAddress(socket.inet_ntoa(attributes.get(LOCAL, bytes(4))), prefix, link, is_virtual, not is_virtual)
    # For IPv6, the kernel sends LOCAL only if the address has a peer. Otherwise ADDRESS holds the local address.
    address = socket.inet_ntop(family, attributes.get(LOCAL) or attributes[ADDRESS])
    is_stable = scope == GLOBAL_SCOPE and not flags & (TEMPORARY | DAD_FAILED | DEPRECATED | TENTATIVE)
    return LinkAddress(address, prefix, link, attributes.get(METRIC) == VIRTUAL_METRIC, is_stable)


def _request(kind: int, flags: int, body: bytes) -> list[bytes]:
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        return [message for _, message in netlink.exchange(kernel, kind, flags, body)]


def list_addresses(family: Family = IPV4) -> list[LinkAddress]:
    """The addresses of all links. Raises OSError."""
    bodies = _request(GET_ADDRESSES, netlink.DUMP, HEADER.pack(family.socket_family, 0, 0, 0, 0))
    # Filter by family, because a kernel without IPv6 answers a request for IPv6 with all families.
    return [_parse(body) for body in bodies if body[0] == family.socket_family]


def _list_virtual() -> list[LinkAddress]:
    return [each for each in (*list_addresses(IPV4), *list_addresses(IPV6)) if each.is_virtual]


def virtual_addresses() -> set[str]:
    """The virtual addresses of both families that this host has now. Raises OSError."""
    return {each.address for each in _list_virtual()}


def is_refresh(kind: int, body: bytes) -> bool:
    """Whether a notification just reports that a virtual address was added or had its lifetime extended."""
    return kind == NEW_ADDRESS and _parse(body).is_virtual


def _identify(link: int, address: str) -> bytes:
    family = family_of(address)
    header = HEADER.pack(family.socket_family, family.bits, 0, 0, link)
    return header + netlink.encode_attribute(LOCAL, socket.inet_pton(family.socket_family, address))


def add_virtual(link: int, address: str, seconds: int) -> None:
    """Add a virtual address, or set its lifetime. Raises OSError.

    It is added as a deprecated single address, so the kernel never chooses it as the source for the subnet. Duplicate
    address detection is off, because the previous holder may still have the address.
    """
    body = _identify(link, address)
    if family_of(address) is IPV6:
        body += netlink.encode_attribute(FLAGS, struct.pack("=I", NO_DAD | NO_PREFIX_ROUTE))
        body += netlink.encode_attribute(METRIC, VIRTUAL_METRIC)
    else:
        label = os.fsencode(socket.if_indextoname(link))[: LABEL_BYTES_MAX - len(LABEL_SUFFIX)] + LABEL_SUFFIX
        body += netlink.encode_attribute(LABEL, label)
    body += netlink.encode_attribute(CACHE_INFO, struct.pack("=4I", 0, seconds, 0, 0))
    _request(NEW_ADDRESS, netlink.ACK | CREATE_OR_REPLACE, body)


def remove_virtual(only: set[str] | None = None) -> None:
    """Remove these virtual addresses, or all. Raises OSError."""
    for each in _list_virtual():
        if only is None or each.address in only:
            try:
                _request(DELETE_ADDRESS, netlink.ACK, _identify(each.link, each.address))
            except OSError as error:
                if error.errno not in (errno.EADDRNOTAVAIL, errno.ENODEV):  # The address may just have expired.
                    raise

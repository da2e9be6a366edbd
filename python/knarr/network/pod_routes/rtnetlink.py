"""Reads, writes and watches the entries of `routes.py` by netlink, in the network namespace of the current thread.

Source: rtnetlink(7), `linux/rtnetlink.h`, `linux/neighbour.h`.
"""

import errno
import os
import socket
import struct
import weakref
from collections.abc import Iterator, Sequence
from itertools import batched
from typing import NamedTuple

from knarr.network.family import IPV4, Family, family_of
from knarr.network.linux import netlink
from knarr.network.linux.netlink import ACK, DUMP, HEADER, REQUEST, encode_attribute, parse_attributes
from knarr.network.merging import Change
from knarr.network.pod_routes.routes import FORWARDS, NEIGHBOURS, PROTOCOL, ROUTES, TUNNEL

NEW_LINK, DELETE_LINK, NEW_ADDRESS, DELETE_ADDRESS = 16, 17, 20, 21
NEW_ROUTE, DELETE_ROUTE, GET_ROUTE = 24, 25, 26
NEW_NEIGHBOUR, DELETE_NEIGHBOUR, GET_NEIGHBOUR = 28, 29, 30
LINK_GROUP, NEIGHBOUR_GROUP, ADDRESS_GROUP, ROUTE_GROUP = 0x1, 0x4, 0x10, 0x40  # The last two groups are for IPv4.
GROUPS = LINK_GROUP | NEIGHBOUR_GROUP | ADDRESS_GROUP | ROUTE_GROUP
IPV6_ADDRESS_GROUP, IPV6_ROUTE_GROUP = 0x100, 0x400
IPV6_GROUPS = IPV6_ADDRESS_GROUP | IPV6_ROUTE_GROUP
REPLACE = 0x100 | 0x400  # NLM_F_REPLACE | NLM_F_CREATE
CREATE = 0x200 | 0x400  # NLM_F_EXCL | NLM_F_CREATE

ROUTE = struct.Struct("=BBBBBBBBI")
MAIN_TABLE, UNICAST, ON_LINK = 254, 1, 0x4
CLONED = 0x200  # Marks a cached route, which holds what the kernel has learned about a destination, such as its MTU.
ADDRESS_BYTES = {int(socket.AF_INET): 4, int(socket.AF_INET6): 16}
UNIVERSE, ANY_SCOPE = 0, 255
DESTINATION, LINK, GATEWAY, TABLE = 1, 4, 5, 15  # attributes of a route
LOOKUP_TABLE, FIB_MATCH = 0x1000, 0x2000  # flags of a lookup: return the real table, and the whole route that matched
NEIGHBOUR = struct.Struct("=BxxxiHBB")
PERMANENT, NO_ARP, SELF = 0x80, 0x40, 0x2
ADDRESS, HARDWARE = 1, 2  # attributes of a neighbour
LINK_INDEX = struct.Struct("=4xi")
"""The interface index field in link, address and neighbour messages."""
REQUESTS_PER_SEND = 64
"""The batch size. A batch's acknowledgements must fit into the socket's buffer."""


class RoutingEntry(NamedTuple):
    """A route, neighbour or forwarding entry. `value` is None if the entry was deleted or is not ours."""

    map: str
    key: str
    value: str | None


class Route(NamedTuple):
    """The result of a lookup."""

    destination: str  # a range
    link: int  # 0 if there are several
    table: int


def connect() -> socket.socket:
    return socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE)


def subscribe(owner: object, groups: int, queue_bytes: int) -> socket.socket:
    """A socket for the kernel's announcements, which is closed with its owner."""
    subscription = connect()
    weakref.finalize(owner, subscription.close)
    netlink.subscribe(subscription, groups, queue_bytes)
    return subscription


def link_index(name: str) -> int:
    """Return a link's interface index, or 0 if it does not exist."""
    try:
        return socket.if_nametoindex(name)
    except OSError:
        return 0


def parse_entry(kind: int, body: bytes, tunnel: int) -> RoutingEntry | None:
    """Parse a message; None unless it is about a route of the main table, or about a neighbour of the tunnel."""
    if kind in (NEW_ROUTE, DELETE_ROUTE):
        return _parse_route(kind, body, tunnel)
    if kind not in (NEW_NEIGHBOUR, DELETE_NEIGHBOUR):
        return None
    family, link, state, *_ = NEIGHBOUR.unpack_from(body)
    if link != tunnel:
        return None
    attributes = dict(parse_attributes(body[NEIGHBOUR.size :]))
    if len(attributes.get(ADDRESS, b"")) != (16 if family == socket.AF_INET6 else 4):
        return None
    address = _format_address(attributes[ADDRESS])
    hardware = attributes.get(HARDWARE, b"").hex(":")
    if family == socket.AF_BRIDGE:
        return RoutingEntry(FORWARDS, hardware, address if kind == NEW_NEIGHBOUR else None)
    return RoutingEntry(NEIGHBOURS, address, hardware if kind == NEW_NEIGHBOUR and state & PERMANENT else None)


def _parse_route(kind: int, body: bytes, tunnel: int) -> RoutingEntry | None:
    family, prefix, _, _, table, protocol, _, route_type, flags = ROUTE.unpack_from(body)
    if family not in ADDRESS_BYTES or table != MAIN_TABLE or flags & CLONED:
        return None
    if (kind, protocol) == (NEW_ROUTE, PROTOCOL) and route_type != UNICAST:  # a fallback, not a route to a node
        return None
    attributes = dict(parse_attributes(body[ROUTE.size :]))
    unspecified = bytes(ADDRESS_BYTES[family])
    key = f"{_format_address(attributes.get(DESTINATION, unspecified))}/{prefix}"
    if kind == DELETE_ROUTE or protocol != PROTOCOL:
        return RoutingEntry(ROUTES, key, None)
    gateway = _format_address(attributes.get(GATEWAY, unspecified))
    (link,) = struct.unpack("=i", attributes.get(LINK, b"\xff" * 4))
    if link == tunnel:
        return RoutingEntry(ROUTES, key, f"{gateway} {TUNNEL}")
    return RoutingEntry(ROUTES, key, gateway if family == socket.AF_INET else f"{gateway} {link}")


def _format_address(packed: bytes) -> str:
    return socket.inet_ntop(socket.AF_INET if len(packed) == 4 else socket.AF_INET6, packed)


def _pack_address(address: str) -> bytes:
    return socket.inet_pton(family_of(address).socket_family, address)


def read(tunnel: int, families: Sequence[Family] = (IPV4,)) -> dict[str, dict[str, str]]:
    """Our entries in the kernel. tunnel: the index of its link, or 0. Raises OSError."""
    numbers = [each.socket_family for each in families]
    dumps = [(GET_ROUTE, ROUTE.pack(family, *bytes(8))) for family in numbers]
    if tunnel:
        dumps += [(GET_NEIGHBOUR, NEIGHBOUR.pack(family, 0, 0, 0, 0)) for family in (*numbers, socket.AF_BRIDGE)]
    entries: dict[str, dict[str, str]] = {}
    with connect() as kernel:
        for kind, body in dumps:
            for message in netlink.exchange(kernel, kind, DUMP, body):
                if (entry := parse_entry(*message, tunnel)) and entry.value is not None:
                    entries.setdefault(entry.map, {})[entry.key] = entry.value
    return entries


def look_up(address: str) -> Route:
    """The route that this host's packets to an address take, as in `ip route get fibmatch`. Raises OSError."""
    family = family_of(address)
    request = ROUTE.pack(family.socket_family, family.bits, *bytes(6), LOOKUP_TABLE | FIB_MATCH)
    request += encode_attribute(DESTINATION, _pack_address(address))
    with connect() as kernel:
        ((_, body),) = netlink.exchange(kernel, GET_ROUTE, ACK, request)
    _, prefix, _, _, table, *_ = ROUTE.unpack_from(body)
    attributes = dict(parse_attributes(body[ROUTE.size :]))
    (link,) = struct.unpack("=i", attributes.get(LINK, bytes(4)))
    if TABLE in attributes:  # The header has only one byte for the table's id.
        (table,) = struct.unpack("=I", attributes[TABLE])
    destination = attributes.get(DESTINATION, bytes(ADDRESS_BYTES[family.socket_family]))
    return Route(f"{_format_address(destination)}/{prefix}", link, table)


def write(changes: Sequence[Change[str]], tunnel: int, keep_foreign: bool = False) -> None:
    """Apply the changes in order. Continues after errors, and then raises OSError with the first error.

    keep_foreign: a new route does not replace another program's route.
    """
    errors = []
    with connect() as kernel:
        for batch in batched(changes, REQUESTS_PER_SEND, strict=False):
            kernel.send(b"".join(_encode_request(change, tunnel, keep_foreign) for change in batch))
            for change, number in zip(batch, _read_acknowledgements(kernel, len(batch)), strict=True):
                if number and number not in ((errno.ESRCH, errno.ENOENT) if change.after is None else (errno.EEXIST,)):
                    action = "delete it" if change.after is None else f"set it to {change.after}"
                    errors.append(f"{change.map}: {change.key}: could not {action}: {os.strerror(number)}")
    if errors:
        raise OSError(errors[0] + (f", and {len(errors) - 1} more" if errors[1:] else ""))


def _read_acknowledgements(kernel: socket.socket, count: int) -> Iterator[int]:
    """Read `count` acknowledgements, and yield the errno of each."""
    while count:
        for kind, body in netlink.parse_messages(kernel.recv(netlink.RECEIVE_BYTES)):
            if kind == netlink.ERROR:
                count -= 1
                yield netlink.error_number(body)


def _encode_request(change: Change[str], tunnel: int, keep_foreign: bool) -> bytes:
    if change.map == ROUTES:
        kind = DELETE_ROUTE if change.after is None else NEW_ROUTE
        body = _encode_route(change.key, change.after, tunnel)
    else:
        kind = DELETE_NEIGHBOUR if change.after is None else NEW_NEIGHBOUR
        body = _encode_neighbour(change, tunnel)
    mode = CREATE if keep_foreign and change.map == ROUTES and change.before is None else REPLACE
    flags = REQUEST | ACK | (0 if change.after is None else mode)
    return HEADER.pack(HEADER.size + len(body), kind, flags, 0, 0) + body


def _encode_route(network: str, via: str | None, tunnel: int) -> bytes:
    address, prefix = network.split("/")
    gateway, _, link = (via or "").partition(" ")
    scope, kind = (ANY_SCOPE, 0) if via is None else (UNIVERSE, UNICAST)
    family = family_of(address).socket_family
    body = ROUTE.pack(family, int(prefix), 0, 0, MAIN_TABLE, PROTOCOL, scope, kind, ON_LINK if link else 0)
    body += encode_attribute(DESTINATION, _pack_address(address))
    body += encode_attribute(GATEWAY, _pack_address(gateway)) if gateway else b""
    return body + (encode_attribute(LINK, struct.pack("=i", tunnel if link == TUNNEL else int(link))) if link else b"")


def _encode_neighbour(change: Change[str], tunnel: int) -> bytes:
    if change.map == FORWARDS:
        body = NEIGHBOUR.pack(socket.AF_BRIDGE, tunnel, PERMANENT | NO_ARP, SELF, 0)
        address = change.after
        hardware = change.key
    else:
        body = NEIGHBOUR.pack(family_of(change.key).socket_family, tunnel, PERMANENT, 0, 0)
        address = change.key
        hardware = change.after or ""
    body += encode_attribute(ADDRESS, _pack_address(address)) if address else b""
    return body + (encode_attribute(HARDWARE, bytes.fromhex(hardware.replace(":", ""))) if hardware else b"")

"""Reads the kernel's tracked connections, and deletes UDP flows whose endpoint is gone. A TCP connection ends with its
endpoint, but a UDP client that keeps sending from the same port would go to its old endpoint for ever.

It uses netlink, in the network namespace of the current thread. Source: kube-proxy
(`pkg/proxy/conntrack/cleanup.go`), `linux/netfilter/nfnetlink_conntrack.h`.
"""

import socket
from collections import ChainMap
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from typing import NamedTuple

from knarr.network.family import IPV4, IPV6, Family
from knarr.network.linux.netlink import (
    ACK,
    DUMP,
    NESTED,
    connect,
    encode_attribute,
    netfilter_request,
    parse_attributes,
)

Address = tuple[str, int]
Targets = Mapping[Address, Collection[Address]]
"""Endpoints by the address and port that clients use; "" is any address of the node."""

TCP, UDP = 6, 17
GET, DELETE = 0x101, 0x102
ORIGINAL, REPLY = 1, 2  # tuples of a flow
STATUS, SEEN_REPLY, ASSURED, SOURCE_NAT = 3, 0x2, 0x4, 0x10  # an attribute of a flow, and its bits
DESTINATION_NAT = 0x20  # another bit of STATUS
TIMEOUT, STATUS_MASK = 7, 26  # further attributes
IP, PROTO = 1, 2  # parts of a tuple
SOURCE, DESTINATION = 1, 2  # the address attributes inside IP
IPV6_OFFSET = 2  # what to add to these two attribute types for IPv6
NUMBER, SOURCE_PORT, DESTINATION_PORT = 1, 2, 3  # fields of PROTO


@dataclass(frozen=True, slots=True)
class Flow:
    """A tracked UDP flow."""

    sent_to: Address  # the destination before DNAT
    answered_by: Address  # the destination after DNAT
    original: bytes = b""  # the netlink attribute that identifies the flow
    client: str = ""
    stranded: bool = False  # the flow has no reply and no masquerading, as if it began while our rules were missing


class Connection(NamedTuple):
    """A tracked connection of any protocol."""

    client: str
    server: str  # after DNAT
    # Whether a full table may drop this entry to make room. True unless the kernel marks the entry as "assured".
    # Half-open TCP connections and short-lived UDP flows are evictable.
    is_evictable: bool


class Attempt(NamedTuple):
    """A TCP connection that has got no reply. The kernel keeps it for two minutes."""

    client: str
    server: Address
    seconds_left: int


def unanswered_attempts(count: int) -> list[Attempt]:
    """The unanswered IPv4 attempts without DNAT, among the first `count` entries. Raises OSError."""
    excluded = SEEN_REPLY | DESTINATION_NAT
    wanted = encode_attribute(STATUS, bytes(4)) + encode_attribute(STATUS_MASK, excluded.to_bytes(4))
    attempts = []
    with connect() as kernel:
        for entry in islice(netfilter_request(kernel, GET, DUMP, wanted), count):
            fields = dict(parse_attributes(entry))
            if int.from_bytes(fields[STATUS]) & excluded:  # Older kernels ignore the filter.
                continue
            client, server = (_tuple_address(fields[ORIGINAL], each, TCP) for each in (SOURCE, DESTINATION))
            if client and server:
                attempts.append(Attempt(client[0], server, int.from_bytes(fields.get(TIMEOUT, b""))))
    return attempts


def sample(count: int) -> list[Connection]:
    """Read up to `count` connections. The sample is random, because the kernel orders its entries by a keyed hash."""
    connections = []
    with connect() as kernel:
        for entry in islice(netfilter_request(kernel, GET, DUMP, family=socket.AF_UNSPEC), count):
            fields = dict(parse_attributes(entry))
            client, server = (_ip_address(dict(parse_attributes(fields[each])), SOURCE) for each in (ORIGINAL, REPLY))
            connections.append(Connection(client, server, not int.from_bytes(fields[STATUS]) & ASSURED))
    return connections


class UdpTargets:
    """Tracks the UDP endpoints in the Service table's maps. An update recomputes only the ports that it affects."""

    def __init__(self) -> None:
        self._elements: dict[Address, dict[str, str]] = {}
        self._targets: dict[Address, Collection[Address]] = {}

    def update(
        self, deleted: Iterable[tuple[str, str]], added: Iterable[tuple[str, str, str]], replaced: bool = False
    ) -> Targets:
        """Apply deleted and added elements. Returns {} if no UDP port has changed. Otherwise returns the endpoints of
        all UDP ports, with an empty entry for each port that has just lost its last endpoint."""
        changed = set(self._elements if replaced else ())
        if replaced:
            self._elements = {}
        for name, key in deleted:
            if destination := _udp_service_address(name, key):
                del self._elements[destination][key]
                changed.add(destination)
        for name, key, value in added:
            if destination := _udp_service_address(name, key):
                self._elements.setdefault(destination, {})[key] = value
                changed.add(destination)
        gone: dict[Address, Collection[Address]] = {}
        for destination in changed:
            if elements := self._elements.get(destination):
                ends = (value.split(" . ") for value in elements.values())
                self._targets[destination] = {(address, int(port)) for address, port in ends}
            else:
                self._elements.pop(destination, None)
                del self._targets[destination]
                gone[destination] = ()
        return ChainMap(self._targets, gone) if changed else {}


def _udp_service_address(name: str, key: str) -> Address | None:
    """Return the Service address and port of a UDP endpoint's element, or None for other elements."""
    if name not in ("endpoints", "node_endpoints") or "udp" not in key:
        return None
    words = key.split(" . ")
    return (words[0], int(words[2])) if name == "endpoints" else ("", int(words[1]))


def is_stale_flow(flow: Flow, wanted: Targets) -> bool:
    """Whether the flow's endpoint no longer belongs to its Service."""
    ends = wanted.get(flow.sent_to)
    if ends is None and (flow.answered_by != flow.sent_to or flow.stranded):
        ends = wanted.get(("", flow.sent_to[1]))
    return ends is not None and flow.answered_by not in ends


def delete_flows(is_stale: Callable[[Flow], bool], family: Family = IPV4) -> int:
    """Delete the stale flows of a family in the kernel; returns their number. Raises OSError."""
    with connect() as kernel:
        entries = netfilter_request(kernel, GET, DUMP, family=family.socket_family)
        stale = [flow for flow in parse_flows(entries) if is_stale(flow)]
        for flow in stale:
            with suppress(FileNotFoundError):  # the flow has just timed out
                list(netfilter_request(kernel, DELETE, ACK, flow.original, family.socket_family))
    return len(stale)


def parse_flows(entries: Iterable[bytes]) -> Iterator[Flow]:
    """Yield the UDP flows among the kernel's conntrack entries. Each entry is a sequence of netlink attributes."""
    for entry in entries:
        tuples = dict(parse_attributes(entry))
        original = _tuple_address(tuples[ORIGINAL], DESTINATION)
        reply = _tuple_address(tuples[REPLY], SOURCE)
        if original and reply and (client := _tuple_address(tuples[ORIGINAL], SOURCE)):
            stranded = not int.from_bytes(tuples[STATUS]) & (SEEN_REPLY | SOURCE_NAT)
            yield Flow(original, reply, encode_attribute(ORIGINAL | NESTED, tuples[ORIGINAL]), client[0], stranded)


def _tuple_address(value: bytes, which: int, protocol: int = UDP) -> Address | None:
    """The source or the destination of a tuple; None if it has another protocol."""
    parts = dict(parse_attributes(value))
    proto = dict(parse_attributes(parts[PROTO]))
    if proto[NUMBER][0] != protocol:
        return None
    port = proto[SOURCE_PORT if which == SOURCE else DESTINATION_PORT]
    return _ip_address(parts, which), int.from_bytes(port)


def _ip_address(parts: Mapping[int, bytes], which: int) -> str:
    """The source or the destination address among the parts of a tuple."""
    addresses = dict(parse_attributes(parts[IP]))
    if which in addresses:
        return socket.inet_ntoa(addresses[which])
    return socket.inet_ntop(IPV6.socket_family, addresses[which + IPV6_OFFSET])

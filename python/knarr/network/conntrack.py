"""Deletes the kernel's records of UDP flows whose endpoint is gone. A TCP connection ends with its endpoint, but a
UDP flow does not. A client that keeps sending from the same port would be sent to its old endpoint until the record
is deleted.

It uses netlink, in the network namespace of the current thread. Source: kube-proxy 1.34
(`pkg/proxy/conntrack/cleanup.go`), `linux/netfilter/nfnetlink_conntrack.h`.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass

from knarr.network.netlink import ACK, DUMP, NESTED, attribute, attributes, connect, request

Address = tuple[str, int]
Targets = dict[Address, set[Address]]
"""Endpoints by the address and port that clients use; "" is any address of the node."""

UDP = 17
GET, DELETE = 0x101, 0x102
ORIGINAL, REPLY = 1, 2  # tuples of a flow
STATUS, SEEN_REPLY, SOURCE_NAT = 3, 0x2, 0x10  # an attribute of a flow, and its bits
IP, PROTO = 1, 2  # parts of a tuple
SOURCE, DESTINATION = 1, 2  # addresses of IP
NUMBER, SOURCE_PORT, DESTINATION_PORT = 1, 2, 3  # fields of PROTO


@dataclass(frozen=True, slots=True)
class Flow:
    """sent_to: the client's destination; answered_by: the chosen endpoint, or the same if there was none. original: the
    attribute that identifies the flow for the kernel. stranded: it has had no reply and is not masqueraded, like a flow
    that began while our rules were missing."""

    sent_to: Address
    answered_by: Address
    original: bytes = b""
    client: str = ""
    stranded: bool = False


def is_udp(key: str) -> bool:
    """Whether a key of the table's maps is for UDP: `10.96.0.5 . udp . 53 ...` or `udp . 30053 ...`."""
    return "udp" in key and "udp" in key.split(" . ", 2)[:2]


def targets(maps: Mapping[str, Mapping[str, str]]) -> Targets:
    """The UDP endpoints in the maps of the table."""
    made: Targets = {}
    for name in ("services", "endpoints", "node_ports", "node_endpoints"):
        for key, value in maps.get(name, {}).items():
            if not is_udp(key):
                continue
            words = key.split(" . ")
            address, port = (words[0], words[2]) if name in ("services", "endpoints") else ("", words[1])
            ends = made.setdefault((address, int(port)), set())
            if name.endswith("endpoints"):
                target, target_port = value.split(" . ")
                ends.add((target, int(target_port)))
    return made


def stale(flow: Flow, wanted: Targets) -> bool:
    """Whether its endpoint no longer belongs to the Service that its client uses."""
    ends = wanted.get(flow.sent_to)
    if ends is None and (flow.answered_by != flow.sent_to or flow.stranded):
        ends = wanted.get(("", flow.sent_to[1]))
    return ends is not None and flow.answered_by not in ends


def forget(is_stale: Callable[[Flow], bool]) -> int:
    """Delete the stale flows in the kernel; returns their number. Raises OSError."""
    with connect() as kernel:
        found = [flow for flow in flows(request(kernel, GET, DUMP)) if is_stale(flow)]
        for flow in found:
            try:
                list(request(kernel, DELETE, ACK, flow.original))
            except FileNotFoundError:
                continue  # it timed out just now
    return len(found)


def flows(entries: Iterable[bytes]) -> Iterator[Flow]:
    """The UDP flows among the kernel's entries, which are given as attributes."""
    for entry in entries:
        tuples = dict(attributes(entry))
        original, reply = _end(tuples[ORIGINAL], DESTINATION), _end(tuples[REPLY], SOURCE)
        if original and reply and (client := _end(tuples[ORIGINAL], SOURCE)):
            stranded = not int.from_bytes(tuples[STATUS]) & (SEEN_REPLY | SOURCE_NAT)
            yield Flow(original, reply, attribute(ORIGINAL | NESTED, tuples[ORIGINAL]), client[0], stranded)


def _end(value: bytes, which: int) -> Address | None:
    """The source or the destination of a tuple; None if it is not UDP."""
    parts = dict(attributes(value))
    address, proto = dict(attributes(parts[IP])), dict(attributes(parts[PROTO]))
    if proto[NUMBER][0] != UDP or which not in address:
        return None
    port = proto[SOURCE_PORT if which == SOURCE else DESTINATION_PORT]
    return socket.inet_ntoa(address[which]), int.from_bytes(port)

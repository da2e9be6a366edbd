"""Computes the routes and tunnels to the pods of other nodes, as values.

Each node has a range of pod addresses. Traffic to another node's range is routed

    through the node's address       if both are on one segment; packets stay unchanged
    through the VXLAN link           if there are routers in between, which know nothing about pods, or if the
                                     cluster always tunnels

The tunnel does not learn addresses by flooding. Instead, there are a route, a neighbour and a forwarding entry for
each node behind it. All three follow from the Node object, because the hardware address of the remote link is
derived from its node's address:

    route        10.244.2.0/24 via 10.244.2.0 dev knarr-vxlan onlink
    neighbour    10.244.2.0 is at 0a:6b:c0:a8:02:0a
    forwarding   0a:6b:c0:a8:02:0a is behind 192.168.2.10

Source: RFC 7348; flannel's vxlan backend, which uses the same three entries.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv4Network
from typing import Any, NamedTuple

from knarr.network.values import Warn, ignore, parse_address, parse_each, parse_network

TUNNEL = "knarr-vxlan"
VXLAN_ID = 107
VXLAN_PORT = 4789
TUNNEL_BYTES = 50
"""The overhead of VXLAN per packet: Ethernet, IPv4, UDP and its own header."""
PROTOCOL = 107
"""Marks a route as ours. Source: rtnetlink(7): numbers above RTPROT_STATIC are free for daemons."""


class Peer(NamedTuple):
    """The data of a node that others need. ranges: those of its pods, IPv4."""

    name: str
    address: IPv4Address
    ranges: tuple[IPv4Network, ...]


class Here(NamedTuple):
    """This node: its address, its own ranges, the network segment of its address, and the MTU of that link."""

    address: IPv4Address
    ranges: tuple[IPv4Network, ...]
    segment: IPv4Network
    mtu: int
    always_tunnel: bool = False


@dataclass(frozen=True, slots=True)
class Entries:
    """The kernel's entries, wanted or existing. routes: (gateway, TUNNEL or "") by range; neighbours: hardware address
    by gateway; forwards: node by hardware address."""

    routes: Mapping[str, tuple[str, str]] = field(default_factory=dict)
    neighbours: Mapping[str, str] = field(default_factory=dict)
    forwards: Mapping[str, str] = field(default_factory=dict)


def peer_of(node: Mapping[str, Any], warn: Warn = ignore) -> Peer | None:
    """Parse a Node object; None if it has no IPv4 address or range."""
    spec, status = node.get("spec") or {}, node.get("status") or {}
    cidrs = spec.get("podCIDRs") or ([spec["podCIDR"]] if spec.get("podCIDR") else [])
    ranges = tuple(each for each in parse_each(parse_network, cidrs, warn) if isinstance(each, IPv4Network))
    internal = [each.get("address", "") for each in status.get("addresses") or [] if each.get("type") == "InternalIP"]
    for address in parse_each(parse_address, internal, warn):
        if isinstance(address, IPv4Address):
            return Peer(node["metadata"]["name"], address, ranges) if ranges and not address.is_loopback else None
    return None


def why_unroutable(here: Here, peer: Peer, cluster: IPv4Network) -> str:
    """Why the kernel would reject the routes to this node's pods, or they would divert other traffic; "" if not."""
    address, segment = peer.address, here.segment
    edges = (segment.network_address, segment.broadcast_address) if segment.prefixlen < 31 else ()
    if address.is_unspecified or address.is_multicast or address.is_reserved or address in edges:
        return f"{address} is not the address of a host"
    outside = [network for network in peer.ranges if not network.subnet_of(cluster)]
    return f"{outside[0]} is not a part of the cluster's pod range {cluster}" if outside else ""


def hardware_address(address: IPv4Address) -> str:
    """The hardware address of the tunnel link on the node with this address; a locally administered one."""
    return ":".join(f"{byte:02x}" for byte in b"\x0a\x6b" + address.packed)


def wanted(here: Here, peers: Iterable[Peer]) -> Entries:
    """The entries for the routes from here to the pods of all others. If two nodes claim a range, the first by name
    gets it."""
    routes: dict[str, tuple[str, str]] = {}
    neighbours: dict[str, str] = {}
    forwards: dict[str, str] = {}
    for peer in sorted(peers):
        if peer.address == here.address:
            continue
        for network in peer.ranges:
            if str(network) in routes or any(network.overlaps(own) for own in here.ranges):
                continue
            if peer.address in here.segment and not here.always_tunnel:
                routes[str(network)] = (str(peer.address), "")
                continue
            gateway, hardware = str(network.network_address), hardware_address(peer.address)
            routes[str(network)] = (gateway, TUNNEL)
            neighbours[gateway] = hardware
            forwards[hardware] = str(peer.address)
    return Entries(routes, neighbours, forwards)


def changes(there: Entries, wanted: Entries) -> tuple[list[str], list[str]]:
    """The difference between existing and wanted entries: lines for `ip -batch` and for `bridge -batch`, in this order.
    A route is added after the entries that it needs, and removed before them."""
    ip, bridge = [], []
    ip += [f"route del {network} proto {PROTOCOL}" for network in there.routes if network not in wanted.routes]
    for gateway, hardware in wanted.neighbours.items():
        if there.neighbours.get(gateway) != hardware:
            ip.append(f"neigh replace {gateway} lladdr {hardware} dev {TUNNEL} nud permanent")
    for network, (gateway, link) in wanted.routes.items():
        if there.routes.get(network) != (gateway, link):
            through = f"dev {link} onlink " if link else ""
            ip.append(f"route replace {network} via {gateway} {through}proto {PROTOCOL}")
    ip += [f"neigh del {gateway} dev {TUNNEL}" for gateway in there.neighbours if gateway not in wanted.neighbours]
    for hardware, address in wanted.forwards.items():
        if there.forwards.get(hardware) != address:
            bridge.append(f"fdb replace {hardware} dev {TUNNEL} dst {address} self permanent")
    bridge += [
        f"fdb del {hardware} dev {TUNNEL} dst {address} self"
        for hardware, address in there.forwards.items()
        if hardware not in wanted.forwards
    ]
    return ip, bridge

"""Computes the routes and tunnels to the pods of other nodes, as values.

Each node has a range of pod addresses. Traffic to another node's range is routed

    through the node's address       if both are on one segment; packets stay unchanged
    through the VXLAN link           if there are routers or a VPN in between, which know nothing about pods, or if
                                     either node always tunnels

The tunnel does not learn addresses by flooding. Instead, there are a route, a neighbour and a forwarding entry for
each node behind it. All three follow from the Node object, because the hardware address of the remote link is
derived from its node's address:

    route        10.244.2.0/24 via 10.244.2.0 dev knarr-vxlan onlink
    neighbour    10.244.2.0 is at 0a:6b:c0:a8:02:0a
    forwarding   0a:6b:c0:a8:02:0a is behind 192.168.2.10

Source: RFC 7348; flannel's vxlan backend, which uses the same three entries.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from ipaddress import IPv4Address, IPv4Network
from typing import Any, NamedTuple

from knarr.conventions.node_address import node_addresses
from knarr.network.merging import Change
from knarr.network.pod_routes.node_link import NodeLink, parse_link
from knarr.network.values import Warn, ignore_warning, parse_address, parse_each, parse_network

TUNNEL = "knarr-vxlan"
VXLAN_ID = 107
VXLAN_PORT = 4789
TUNNEL_BYTES = 50
"""The overhead of VXLAN per packet: Ethernet, IPv4, UDP and its own header."""
PROTOCOL = 107
"""Marks a route as ours. Source: rtnetlink(7): numbers above RTPROT_STATIC are free for daemons."""
ROUTES = "routes"  # maps a range to its gateway, followed by TUNNEL if the gateway is behind that link
NEIGHBOURS = "neighbours"  # maps a gateway to its hardware address
FORWARDS = "forwards"  # maps a hardware address to its node's address


class Peer(NamedTuple):
    """A node's address and IPv4 pod ranges, which other nodes need for routing."""

    name: str
    address: IPv4Address
    ranges: tuple[IPv4Network, ...]
    link: NodeLink | None = None


class LocalNode(NamedTuple):
    """This node's position in the network."""

    address: IPv4Address
    ranges: tuple[IPv4Network, ...]  # its pod CIDRs
    segment: IPv4Network  # the subnet of its address
    mtu: int  # of the link with its address
    always_tunnel: bool = False
    links: tuple[int, ...] = ()  # the indexes of all links in the subnet
    is_on_vpn: bool = False


def parse_peer(node: Mapping[str, Any], warn: Warn = ignore_warning) -> Peer | None:
    """Parse a Node object; None if it has no IPv4 address or range."""
    spec = node.get("spec") or {}
    cidrs = spec.get("podCIDRs") or ([spec["podCIDR"]] if spec.get("podCIDR") else [])
    ranges = tuple(each for each in parse_each(parse_network, cidrs, warn) if isinstance(each, IPv4Network))
    for address in parse_each(parse_address, node_addresses(node), warn):
        if isinstance(address, IPv4Address):
            peer = Peer(node["metadata"]["name"], address, ranges, parse_link(node))
            return peer if ranges and not address.is_loopback else None
    return None


def why_unroutable(here: LocalNode, peer: Peer, cluster: Sequence[IPv4Network]) -> str:
    """Why the kernel would reject the routes to this node's pods, or they would divert other traffic; "" if not."""
    address = peer.address
    segment = here.segment
    edges = (segment.network_address, segment.broadcast_address) if segment.prefixlen < 31 else ()
    if address.is_unspecified or address.is_multicast or address.is_reserved or address in edges:
        return f"{address} is not the address of a host"
    outside = [network for network in peer.ranges if not any(map(network.subnet_of, cluster))]
    return f"{outside[0]} is not a part of the cluster's pod range {', '.join(map(str, cluster))}" if outside else ""


def hardware_address(address: IPv4Address) -> str:
    """The hardware address of the tunnel link on the node with this address; a locally administered one."""
    return (b"\x0a\x6b" + address.packed).hex(":")


def gateway_of(ranges: Sequence[IPv4Network]) -> str:
    """The address of a node on its pods' bridge."""
    return str(ranges[0].network_address + 1)


def is_direct(here: LocalNode, peer: Peer) -> bool:
    """Whether pods' packets need no tunnel. Both ends get the same result, as a node that tunnels to nobody has no
    link to receive on."""
    if here.always_tunnel or peer.address not in here.segment:
        return False
    if peer.link is None:  # An earlier release goes by the subnet alone.
        return True
    return not here.is_on_vpn and not peer.link.needs_tunnel and here.address in peer.link.subnet


def route_entries(here: LocalNode, peer: Peer) -> dict[str, dict[str, str]]:
    """The entries for the routes from here to the pods of another node, by map."""
    entries: dict[str, dict[str, str]] = {}
    for network in peer.ranges:
        if peer.address == here.address or any(network.overlaps(own) for own in here.ranges):
            continue
        if is_direct(here, peer):
            entries.setdefault(ROUTES, {})[str(network)] = str(peer.address)
            continue
        gateway = str(network.network_address)
        hardware = hardware_address(peer.address)
        entries.setdefault(ROUTES, {})[str(network)] = f"{gateway} {TUNNEL}"
        entries.setdefault(NEIGHBOURS, {})[gateway] = hardware
        entries.setdefault(FORWARDS, {})[hardware] = str(peer.address)
    return entries


def order_changes(changes: Iterable[Change[str]]) -> list[Change[str]]:
    """Sort changes so that a route is added after the entries that it needs, and removed before them."""
    return sorted(changes, key=lambda change: 1 if change.map == ROUTES else 2 if change.after is None else 0)

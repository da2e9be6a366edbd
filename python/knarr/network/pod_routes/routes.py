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

IPv6 ranges are routed directly if, in addition, both nodes have an IPv6 address in one subnet. Otherwise they take the
same tunnel, so that a host needs no IPv6 address. In the tunnel, the gateway of an IPv6 range is a link-local address,
which is also derived from the node's address:

    route        fd00:0:0:2::/64 via fe80::c0a8:20a dev knarr-vxlan

Source: RFC 7348; flannel's vxlan backend, which uses the same three entries.
"""

from collections.abc import Iterable, Mapping, Sequence
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Interface, IPv6Network
from typing import Any, NamedTuple

from knarr.conventions.load_runs import is_node_of_a_run
from knarr.conventions.node_address import node_addresses
from knarr.network.family import IPV4, IPV6, Family, Network
from knarr.network.linux import ipv6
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
LINK_LOCAL = IPv6Address("fe80::")
ROUTES = "routes"
"""Maps a range to its gateway. TUNNEL follows if the gateway is behind that link, or else, for IPv6, a link index."""
NEIGHBOURS = "neighbours"  # maps a gateway to its hardware address
FORWARDS = "forwards"  # maps a hardware address to its node's address


class Peer(NamedTuple):
    """A node's address and pod ranges, which other nodes need for routing."""

    name: str
    address: IPv4Address
    ranges: tuple[IPv4Network, ...]
    link: NodeLink | None = None
    ipv6_ranges: tuple[IPv6Network, ...] = ()

    def ranges_of(self, family: Family) -> Sequence[Network]:
        return self.ipv6_ranges if family is IPV6 else self.ranges


class LocalNode(NamedTuple):
    """This node's position in the network."""

    address: IPv4Address
    ranges: tuple[IPv4Network, ...]  # the node's pod CIDRs
    segment: IPv4Network  # the subnet of the node's address
    mtu: int  # the MTU of the link with the node's address
    always_tunnel: bool = False
    links: tuple[int, ...] = ()  # the indexes of all links in the subnet
    is_on_vpn: bool = False
    ipv6_ranges: tuple[IPv6Network, ...] = ()  # empty unless the node routes IPv6
    ipv6: IPv6Interface | None = None  # the node's IPv6 address, as other nodes know it
    link: int = 0  # the index of the link with the node's addresses

    @property
    def families(self) -> tuple[Family, ...]:
        return (IPV4, IPV6) if self.ipv6_ranges else (IPV4,)

    def ranges_of(self, family: Family) -> Sequence[Network]:
        return self.ipv6_ranges if family is IPV6 else self.ranges

    @property
    def tunnel_mtu(self) -> int:
        """The tunnel's MTU.

        If the link's MTU is too small to tunnel IPv6, as with Tailscale, the outer packets are fragmented.
        """
        return max(self.mtu - TUNNEL_BYTES, ipv6.MTU_MIN if self.ipv6_ranges else 0)


def parse_peer(node: Mapping[str, Any], warn: Warn = ignore_warning) -> Peer | None:
    """Parse a Node object; None if it has no IPv4 address or range, or is a load test's."""
    spec = node.get("spec") or {}
    cidrs = spec.get("podCIDRs") or ([spec["podCIDR"]] if spec.get("podCIDR") else [])
    networks = parse_each(parse_network, cidrs, warn)
    ranges = tuple(each for each in networks if isinstance(each, IPv4Network))
    link = parse_link(node)
    # A node gets its IPv6 range before it can route IPv6, so ignore the range until the node reports that it can.
    # A hollow node never reports its link, so its range is used immediately.
    has_ipv6 = link is None or link.routes_ipv6
    ipv6_ranges = tuple(each for each in networks if has_ipv6 and isinstance(each, IPv6Network))
    for address in parse_each(parse_address, node_addresses(node), warn):
        if isinstance(address, IPv4Address):
            peer = Peer(node["metadata"]["name"], address, ranges, link, ipv6_ranges)
            is_simulated = address.is_reserved and is_node_of_a_run(peer.name)
            return peer if ranges and not address.is_loopback and not is_simulated else None
    return None


def why_unroutable(here: LocalNode, peer: Peer, cluster: Sequence[Network]) -> str:
    """The reason not to add routes to the peer's pods, or "".

    Either the kernel would reject the routes, or the routes would divert other traffic.
    """
    address = peer.address
    segment = here.segment
    edges = (segment.network_address, segment.broadcast_address) if segment.prefixlen < 31 else ()
    if address.is_unspecified or address.is_multicast or address.is_reserved or address in edges:
        return f"{address} is not the address of a host"
    return why_outside(peer.ranges, cluster)


def why_outside(ranges: Sequence[Network], cluster: Sequence[Network]) -> str:
    """A message that names the first range outside the cluster's ranges; "" if all are inside."""
    for network in ranges:
        alike = [each for each in cluster if each.version == network.version]
        if not any(each.prefixlen <= network.prefixlen and network.network_address in each for each in alike):
            return f"{network} is not a part of the cluster's pod range {', '.join(map(str, alike))}"
    return ""


def hardware_address(address: IPv4Address) -> str:
    """The hardware address of the tunnel link on the node with this address; a locally administered one."""
    return (b"\x0a\x6b" + address.packed).hex(":")


def gateway_of(ranges: Sequence[Network]) -> str:
    """The address of a node on its pods' bridge."""
    return str(ranges[0].network_address + 1)


def is_direct(here: LocalNode, peer: Peer) -> bool:
    """Whether pods' packets reach the peer without the tunnel.

    Both nodes must get the same result, because a node that tunnels to nobody has no VXLAN link to receive on.
    """
    if here.always_tunnel or peer.address not in here.segment:
        return False
    if peer.link is None:  # The peer runs a kubelet, or has not published its link yet.
        return True
    return not here.is_on_vpn and not peer.link.needs_tunnel and here.address in peer.link.subnet


def direct_route(here: LocalNode, peer: Peer, family: Family) -> str:
    """The ROUTES value for a direct route to the peer's pods in this address family; "" if they need the tunnel.

    An IPv6 route names its link, because a host can have an IPv6 address without a route to that address's subnet.
    """
    if not is_direct(here, peer):
        return ""
    if family is IPV4:
        return str(peer.address)
    own = here.ipv6
    other = peer.link.ipv6 if peer.link else None
    if own is None or other is None or own.network != other.network or own == other:
        return ""
    return f"{other.ip} {here.link}"


def route_entries(here: LocalNode, peer: Peer) -> dict[str, dict[str, str]]:
    """The entries for the routes from here to the pods of another node, by map."""
    entries: dict[str, dict[str, str]] = {}
    for family in here.families:
        for network in peer.ranges_of(family):
            if peer.address == here.address or any(_overlap(network, own) for own in here.ranges_of(family)):
                continue
            if direct := direct_route(here, peer, family):
                entries.setdefault(ROUTES, {})[str(network)] = direct
                continue
            gateway = str(network.network_address if family is IPV4 else LINK_LOCAL + int(peer.address))
            hardware = hardware_address(peer.address)
            entries.setdefault(ROUTES, {})[str(network)] = f"{gateway} {TUNNEL}"
            entries.setdefault(NEIGHBOURS, {})[gateway] = hardware
            entries.setdefault(FORWARDS, {})[hardware] = str(peer.address)
    return entries


def _overlap(one: Network, other: Network) -> bool:
    return one.network_address in other or other.network_address in one


def order_changes(changes: Iterable[Change[str]]) -> list[Change[str]]:
    """Sort changes so that a route is added after the entries that it needs, and removed before them."""
    return sorted(changes, key=lambda change: 1 if change.map == ROUTES else 2 if change.after is None else 0)

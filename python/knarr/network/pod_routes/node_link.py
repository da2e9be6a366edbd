"""Describes the network link that has a node's address.

Each node publishes this description in its Node object, so that any two nodes choose the same route to each other.
"""

import json
from collections.abc import Mapping
from ipaddress import IPv4Network, IPv6Interface
from typing import Any, NamedTuple, NotRequired, TypedDict

from knarr.network.linux.links import ip_json

ANNOTATION = "knarrPodLink"
VPN_FLAGS = frozenset({"NOARP", "POINTOPOINT"})
"""Such a link has no next hop: it delivers by the packet's destination, and knows only the hosts' addresses."""
MTU_MIN, MTU_MAX = 256, 65535


class _StoredLink(TypedDict):
    """The JSON in the annotation."""

    subnet: str
    mtu: int
    tunnel: bool
    probes: bool
    ipv6: NotRequired[str]  # present only if the node routes IPv6; "" if the link has no IPv6 address


class NodeLink(NamedTuple):
    subnet: IPv4Network
    mtu: int
    needs_tunnel: bool = False
    answers_probes: bool = True  # False while another pod network is in use
    routes_ipv6: bool = False
    ipv6: IPv6Interface | None = None  # the next hop to the node's IPv6 pods, for nodes in the same subnet

    def annotation(self) -> str:
        fields = _StoredLink(
            subnet=str(self.subnet), mtu=self.mtu, tunnel=self.needs_tunnel, probes=self.answers_probes
        )
        if self.routes_ipv6:
            fields["ipv6"] = str(self.ipv6 or "")
        return json.dumps(fields)


def read_link(address: str, always_tunnel: bool) -> NodeLink | None:
    """The link that has this IPv4 address; None if there is none. Raises OSError."""
    for link in ip_json("-4", "address", "show", "to", f"{address}/32"):
        for each in link["addr_info"]:
            if each.get("local") == address:
                subnet = IPv4Network((address, each["prefixlen"]), strict=False)
                return NodeLink(subnet, link["mtu"], always_tunnel or not VPN_FLAGS.isdisjoint(link["flags"]))
    return None


def parse_link(node: Mapping[str, Any]) -> NodeLink | None:
    """The link that a Node publishes. None for a hollow node, a kubelet, or an invalid annotation."""
    text = (node["metadata"].get("annotations") or {}).get(ANNOTATION)
    if not text:
        return None
    try:
        fields: _StoredLink = json.loads(text)
        mtu = min(max(int(fields["mtu"]), MTU_MIN), MTU_MAX)
        link = NodeLink(IPv4Network(fields["subnet"]), mtu, bool(fields["tunnel"]), bool(fields["probes"]))
        return link._replace(routes_ipv6=True, ipv6=_parse_next_hop(fields["ipv6"])) if "ipv6" in fields else link
    except ValueError, KeyError, TypeError, OverflowError, RecursionError:
        return None


def _parse_next_hop(text: object) -> IPv6Interface | None:
    """Parse an IPv6 next hop. Returns None for what the kernel would refuse as a gateway. Raises ValueError."""
    if not text or "%" in str(text):
        return None
    hop = IPv6Interface(str(text))
    is_special = hop.ip.is_multicast or hop.ip.is_link_local or hop.ip.is_reserved or hop.ip.ipv4_mapped
    return None if is_special or hop.ip == hop.network.network_address else hop

"""The link with a node's address. Each node publishes it in its Node, so that both ends choose the same route."""

from __future__ import annotations

import json
from collections.abc import Mapping
from ipaddress import IPv4Network
from typing import Any, NamedTuple, TypedDict

from knarr.network.linux.links import ip_json

ANNOTATION = "knarrPodLink"
"""The name has only letters, so that a watch can ignore the changes of other annotations."""
VPN_FLAGS = frozenset({"NOARP", "POINTOPOINT"})
"""Such a link has no next hop: it delivers by the packet's destination, and knows only the hosts' addresses."""
MTU_MIN, MTU_MAX = 256, 65535


class _StoredLink(TypedDict):
    """The JSON in the annotation."""

    subnet: str
    mtu: int
    tunnel: bool
    probes: bool


class NodeLink(NamedTuple):
    subnet: IPv4Network
    mtu: int
    needs_tunnel: bool = False
    answers_probes: bool = True  # False while another pod network is in use

    def annotation(self) -> str:
        fields = _StoredLink(
            subnet=str(self.subnet), mtu=self.mtu, tunnel=self.needs_tunnel, probes=self.answers_probes
        )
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
    """The link that a Node publishes. None for a hollow node, an earlier release, or an invalid annotation."""
    text = (node["metadata"].get("annotations") or {}).get(ANNOTATION)
    if not text:
        return None
    try:
        fields: _StoredLink = json.loads(text)
        mtu = min(max(int(fields["mtu"]), MTU_MIN), MTU_MAX)
        return NodeLink(IPv4Network(fields["subnet"]), mtu, bool(fields["tunnel"]), bool(fields["probes"]))
    except (ValueError, KeyError, TypeError, OverflowError, RecursionError):
        return None

"""Keeps the cluster's packets off the default route on a host whose address is on a VPN.

The VPN does not encrypt what takes the default route. So each range of the cluster gets an unreachable route, which
the kernel uses only while the real route is missing: before a node is known, or while the VPN is down.
"""

from collections.abc import Iterable, Mapping
from ipaddress import IPv4Address, ip_network
from typing import Any

from knarr.conventions.node_address import node_addresses
from knarr.network.family import IPV4, Family, Network
from knarr.network.linux.links import ip_json, run_batch
from knarr.network.pod_routes.node_link import read_link
from knarr.network.pod_routes.routes import PROTOCOL, LocalNode

UNREACHABLE_METRIC = 65535  # Any other route to the same range wins.


def is_node_on_vpn(node: Mapping[str, Any]) -> bool:
    """Whether the address of this host's Node is on a VPN. Raises OSError."""
    links = (read_link(each, always_tunnel=False) for each in IPV4.select(node_addresses(node))[:1])
    return any(link is not None and link.needs_tunnel for link in links)


def node_ranges(here: LocalNode, addresses: Iterable[IPv4Address]) -> set[Network]:
    """The destinations of the VPN's routes to the nodes at these addresses.

    A node whose route is missing keeps the range that it had, because the VPN is probably down.
    """
    ranges: set[Network] = {here.segment} if here.segment.num_addresses > 1 else set()
    if others := [each for each in addresses if each not in here.segment]:
        routed, earlier = _routes_of_link(here.address), _unreachable_routes(IPV4)
        for address in others:
            ranges |= {each for each in routed if address in each} or {each for each in earlier if address in each}
    return ranges


def _routes_of_link(address: IPv4Address) -> set[Network]:
    """The private ranges that are routed to the link with this address.

    Routes to the internet are left out, because the VPN needs the internet to connect again.
    """
    links = ip_json("-4", "address", "show", "to", f"{address}/32")
    routes = (each for link in links for each in ip_json("-4", "route", "show", "table", "all", "dev", link["ifname"]))
    ranges = (ip_network(each["dst"]) for each in routes if each["dst"] != "default" and "type" not in each)
    return {each for each in ranges if not each.is_global}


def _unreachable_routes(family: Family) -> set[Network]:
    routes = ip_json(f"-{family.version}", "route", "show", "type", "unreachable", "proto", str(PROTOCOL))
    return {ip_network(route["dst"]) for route in routes}


def set_unreachable(ranges: Iterable[Network], family: Family) -> None:
    """Give each range of this family an unreachable route, and delete our outdated ones. Raises OSError."""
    wanted = {each for each in ranges if each.version == family.version}
    found = _unreachable_routes(family)
    ours = f"proto {PROTOCOL} metric {UNREACHABLE_METRIC}"
    commands = [f"route replace unreachable {each} {ours}" for each in wanted - found]
    commands += [f"route delete unreachable {each} {ours}" for each in found - wanted]
    run_batch("ip", commands)

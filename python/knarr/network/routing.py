"""Reads the kernel's routes and applies those of `routes.py`, with iproute2, in the network namespace of the current
thread."""

from __future__ import annotations

import logging
from ipaddress import IPv4Address, IPv4Network
from typing import Any

from knarr.network.links import batch, ip, ip_json
from knarr.network.routes import (
    PROTOCOL,
    TUNNEL,
    TUNNEL_BYTES,
    VXLAN_ID,
    VXLAN_PORT,
    Entries,
    Here,
    Peer,
    changes,
    hardware_address,
    wanted,
)

log = logging.getLogger("knarr.network")


def apply(found: Here, peers: list[Peer]) -> None:
    """Configure the kernel's routes from this node to the pods of others. Raises OSError with the tools' message."""
    entries = wanted(found, peers)
    tunnel = ip_json("-details", "address", "show", "dev", TUNNEL)
    if tunnel and not (entries.forwards and is_ours(tunnel[0], found)):
        ip("link", "delete", TUNNEL)
        tunnel = []
    if entries.forwards and not tunnel:
        try:
            make_tunnel(found)
        except OSError:
            # Nodes of this segment can be reached without it.
            direct = Entries({network: route for network, route in entries.routes.items() if route[1] != TUNNEL})
            batch("ip", changes(there(tunnel=False), direct)[0])
            raise
    for_ip, for_bridge = changes(there(bool(entries.forwards)), entries)
    try:
        batch("ip", for_ip)
    finally:
        batch("bridge", for_bridge)
    if for_ip or for_bridge:
        log.info("routes to other nodes' pods: changed=%d nodes=%d", len(for_ip), len(peers))


def here(own: Peer, always_tunnel: bool) -> Here:
    """The segment of the node's address. Raises OSError if no link has it."""
    for link in ip_json("-4", "address", "show", "to", f"{own.address}/32"):
        for each in link["addr_info"]:
            if each.get("local") == str(own.address):
                segment = IPv4Network((own.address, each["prefixlen"]), strict=False)
                return Here(own.address, own.ranges, segment, link["mtu"], always_tunnel)
    raise OSError(f"no link in this network namespace has the node's address, {own.address}")


def is_ours(tunnel: dict[str, Any], found: Here) -> bool:
    """Whether the tunnel link is the same as `make_tunnel` would create."""
    addresses = {each.get("local") for each in tunnel["addr_info"] if each["family"] == "inet"}
    data = tunnel.get("linkinfo", {}).get("info_data", {})
    return (
        data.get("local") == str(found.address)
        and "UP" in tunnel["flags"]
        and tunnel["address"] == hardware_address(found.address)
        and tunnel["mtu"] == found.mtu - TUNNEL_BYTES
        and addresses == {str(found.ranges[0].network_address)}
    )


def make_tunnel(found: Here) -> None:
    """Create the link. It gets the first address of the range, which no pod has. The node itself uses it to talk to
    pods behind the tunnel."""
    hardware, mtu = hardware_address(found.address), found.mtu - TUNNEL_BYTES
    kind = f"vxlan id {VXLAN_ID} local {found.address} dstport {VXLAN_PORT} nolearning"
    batch(
        "ip",
        [
            f"link add {TUNNEL} address {hardware} mtu {mtu} type {kind}",
            f"address add {found.ranges[0].network_address}/32 dev {TUNNEL}",
            f"link set {TUNNEL} up",
        ],
    )


def there(tunnel: bool) -> Entries:
    """The kernel's existing entries. tunnel: whether its link exists."""
    routes = {
        str(IPv4Network(each["dst"].replace("default", "0.0.0.0/0"))): (
            each.get("gateway", ""),
            TUNNEL if each.get("dev") == TUNNEL else "",
        )
        for each in ip_json("-4", "route", "show", "proto", str(PROTOCOL))
    }
    if not tunnel:
        return Entries(routes)
    neighbours = {
        each["dst"]: each.get("lladdr", "")
        for each in ip_json("-4", "neigh", "show", "dev", TUNNEL, "nud", "permanent")
    }
    forwards = {
        each["mac"]: str(IPv4Address(each["dst"]))
        for each in ip_json("fdb", "show", "dev", TUNNEL, tool="bridge")
        if "dst" in each
    }
    return Entries(routes, neighbours, forwards)


def remove() -> None:
    """Delete all of it from this network namespace. Idempotent. Raises OSError."""
    ip("route", "flush", "proto", str(PROTOCOL))
    ip("link", "delete", TUNNEL, tolerate="Cannot find device")

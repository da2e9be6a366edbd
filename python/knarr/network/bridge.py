"""Repairs the pods' bridge. The CNI plugin sets it up, but only looks at it again when the next pod starts."""

import logging
from collections.abc import Sequence
from ipaddress import IPv4Interface, IPv6Interface

from knarr.network.attachments import Attachment
from knarr.network.linux import ipv6
from knarr.network.linux.links import ip, ip_json, list_links, run_batch
from knarr.network.pod_routes.rtnetlink import link_index

log = logging.getLogger("knarr.network")


def prepare_ipv6(name: str) -> None:
    """Enable IPv6 forwarding and create the bridge, before the CNI plugin connects a pod with IPv6. Raises OSError.

    If the plugin enabled forwarding, the host would lose its default route. If the plugin created the bridge, the
    bridge would not respond over IPv6 for a second or two.
    """
    ipv6.enable_forwarding()
    if not link_index(name):
        ip("link", "add", name, "type", "bridge", tolerate="File exists")
    ipv6.prepare_own_link(name)


def repair(name: str, attachments: Sequence[Attachment]) -> None:
    """Restore the link, its ports, its addresses and its routes. Raises OSError."""
    if not attachments:
        return
    existing = {link["ifname"]: link for link in list_links("show")}
    attached = [each for each in attachments if each.link in existing]
    if not attached:
        return
    commands = []
    if name not in existing:
        # Restore the old MAC address, which the pods have cached for their gateway.
        commands.append(f"link add {name} address {attached[-1].bridge_mac} type bridge")
    elif existing[name]["address"] != attached[-1].bridge_mac and not list_links("show", "master", name):
        # `prepare_ipv6` has recreated the bridge with a new MAC address, so restore the old one.
        commands.append(f"link set {name} address {attached[-1].bridge_mac}")
    if name not in existing or "UP" not in existing[name]["flags"]:
        commands.append(f"link set {name} up")
    for each in attached:
        if existing[each.link].get("master") != name or "UP" not in existing[each.link]["flags"]:
            commands += [f"link set {each.link} master {name} up", f"link set {each.link} type bridge_slave hairpin on"]
    run_batch("ip", commands)
    gateways = {gateway.version: gateway for each in attached for gateway in each.gateways}
    restored = [_restore_gateway(name, gateway) for gateway in gateways.values()]
    if commands or any(restored):
        log.warning("bridge repaired: name=%s", name)


def _restore_gateway(name: str, gateway: IPv4Interface | IPv6Interface) -> bool:
    """Restore the bridge's address and route. Returns whether the address or its route was missing."""
    network = str(gateway.network)
    if any(route["dst"] == network for route in ip_json(f"-{gateway.version}", "route", "show", "dev", name)):
        return False
    if isinstance(gateway, IPv4Interface):
        ip("address", "replace", str(gateway), "broadcast", "+", "dev", name)
        ip("route", "replace", network, "dev", name, "proto", "kernel", "src", str(gateway.ip))
    else:
        ipv6.prepare_own_link(name)
        ip("address", "replace", str(gateway), "dev", name, "nodad")
        # Use the same protocol and metric as the kernel does when it adds this route itself.
        ip("route", "replace", network, "dev", name, "proto", "kernel", "metric", "256")
    return True

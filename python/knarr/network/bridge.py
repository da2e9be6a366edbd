"""Repairs the pods' bridge. The CNI plugin sets it up, but only looks at it again when the next pod starts."""

from __future__ import annotations

import logging
from collections.abc import Sequence

from knarr.network.attachments import Attachment
from knarr.network.linux.links import ip, ip_json, list_links, run_batch

log = logging.getLogger("knarr.network")


def repair(name: str, attachments: Sequence[Attachment]) -> None:
    """Restore the link, its ports, its address and its route. Raises OSError."""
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
    if name not in existing or "UP" not in existing[name]["flags"]:
        commands.append(f"link set {name} up")
    for each in attached:
        if existing[each.link].get("master") != name or "UP" not in existing[each.link]["flags"]:
            commands += [f"link set {each.link} master {name} up", f"link set {each.link} type bridge_slave hairpin on"]
    run_batch("ip", commands)
    gateway = attached[-1].gateway
    routed = any(route["dst"] == str(gateway.network) for route in ip_json("-4", "route", "show", "dev", name))
    if not routed:
        ip("address", "replace", str(gateway), "broadcast", "+", "dev", name)
        ip("route", "replace", str(gateway.network), "dev", name, "proto", "kernel", "src", str(gateway.ip))
    if commands or not routed:
        log.warning("bridge repaired: name=%s", name)

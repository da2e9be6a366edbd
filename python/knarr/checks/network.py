"""Checks of the host's network: routes, resolver and proxy."""

import ipaddress
import os
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

from knarr.agent import AgentConfig
from knarr.checks.host import Host
from knarr.checks.result import Result, error, ok, warning
from knarr.cluster import address
from knarr.cluster.config import Config
from knarr.cluster.refusal import RENUMBERED_HINT, Refusal
from knarr.kits.system.bounded_read import TooLargeError, read_file
from knarr.kits.system.presence import exists, is_dir
from knarr.network.family import IPV4, Family
from knarr.network.linux.links import LINK, read_ip_json
from knarr.network.pod_routes.routes import PROTOCOL, TUNNEL
lazy from knarr.cluster.settings import virtual_settings
lazy from knarr.network.virtual.link import find_link

OWN_LINKS = (AgentConfig.bridge, LINK, TUNNEL)
LEFTOVER_LINKS = ("cni0", "flannel.1", "kube-bridge", "cilium_host", "vxlan.calico", "weave")
DEFAULT_ROUTE_BITS_MAX = 7  # VPNs replace the default route with a few short prefixes, such as 0.0.0.0/1


def check_node_address(config: Config, _host: Host) -> Iterator[Result]:
    """Warn if the detected address is loopback, or one of several candidates."""
    if not config.node_ip_detected or config.join or address.routed_address() or not address.is_local(config.node_ip):
        return
    found = address.link_addresses()
    if address.is_loopback(config.node_ip):
        yield warning(
            f"this host has no network and uses {config.node_ip}, where pods and other hosts cannot reach the API",
            "connect a network, or name an address with --node-ip",
        )
    elif len(found) > 1:
        yield warning(
            f"this host has no default route and several addresses ({', '.join(found)}), and uses {config.node_ip}",
            "name the one that other hosts can reach with --node-ip",
        )


def check_virtual_addresses(config: Config, _host: Host) -> Iterator[Result]:
    try:
        virtual_settings.check_host(config)
    except Refusal as refusal:
        yield error(refusal.message, refusal.hint)
    for flag, addresses in virtual_settings.addresses_by_flag(config):
        if link := find_link(addresses):
            yield ok(f"{flag} is in {link.subnet} on {link.name}")
        elif config.master and flag == virtual_settings.API:
            fix = f"connect it to that address's subnet. {RENUMBERED_HINT}"
            yield warning(f"this master cannot hold {flag} {addresses[0]}", fix)
        elif config.master and not config.control_plane_only:
            kind = "IPv6 addresses" if ":" in addresses[0] else "addresses"
            fix = f"at least one node must be in its subnet. {RENUMBERED_HINT}"
            yield warning(f"this host cannot hold the {kind} of {flag}", fix)


def check_routes(config: Config, _host: Host) -> Iterator[Result]:
    ranges = {"--service-cidr": config.service_cidr}
    if config.cri is None and "pod-network" not in config.disable:  # otherwise another network routes the pod range
        ranges["--cluster-cidr"] = config.cluster_cidr
    yield from overlapping_routes(ranges) or [ok(f"no route overlaps {' or '.join(ranges.values())}")]


def overlapping_routes(ranges: Mapping[str, str], family: Family = IPV4) -> list[Result]:
    """Report the host's routes that overlap `ranges`, which maps a display name to a CIDR. Raises OSError."""
    foreign = [route for route in read_ip_json(f"-{family.version}", "route", "show") if is_foreign_route(route)]
    return [found for flag, cidr in ranges.items() for route in foreign if (found := check_overlap(flag, cidr, route))]


def is_foreign_route(route: dict[str, Any]) -> bool:
    ours = route.get("dev") in OWN_LINKS or str(route.get("protocol")) == str(PROTOCOL)
    return not ours and route["dst"] != "default"


def check_overlap(flag: str, cidr: str, route: dict[str, Any]) -> Result | None:
    ours, theirs = ipaddress.ip_network(cidr), ipaddress.ip_network(route["dst"])
    if theirs.prefixlen <= DEFAULT_ROUTE_BITS_MAX or not ours.overlaps(theirs):
        return None
    link = route.get("dev")
    described = f"the route to {theirs}" + (f" on {link}" if link else "")
    other_range = f"create the cluster with another {flag}"
    if theirs.prefixlen < ours.prefixlen:
        return warning(f"{flag} {ours} hides a part of {described}", f"if that part is in use, {other_range}")
    remove = f"ip link delete {link}" if link in LEFTOVER_LINKS else f"ip route delete {theirs}"
    return error(f"{flag} {ours} overlaps {described}", f"if nothing uses it, run `{remove}`; else {other_range}")


def check_resolver(config: Config, host: Host) -> Iterator[Result]:
    path = config.resolv_conf or "/etc/resolv.conf"
    if config.resolv_conf and (not exists(host.path(path)) or is_dir(host.path(path))):
        yield error(f"--resolv-conf {path} is not a file", "name an existing file, or leave it out")
        return
    try:
        text = read_file(host.path(path)).decode(errors="replace")
    except TooLargeError as cause:
        yield error(f"{path}: {cause.strerror}", "name a resolver configuration with --resolv-conf")
        return
    except OSError:
        text = ""
    if servers := re.findall(r"^[ \t]*nameserver\s+(\S+)", text, re.M):
        yield ok(f"{path} names {', '.join(servers)}")
    elif config.real:
        yield warning(
            f"{path} names no DNS server, so pods resolve only the cluster's names",
            f"add `nameserver ADDRESS` to {path}, or name another file with --resolv-conf",
        )


def check_proxy(config: Config, _host: Host) -> Iterator[Result]:
    # The proxy's URL may contain a password, so it is never shown.
    if not (os.environ.get("HTTPS_PROXY") or os.environ.get("https_proxy")):
        yield ok("HTTPS_PROXY is not set")
    elif config.master and not bypasses_proxy(config.node_ip):
        yield warning(
            f"HTTPS_PROXY is set, so kubectl and other clients would reach {config.node_ip} through the proxy",
            f'export NO_PROXY="${{NO_PROXY:-$no_proxy}},{config.node_ip}"',
        )
    else:
        yield ok("HTTPS_PROXY is set; the cluster's own connections do not use it")


def bypasses_proxy(text: str) -> bool:
    own = ipaddress.ip_address(text)
    for entry in (os.environ.get("NO_PROXY") or os.environ.get("no_proxy") or "").split(","):
        with suppress(ValueError):  # The entry may be a host name.
            if entry.strip() == "*" or own in ipaddress.ip_network(entry.strip(), strict=False):
                return True
    return own.is_loopback

"""Validates `api-address` and `load-balancer-pool`."""

import os
import select
import time
from collections.abc import Callable, Collection
from contextlib import closing
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network

from knarr.cluster.address import is_on_vpn
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings.host_config import Config
from knarr.network.family import FAMILIES, IPV6
from knarr.network.linux.addresses import list_addresses
from knarr.network.virtual.link import Link, Packet, find_link
from knarr.network.virtual.pool import parse_pool
from knarr.network.virtual.sockets import open_socket

API, POOL = "--api-address", "--load-balancer-pool"
FREE_HINT = "use free addresses of the hosts' subnet, outside the range of DHCP"
VPN_HINT = "virtual addresses need ARP, which a VPN lacks: use those of a local network, or leave the setting out"
PROBES, PROBE_SECONDS = 3, 0.15


def addresses_by_flag(config: Config) -> list[tuple[str, list[str]]]:
    """The addresses of each setting that is in use, with an entry for each family. Raises Refusal."""
    try:
        api = (str(IPv4Address(config.api_address)),) if config.api_address else ()
    except ValueError:
        raise Refusal(f"{API} {config.api_address!r} is not an IPv4 address", "use one such as 192.168.1.200") from None
    try:
        pool = parse_pool(config.load_balancer_pool)
    except ValueError as error:
        example = (
            "2001:db8::100-2001:db8::1ff" if IPV6.select(config.load_balancer_pool) else "192.168.1.201-192.168.1.220"
        )
        raise Refusal(f"{POOL} {error}", f"use a range such as {example}") from None
    parts = ((API, list(api)), *((POOL, family.select(pool)) for family in FAMILIES))
    return [(flag, found) for flag, found in parts if found]


def check(config: Config) -> None:
    """Raises Refusal for values that are wrong on any host."""
    texts = {
        "--cluster-cidr": (config.cluster_cidr, config.ipv6_cluster_cidr),
        "--service-cidr": (config.service_cidr, config.ipv6_service_cidr),
    }
    ranges = [(flag, ip_network(each)) for flag, both in texts.items() for each in both if each]
    for flag, addresses in addresses_by_flag(config):
        if flag == POOL and config.api_address in addresses:
            raise Refusal(f"{POOL} contains {API} {config.api_address}", "leave that address out of the pool")
        for each in map(ip_address, addresses):
            if _is_reserved(each):
                raise Refusal(f"{flag} {each} is a reserved address", FREE_HINT)
            for other, network in ranges:
                if each in network:
                    raise Refusal(f"{flag} {each} is in {other} {network}", FREE_HINT)


def check_host(config: Config, flags: Collection[str] = (API, POOL)) -> None:
    """Raises Refusal if this host cannot work with these settings."""
    listed = (each for family in FAMILIES for each in list_addresses(family))
    own = {config.node_ip, *(each.address for each in listed if not each.is_virtual)}
    for flag, addresses in addresses_by_flag(config):
        if flag in flags and (taken := own.intersection(addresses)):
            raise Refusal(f"{flag} {min(taken)} is this host's own address", FREE_HINT)
    if API not in flags or not config.api_address or not config.master:
        return
    if os.geteuid() != 0:
        raise Refusal(f"{API} needs root", "run it with sudo")
    host, _, port = config.join.rpartition(":")
    if host == config.api_address and port != str(config.port):
        raise Refusal(f"--port {config.port} differs from that of the other masters at {host}", "leave it out")


def check_changes(config: Config, before: Config | None, warn: Callable[[str], None] | None) -> None:
    """Raises Refusal if new addresses are outside this host's subnets, or in use. With `warn`, being in use is only a
    warning: another master may have got the same setting first."""
    is_changed = not before or (config.load_balancer_pool, config.disable) != (
        before.load_balancer_pool,
        before.disable,
    )
    if is_changed and config.load_balancer_pool and (off := {"load-balancer", "service-proxy"} & set(config.disable)):
        raise Refusal(f"{POOL} needs the part {min(off)}, which --disable names", f"use {POOL} none, or keep that part")
    earlier = {each for _, addresses in addresses_by_flag(before) for each in addresses} if before else set()
    for flag, addresses in addresses_by_flag(config):
        if not (new := set(addresses) - earlier):
            continue
        check_host(config, (flag,))
        link = find_link(addresses)
        if link is None and not (flag == POOL and config.control_plane_only):
            span = "-".join(dict.fromkeys((addresses[0], addresses[-1])))
            hint = VPN_HINT if is_on_vpn(config.node_ip) else FREE_HINT
            raise Refusal(f"{flag} {span} is not within the subnet of a connected Ethernet link", hint)
        if link is not None and os.geteuid() == 0 and (user := _find_user(link, new)):
            message = f"{flag} {user.address} is in use by the host with the hardware address {user.hardware.hex(':')}"
            if warn is None:
                raise Refusal(message, FREE_HINT)
            warn(f"warning: {message}")


def _find_user(link: Link, addresses: set[str]) -> Packet | None:
    with closing(open_socket(link)) as port:
        for _ in range(PROBES):
            for address in addresses:
                port.probe(address)
            end = time.monotonic() + PROBE_SECONDS
            while (left := end - time.monotonic()) > 0 and select.select([port], [], [], left)[0]:
                answers = (each for each in port.receive() if each.address in addresses and not each.is_demand)
                if answer := next(answers, None):
                    return answer
    return None


def _is_reserved(address: IPv4Address | IPv6Address) -> bool:
    if isinstance(address, IPv6Address) and address.ipv4_mapped:
        return True
    is_local = address.is_loopback or address.is_link_local
    return is_local or address.is_multicast or address.is_unspecified or address.is_reserved

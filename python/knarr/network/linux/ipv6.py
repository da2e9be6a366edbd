"""Whether this host can give its pods IPv6, its own IPv6 address, and the sysctls that make it a router.

Source: the kernel's Documentation/networking/ip-sysctl.rst.
"""

import fcntl
import logging
import os
import shutil
import socket
import struct
from collections.abc import Iterable
from contextlib import suppress
from ipaddress import IPv6Address, IPv6Interface
from pathlib import Path

from knarr.kits.system.paths import read_small
from knarr.kits.system.presence import is_dir
from knarr.network.family import IPV6
from knarr.network.linux import kernel
from knarr.network.linux.addresses import LinkAddress, list_addresses

log = logging.getLogger("knarr.network")

MTU_MIN = 1280
"""The kernel takes IPv6 off a link with a smaller MTU."""
GET_MTU = 0x8921  # SIOCGIFMTU
MTU_REQUEST = struct.Struct("16si20x")
FAR_AWAY = "2001:db8:ffff:ffff::1"
OWN_LINKS = "knarr"  # the prefix of the names of knarr's links
UNLESS_FORWARDING, ALWAYS = "1", "2"  # values of accept_ra


def _settings() -> Path:
    return kernel.sysctl_path("net.ipv6.conf")


def _read(link: str, name: str) -> str:
    return read_small(_settings() / link / name).decode().strip()


def set_link_settings(link: str, **values: str) -> None:
    """Write a link's IPv6 sysctls where they differ, in order. Raises OSError."""
    for name, value in values.items():
        if _read(link, name) != value:
            (_settings() / link / name).write_text(value)
            log.info("sysctl set: name=net.ipv6.conf.%s.%s value=%s", link, name, value)


def is_in_kernel() -> bool:
    return is_dir(_settings())


def why_disabled() -> str:
    """Why the kernel would refuse IPv6 addresses; "" if it takes them."""
    if not is_in_kernel():
        return "the kernel has no IPv6, or was started with ipv6.disable=1"
    for link in ("all", "default"):
        if _read(link, "disable_ipv6") != "0":
            return f"the sysctl net.ipv6.conf.{link}.disable_ipv6 turns IPv6 off"
    return ""


def why_unsupported(node_ip: str, has_own_runtime_network: bool = False) -> str:
    """Why this host's pods cannot have IPv6 addresses; "" if they can. The host needs no IPv6 address of its own."""
    if has_own_runtime_network:
        return "with --cri, the runtime gives pods their addresses"
    if why := why_disabled():
        return why
    if shutil.which(IPV6.iptables) is None:
        return f"{IPV6.iptables} is not installed"
    with suppress(OSError):  # Skip the MTU check if the link is missing, for example while a VPN restarts.
        name = socket.if_indextoname(_link_with(node_ip))
        if (mtu := _read_mtu(name)) < MTU_MIN:
            return f"the MTU of {name} is {mtu}, and IPv6 needs {MTU_MIN}"
    return ""


def _link_with(node_ip: str) -> int:
    return next((each.link for each in list_addresses() if each.address == node_ip), 0)


def _read_mtu(name: str) -> int:
    with socket.socket(type=socket.SOCK_DGRAM) as handle:
        response = fcntl.ioctl(handle, GET_MTU, MTU_REQUEST.pack(os.fsencode(name), 0))
    return int(MTU_REQUEST.unpack(response)[1])


def choose_address(addresses: Iterable[LinkAddress], current: str = "") -> LinkAddress | None:
    """Choose a stable address for the host. Prefer `current`, then a global address, then a unique local address."""

    def rank(each: LinkAddress) -> tuple[bool, bool, IPv6Address]:
        address = IPv6Address(each.address)
        is_unique_local = address.packed[0] & 0xFE == 0xFC
        return each.address != current, is_unique_local, address

    return min((each for each in addresses if each.is_stable and not each.is_virtual), key=rank, default=None)


def address_beside(node_ip: str, current: str = "") -> IPv6Interface | None:
    """The host's IPv6 address and subnet on the link that has its IPv4 address. Raises OSError."""
    link = _link_with(node_ip)
    chosen = choose_address((each for each in list_addresses(IPV6) if each.link == link), current)
    return None if chosen is None else IPv6Interface((chosen.address, chosen.prefix))


def detect_address(node_ip: str, current: str = "") -> str:
    """The host's IPv6 address, from the link that has `node_ip`, or else from the default route's link. Returns "" if
    neither link has one. Raises OSError."""
    if not is_in_kernel():
        return ""
    if beside := address_beside(node_ip, current):
        return str(beside.ip)
    source = _default_source()
    addresses = list_addresses(IPV6)
    uplinks = {each.link for each in addresses if each.address == source}
    chosen = choose_address((each for each in addresses if each.link in uplinks), current)
    # Ignore knarr's own links: if the host has no address of its own, the kernel picks the pods' gateway as the source.
    return "" if chosen is None or socket.if_indextoname(chosen.link).startswith(OWN_LINKS) else chosen.address


def _default_source() -> str:
    """The address from which the host would reach the internet, or "". Nothing is sent."""
    with suppress(OSError), socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as question:
        question.connect((FAR_AWAY, 9))
        return str(question.getsockname()[0])
    return ""


def enable_forwarding() -> None:
    """Forward IPv6, and filter it on bridges. Raises OSError.

    With forwarding, the kernel deletes the routes that routers have advertised, and ignores later advertisements,
    unless accept_ra is 2. So this first sets accept_ra to 2 on each link that accepts advertisements, and in the
    defaults for new links. NetworkManager and systemd-networkd read advertisements themselves, so their links have
    accept_ra 0 and keep their routes.
    """
    if _read("all", "forwarding") == "0":
        for link in ("default", *sorted(set(os.listdir(_settings())) - {"all", "default"})):
            with suppress(FileNotFoundError):  # The link has just been deleted.
                if _read(link, "accept_ra") == UNLESS_FORWARDING and _read(link, "forwarding") == "0":
                    set_link_settings(link, accept_ra=ALWAYS)
        set_link_settings("all", forwarding="1")
    kernel.set_sysctl(kernel.IPV6_BRIDGE_FILTER, "1")


def prepare_own_link(name: str) -> None:
    """Turn IPv6 on for a link of the pod network.

    Duplicate address detection is off, because it takes a second and nobody else has the link's addresses. Router
    advertisements are ignored, so that no pod can pose as a router. Raises OSError.
    """
    set_link_settings(name, accept_ra="0", accept_dad="0", disable_ipv6="0")

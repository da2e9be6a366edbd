"""Detects this host's address."""

import errno
import fcntl
import ipaddress
import os
import re
import socket
import struct
from collections.abc import Iterable
from contextlib import suppress

from knarr.network.linux.addresses import list_addresses, virtual_addresses

DEFAULT_ROUTE_PROBES = ("192.0.2.1", "2001:db8::1")  # Only a default route leads to these reserved addresses.
# Matches the links of knarr, of other container networks and of virtual machines on this host.
LOCAL_LINKS = re.compile(r"lo|br-[0-9a-f]{12}|(knarr|cni|docker|podman|virbr|lx[cd]br|flannel|cilium|kube-|weave).*")
SIOCGIFFLAGS, SIOCGIFADDR = 0x8913, 0x8915
IFF_POINTOPOINT, IFF_RUNNING, IFF_NOARP = 0x10, 0x40, 0x80


def source_address(host: str) -> str:
    """The local address that connections to `host` come from. IPv4 is preferred if the name resolves to both families.
    Raises OSError if there is no route."""
    found = socket.getaddrinfo(host, 9, type=socket.SOCK_DGRAM)
    family, _, _, _, remote = min(found, key=lambda each: each[0] == socket.AF_INET6)
    with socket.socket(family, socket.SOCK_DGRAM) as probe:  # connecting a datagram socket sends nothing
        probe.connect(remote)
        return str(probe.getsockname()[0])


def routed_address(hosts: Iterable[str] = DEFAULT_ROUTE_PROBES) -> str | None:
    """The source address for connections to the first routable host in `hosts`.

    By default, this is the source address of the default route.
    """
    for host in hosts:
        with suppress(OSError, UnicodeError):
            if not is_virtual(source := source_address(host)):
                return source
    return None


def link_addresses() -> list[str]:
    """The first IPv4 address of each connected link that may lead to other hosts."""
    addresses = []
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        for _, name in socket.if_nameindex():
            if LOCAL_LINKS.fullmatch(name):
                continue
            request = struct.pack("40s", os.fsencode(name))  # struct ifreq of netdevice(7)
            with suppress(OSError):  # the link has no address, or is gone
                flags = _link_flags(probe, name)
                own = ipaddress.IPv4Address(fcntl.ioctl(probe, SIOCGIFADDR, request)[20:24])
                if flags & IFF_RUNNING and not own.is_link_local and not own.is_loopback:
                    addresses.append(str(own))
    return addresses


def default_node_ip() -> str:
    """The address of the default route, else that of the first link, else loopback."""
    return routed_address() or next(iter(link_addresses()), "127.0.0.1")


def is_loopback(address: str) -> bool:
    return ipaddress.ip_address(address).is_loopback


def is_local(address: str) -> bool:
    """Whether this host has the address as its own."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.bind((address, 0))
    except OSError as cause:
        return cause.errno != errno.EADDRNOTAVAIL
    return not is_virtual(address)


def is_on_vpn(address: str) -> bool:
    """Whether this host has the IPv4 address on a VPN link, meaning a link that is point-to-point or has no ARP."""
    with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        for each in list_addresses():
            if each.address == address:
                return bool(_link_flags(probe, socket.if_indextoname(each.link)) & (IFF_NOARP | IFF_POINTOPOINT))
    return False


def _link_flags(probe: socket.socket, name: str) -> int:
    response = fcntl.ioctl(probe, SIOCGIFFLAGS, struct.pack("40s", os.fsencode(name)))
    return int(struct.unpack_from("H", response, 16)[0])


def is_virtual(address: str) -> bool:
    """Whether the address is a virtual IP of the cluster that this host currently holds."""
    try:
        return address in virtual_addresses()
    except OSError:  # A sandbox may forbid netlink, but then it has no virtual addresses either.
        return False


def bracket_ipv6(address: str) -> str:
    """Put an IPv6 address in brackets, as URLs require. Other addresses are unchanged."""
    return f"[{address}]" if ":" in address else address

"""The two address families, and what differs between them. Code that serves both takes a `Family`.

Addresses and ranges are text here, as `values.py` has parsed them. That module writes an IPv4-mapped address as IPv4,
so a colon means IPv6.
"""

import socket
from collections.abc import Iterable
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, collapse_addresses

Address = IPv4Address | IPv6Address
Network = IPv4Network | IPv6Network


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class Family:
    """An address family. There are only `IPV4` and `IPV6`, so compare with `is`."""

    name: str  # as in the API's ipFamilies
    version: int
    bits: int
    socket_family: socket.AddressFamily  # netlink uses the same numbers
    ip: str  # nftables' word for the family of a table, and for the header: `ip6 saddr`
    address_type: str  # the type of an address in nftables
    icmp: str  # the name of the family's ICMP in nftables, as used after `meta l4proto`
    iptables: str
    loopback: str  # the loopback address range
    unspecified: str  # the address that stands for all addresses of a host

    def __repr__(self) -> str:
        return self.name

    def select(self, texts: Iterable[str]) -> list[str]:
        """The addresses or ranges of this family."""
        is_ipv6 = self is IPV6
        return [text for text in texts if (":" in text) == is_ipv6]

    def ranges(self, cidrs: str) -> str:
        """This family's part of comma-separated ranges; "" if it has none."""
        return ",".join(self.select(cidrs.split(",")))


IPV4 = Family(
    name="IPv4",
    version=4,
    bits=32,
    socket_family=socket.AF_INET,
    ip="ip",
    address_type="ipv4_addr",
    icmp="icmp",
    iptables="iptables",
    loopback="127.0.0.0/8",
    unspecified="0.0.0.0",
)
IPV6 = Family(
    name="IPv6",
    version=6,
    bits=128,
    socket_family=socket.AF_INET6,
    ip="ip6",
    address_type="ipv6_addr",
    icmp="ipv6-icmp",
    iptables="ip6tables",
    loopback="::1",
    unspecified="::",
)
FAMILIES = (IPV4, IPV6)


def family_of(text: str) -> Family:
    """The family of an address or a range."""
    return IPV6 if ":" in text else IPV4


def collapse_ranges(cidrs: Iterable[str]) -> list[str]:
    """Merge CIDRs into sorted, disjoint ranges, because nftables rejects overlaps. IPv4 ranges come first."""
    texts = list(cidrs)
    ipv4 = collapse_addresses(IPv4Network(each, strict=False) for each in IPV4.select(texts))
    ipv6 = collapse_addresses(IPv6Network(each, strict=False) for each in IPV6.select(texts))
    return [*map(str, ipv4), *map(str, ipv6)]

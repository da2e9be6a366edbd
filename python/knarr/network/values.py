"""Parses the addresses, ranges and ports of API objects. Only parsed values reach nftables, iproute2 and the DNS
server, so a user's text is never read as a command or a host name.

The API accepts more than Python does: leading zeros, which are decimal, and IPv4 addresses mapped into IPv6.
"""

import re
import socket
from collections.abc import Callable, Iterable
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network

Warn = Callable[[str], None]
"""Receives a message for each part of an object that cannot be used."""

LEADING_ZEROS = re.compile(r"(?<![^.:/])0+(?=[0-9a-fA-F])")
OCTET = r"(?:25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])"
CANONICAL_IPV4 = re.compile(rf"{OCTET}(?:\.{OCTET}){{3}}")
"""The fast path: a matching address skips parsing, which takes ten times as long."""
CANONICAL_IPV4_RANGE = re.compile(rf"({CANONICAL_IPV4.pattern})/(3[0-2]|[12]?[0-9])")
MAPPED_PREFIX_BITS = 96
PORT_MAX = 65535


def ignore_warning(_message: str) -> None:
    """The `Warn` of callers that have no use for the messages."""


def parse_address(text: str) -> IPv4Address | IPv6Address:
    """Parse an IP address, converting an IPv4-mapped one to IPv4. Raises ValueError."""
    try:
        address = ip_address(_normalized(text))
    except ValueError:
        raise ValueError(f"{text!r} is not an IP address") from None
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address


def canonical_address(text: str) -> str:
    """An IP address in the one form that is used here. Raises ValueError."""
    return text if CANONICAL_IPV4.fullmatch(text) or _is_canonical_ipv6(text) else str(parse_address(text))


def _is_canonical_ipv6(text: str) -> bool:
    """Whether the text is a canonical IPv6 address. This is a fast path, like `CANONICAL_IPV4`.

    The check uses the C library, whose output differs from Python's only for addresses written with dots. So any text
    with a dot returns False.
    """
    try:
        return "." not in text and socket.inet_ntop(socket.AF_INET6, socket.inet_pton(socket.AF_INET6, text)) == text
    except OSError, ValueError:
        return False


def parse_network(text: str) -> IPv4Network | IPv6Network:
    """Parse a CIDR, clearing its host bits. Raises ValueError."""
    try:
        network = ip_network(_normalized(text), strict=False)
    except ValueError:
        raise ValueError(f"{text!r} is not an IP range") from None
    if isinstance(network, IPv6Network) and (mapped := network.network_address.ipv4_mapped) is not None:
        return IPv4Network((mapped, network.prefixlen - MAPPED_PREFIX_BITS))
    return network


def parse_ipv4_range(text: str) -> tuple[int, int]:
    """The first and the last address, as numbers. Raises ValueError."""
    canonical = CANONICAL_IPV4_RANGE.fullmatch(text) or CANONICAL_IPV4_RANGE.fullmatch(str(parse_network(text)))
    if not canonical:
        raise ValueError(f"{text!r} is not an IPv4 range")
    address = int.from_bytes(socket.inet_aton(canonical[1]))
    host_bits = 0xFFFFFFFF >> int(canonical[2])
    return address & ~host_bits, address | host_bits


def _normalized(text: str) -> str:
    if "%" in text:  # Reject IPv6 zones, because Python accepts any text as a zone.
        raise ValueError(text)
    return LEADING_ZEROS.sub("", text.strip())


def parse_port(number: object) -> int:
    """Validate a port number. Raises ValueError."""
    if not isinstance(number, int) or not 0 < number <= PORT_MAX:
        raise ValueError(f"{number!r} is not a port number")
    return number


def parse_protocol(text: str | None) -> str:
    """Convert a protocol to its nftables name; TCP by default. Raises ValueError."""
    protocol = (text or "TCP").lower()
    if protocol not in ("tcp", "udp", "sctp"):
        raise ValueError(f"{text!r} is not a supported protocol")
    return protocol


def parse_each[Given, Parsed](
    parse: Callable[[Given], Parsed], given: Iterable[Given] | None, warn: Warn
) -> tuple[Parsed, ...]:
    """Parse all values. Values that raise ValueError are left out, with a warning."""
    parsed = []
    for value in given or ():
        try:
            parsed.append(parse(value))
        except ValueError as error:
            warn(f"{error} and is ignored")
    return tuple(parsed)

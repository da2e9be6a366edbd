"""`enable_ipv6`, and ports on IPv6 addresses."""

from ipaddress import IPv6Address
from typing import Final

from knarr.compose.keys import Keys
from knarr.compose.service import Context, Service

DUAL_STACK: Final = {"ipFamilyPolicy": "RequireDualStack"}


def has_ipv6(service: Service) -> bool:
    """Whether one of the service's networks enables IPv6."""
    declared = service.context.top.section("networks")
    return any(declared.section(name).get("enable_ipv6") for name in service.keys.section("networks"))


def require_ipv6(context: Context, keys: Keys, key: str) -> None:
    if context.target.has_ipv6 is False:
        keys.refuse(key, "needs IPv6, and the cluster has none", "remove it, or add IPv6 (docs/guides/ipv6.md)")


def read_host_address(context: Context, port: Keys, text: str) -> str:
    """The IPv6 address of a published port, in canonical form."""
    try:
        address = IPv6Address(text.strip("[]"))
    except ValueError:
        port.refuse("", f"{text} is not an IP address", "correct it")
        return text
    if address.is_loopback:
        port.refuse("", f"{address} cannot be forwarded to a container", "publish the port on 127.0.0.1")
    elif address.is_link_local or address.is_multicast or address.ipv4_mapped or address.scope_id:
        port.refuse("", f"{text} cannot be forwarded to a container", "use a global or unique local address")
    else:
        require_ipv6(context, port, "")
    return str(address)

"""The IPv6 halves of --cluster-cidr, --service-cidr and --node-ip.

Each half has a field of its own, so the original field holds IPv4 alone, which earlier releases can read. The ranges
only seed the store (apiserver/bootstrap/ipv6.py): a cluster can have IPv6 although no host has these settings.
"""

import dataclasses
from collections.abc import Callable, Mapping
from ipaddress import IPv6Address, IPv6Network
from typing import Any, Final

from knarr.cluster.refusal import Refusal
from knarr.cluster.settings.host_config import Config
from knarr.conventions.ipv6 import NODE_PREFIX_DEFAULT, Ipv6Ranges
from knarr.settings.parsing import NODES_BITS_MAX
from knarr.settings.setting import IPV6_FIELDS, flag_of
lazy from knarr.network.linux.ipv6 import detect_address

POD_EXAMPLE: Final = "fd00:10:244::/56"
SERVICE_EXAMPLE: Final = "fd00:10:96::/112"
MASK_FLAG: Final = "--node-cidr-mask-size-ipv6"
SEED_FIELDS: Final = ("ipv6_cluster_cidr", "ipv6_service_cidr", "node_cidr_mask_size_ipv6")
"""Hosts need not agree on these fields, because they follow the store."""
_EXAMPLES: Final = {
    "cluster_cidr": f"10.244.0.0/16,{POD_EXAMPLE}",
    "service_cidr": f"10.96.0.0/16,{SERVICE_EXAMPLE}",
    "node_ip": "192.168.1.10,2001:db8::10",
}
_RANGE_FIELDS: Final = ("cluster_cidr", "service_cidr")
_USABLE: Final = (IPv6Network("fc00::/7"), IPv6Network("2000::/3"))  # Unique local and global addresses.
_PREFIX_MAX: Final = 124  # 16 addresses, like the smallest IPv4 range.
_NODE_PREFIX_MIN: Final = 32
_SERVICE_PREFIX_MIN: Final = 64  # As in Kubernetes.


def split_families(given: Mapping[str, Any]) -> dict[str, Any]:
    """Move the second half of each `IPV4,IPV6` to its own field. A single value clears that field. Raises Refusal."""
    values = dict(given)
    for name, ipv6_name in IPV6_FIELDS.items():
        text = given.get(name)
        if text is not None and "," in text:
            values[name], values[ipv6_name] = _split_pair(name, text)
        elif text is not None:
            values.setdefault(ipv6_name, "")
    halves = [values.get(IPV6_FIELDS[name]) for name in _RANGE_FIELDS]
    if "" in halves and not any(halves):  # Clearing one IPv6 range clears both, unless the other is given.
        values |= dict.fromkeys((IPV6_FIELDS[name] for name in _RANGE_FIELDS), "")
    return values


def _split_pair(name: str, text: str) -> tuple[str, str]:
    flag, example = flag_of(name), _EXAMPLES[name]
    items = [each.strip() for each in text.split(",")]
    are_ipv6 = [":" in each for each in items]
    if are_ipv6 == [True, False] and all(items):
        raise Refusal(f"{flag} {text!r} begins with IPv6, but IPv4 must be first", f"write {items[1]},{items[0]}")
    if are_ipv6 != [False, True] or not all(items):
        raise Refusal(f"{flag} {text!r} is not one value for IPv4 and one for IPv6", f"use one such as {example}")
    return items[0], items[1]


def resolve_masks(values: dict[str, Any], given: Mapping[str, Any]) -> None:
    """Make the node prefix lengths in `values` consistent. `values` holds the saved settings, merged with `given`.

    The IPv4 prefix length has two flags, which must agree. The IPv6 prefix length is reset when its range is cleared.
    """
    plain, ipv4 = given.get("node_cidr_mask_size"), given.get("node_cidr_mask_size_ipv4")
    if ipv4 is not None and plain not in (None, ipv4):
        message = f"--node-cidr-mask-size-ipv4 {ipv4} and --node-cidr-mask-size {plain} differ"
        raise Refusal(message, "they are the same setting: use only one of them")
    if ipv4 is not None:
        values["node_cidr_mask_size"] = ipv4
    elif plain is not None:
        values["node_cidr_mask_size_ipv4"] = None
    if given.get("ipv6_cluster_cidr") == "" and given.get("node_cidr_mask_size_ipv6") is None:
        values["node_cidr_mask_size_ipv6"] = None


def refuse_ipv6_alone(name: str, text: str) -> None:
    if ":" in text:
        message = f"{flag_of(name)} {text} is IPv6 alone, but the masters and the tunnel between nodes need IPv4"
        raise Refusal(message, f"put IPv4 first, as in {_EXAMPLES[name]}")


def configured_ranges(config: Config) -> Ipv6Ranges:
    """The IPv6 ranges in `config`, which must be valid."""
    pods = (IPv6Network(config.ipv6_cluster_cidr),) if config.ipv6_cluster_cidr else ()
    services = (IPv6Network(config.ipv6_service_cidr),) if config.ipv6_service_cidr else ()
    return Ipv6Ranges(pods, services, _node_prefix(config))


def _node_prefix(config: Config) -> int:
    return NODE_PREFIX_DEFAULT if config.node_cidr_mask_size_ipv6 is None else config.node_cidr_mask_size_ipv6


def validate(config: Config) -> Config:
    """The settings with the IPv6 values in canonical form. Raises Refusal."""
    _check_completeness(config)
    address = _parse_node_address(config.ipv6_node_ip) if config.ipv6_node_ip else None
    pods = services = None
    if config.ipv6_cluster_cidr:
        refuse_ipv6_alone("node_ip", config.node_ip)
        pods = parse_pod_range("--cluster-cidr", config.ipv6_cluster_cidr, _node_prefix(config))
    if config.ipv6_service_cidr:
        services = parse_service_range("--service-cidr", config.ipv6_service_cidr)
    if pods and services and pods.overlaps(services):
        raise Refusal(f"--cluster-cidr {pods} and --service-cidr {services} overlap", "use separate ranges")
    for flag, network in (("--cluster-cidr", pods), ("--service-cidr", services)):
        if network and address and address in network:
            message = f"{flag} {network} contains this node's own address, {address}"
            raise Refusal(message, f"use another range with {flag}")
    return dataclasses.replace(
        config,
        ipv6_cluster_cidr=str(pods or ""),
        ipv6_service_cidr=str(services or ""),
        ipv6_node_ip=str(address or ""),
    )


def _check_completeness(config: Config) -> None:
    if config.join:  # A joining host inherits a missing range from the cluster.
        return
    for has, lacks in (_RANGE_FIELDS, _RANGE_FIELDS[::-1]):
        if getattr(config, IPV6_FIELDS[has]) and not getattr(config, IPV6_FIELDS[lacks]):
            example = f"{getattr(config, lacks)},{_EXAMPLES[lacks].partition(',')[2]}"
            message = f"{flag_of(has)} has an IPv6 range, but {flag_of(lacks)} has none"
            raise Refusal(message, f"give it one too, as in {flag_of(lacks)} {example}")
    if config.node_cidr_mask_size_ipv6 is not None and not config.ipv6_cluster_cidr:
        hint = f"leave it out, or give ranges such as --cluster-cidr {_EXAMPLES['cluster_cidr']}"
        raise Refusal(f"{MASK_FLAG} has no effect without an IPv6 range of pods", hint)


def _parse_node_address(text: str) -> IPv6Address:
    hint = "use a global or unique local address of this host, or leave it out"
    try:
        address = IPv6Address(text)
    except ValueError:
        raise Refusal(f"--node-ip {text!r} is not an IPv6 address", hint) from None
    if address.scope_id or not any(address in each for each in _USABLE):
        raise Refusal(f"--node-ip {address} is {_describe_unusable(address)}, where other hosts cannot reach it", hint)
    return address


def check_node_prefix(prefix: int) -> None:
    if not _NODE_PREFIX_MIN <= prefix <= _PREFIX_MAX:
        raise Refusal(f"{MASK_FLAG} {prefix} is out of range", f"use {_NODE_PREFIX_MIN} to {_PREFIX_MAX}, usually 64")


def parse_pod_range(what: str, text: str, node_prefix: int) -> IPv6Network:
    """Parse a pod range. Each node gets a subnet of the range, with the prefix length `node_prefix`.

    `what` names the range in messages. Raises Refusal.
    """
    check_node_prefix(node_prefix)
    network = _parse_range(what, text, POD_EXAMPLE)
    shortest = node_prefix - NODES_BITS_MAX
    if not shortest <= network.prefixlen <= node_prefix:
        size = "large" if network.prefixlen < shortest else "small"
        hint = f"use a /{shortest} to a /{node_prefix}. With the first IPv6 range, {MASK_FLAG} sets the nodes' size"
        raise Refusal(f"{what} {network} is too {size} for nodes that get a /{node_prefix} each", hint)
    return network


def parse_service_range(what: str, text: str) -> IPv6Network:
    """Parse a range of Services. `what` names it in messages. Raises Refusal."""
    network = _parse_range(what, text, SERVICE_EXAMPLE)
    if not _SERVICE_PREFIX_MIN <= network.prefixlen <= _PREFIX_MAX:
        size = "large" if network.prefixlen < _SERVICE_PREFIX_MIN else "small"
        hint = f"use a /{_SERVICE_PREFIX_MIN} to a /{_PREFIX_MAX}, such as {SERVICE_EXAMPLE}"
        raise Refusal(f"{what} {network} is too {size}", hint)
    return network


def _parse_range(what: str, text: str, example: str) -> IPv6Network:
    try:
        network = IPv6Network(text)
    except ValueError as cause:
        raise Refusal(f"{what} {text!r} is not an IPv6 range: {cause}", f"use one such as {example}") from None
    if "%" in text or not any(network.subnet_of(each) for each in _USABLE):
        message = f"{what} {text} is {_describe_unusable(network.network_address)}, and cannot be routed"
        raise Refusal(message, f"use a unique local range such as {example}, or a global one that is yours")
    return network


def _describe_unusable(address: IPv6Address) -> str:
    if address.is_link_local or address.scope_id:
        return "link-local"
    if address.is_multicast:
        return "multicast"
    return "IPv4-mapped" if address.ipv4_mapped else "reserved"


def check_change(config: Config, before: Config) -> list[str]:
    """The warnings for a cluster that has run with the settings `before`. Raises Refusal for a changed range."""
    if not before.ipv6_cluster_cidr:
        is_ignored = config.ipv6_cluster_cidr and not config.master
        return ["IPv6 ranges have no effect on a node; run `knarr ranges add` on a master"] if is_ignored else []
    if not config.ipv6_cluster_cidr:
        return ["the settings no longer name IPv6 ranges, but the cluster keeps its own"] if config.master else []
    hint = "give the earlier value, or only the IPv4 ranges; `knarr ranges add` adds more"
    for name in _RANGE_FIELDS:
        old, new = (getattr(each, IPV6_FIELDS[name]) for each in (before, config))
        if old and new and old != new:
            raise Refusal(f"{flag_of(name)} cannot change its IPv6 range from {old} to {new}", hint)
    if _node_prefix(config) != _node_prefix(before):
        raise Refusal(f"{MASK_FLAG} cannot change from {_node_prefix(before)}", "give the earlier value")
    return []


def public_address(config: Config) -> str:
    """This host's IPv6 address if the internet may reach it; else ""."""
    try:
        address = config.ipv6_node_ip or detect_address(config.node_ip)
    except OSError:
        return ""
    return address if address and IPv6Address(address).is_global else ""


def describe_exposure(addresses: str) -> str:
    return (
        f"the cluster's ports will be open on {addresses}: the masters' API, host ports, and the node ports and load"
        " balancers of Services with IPv6. Check that your firewall covers IPv6"
    )


def warn_of_public_address(config: Config, say: Callable[[str], None]) -> None:
    """Before this host gets IPv6, warn if its IPv6 address is public. An IPv4 NAT does not hide that address."""
    if address := public_address(config):
        say(f"warning: {describe_exposure(f'the public address {address}')}")

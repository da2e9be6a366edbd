"""Adds address ranges for pods to a running cluster, and counts how much of them the nodes have taken."""

from collections.abc import Callable, Iterator, Sequence
from ipaddress import IPv4Network, IPv6Network, ip_address
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlencode

from knarr.client.pages import read_items
from knarr.cluster.api.admin_client import SECONDS_MAX, call, translate_api_errors
from knarr.cluster.config import Config
from knarr.cluster.ipv6_ranges import SERVICE_CIDRS
from knarr.cluster.refusal import Refusal
from knarr.conventions import ipv6
from knarr.conventions.faults import FaultType, Finding, ObjectRef
from knarr.kits.objects import Object
from knarr.network.family import family_of
from knarr.network.pod_routes.pod_ranges import (
    ANNOTATION,
    NAMESPACE,
    added_ranges,
    parse_range,
)
from knarr.network.values import ignore_warning, parse_address, parse_each, parse_network
from knarr.settings.parsing import NODES_BITS_MAX
lazy from knarr.checks.network import overlapping_routes
lazy from knarr.cluster.settings.virtual_settings import addresses_by_flag

if TYPE_CHECKING:
    from knarr.status.document import PodRangeShortage

NAMESPACE_PATH = f"/api/v1/namespaces/{NAMESPACE}"
MASTER_HINT, OTHER_RANGE_HINT = "run it on a master", "use another range"
RESERVED = tuple(map(IPv4Network, ("0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "224.0.0.0/4")))
WARNING_SHARE = 0.8
FEW_RANGES_LEFT = FaultType("FewPodRangesLeft", "warning")
NODES_PER_PAGE = 500
RESTORE_RISK = "nodes use parts of this range; unless it was added before, two nodes could get the same addresses"

Confirm = Callable[[list[str]], None]
"""Gets the risks of an addition before the first write, and raises an exception to prevent it."""


class RangeUsage(NamedTuple):
    """How many node subnets of a pod range are taken, and how many the range has in total."""

    network: IPv4Network | IPv6Network
    nodes: int
    capacity: int


def list_ranges(config: Config, warn: Callable[[str], None] = ignore_warning) -> list[RangeUsage]:
    """List the usage of all pod ranges, starting with the configured one. Raises Refusal."""
    with translate_api_errors("cannot list the pod ranges", MASTER_HINT):
        system, nodes = call(config, "GET", NAMESPACE_PATH), list(list_nodes(config))
    uses = count_usage(_pod_ranges(config, system), config.node_prefix, nodes)
    given = [own for node in nodes for own in ipv6.node_ranges(node)]
    for each in ipv6.pod_ranges(system):
        capacity = 1 << ipv6.node_prefix(system) - each.prefixlen
        uses.append(RangeUsage(each, sum(own.subnet_of(each) for own in given), capacity))
    for node in nodes if ipv6.pod_ranges(system) else ():
        if why := ipv6.node_problem(node) or ("it has no IPv6 range" if ipv6.awaits_range(node) else ""):
            warn(f"warning: pods get only IPv4 on {node['metadata']['name']}: {why}")
    return uses


def add(
    config: Config,
    text: str,
    warn: Callable[[str], None] = ignore_warning,
    restore: bool = False,
    confirm: Confirm = lambda _risks: None,
) -> RangeUsage:
    """Add an IPv4 pod range. Raises Refusal.

    restore: allow adding a lost range again, although Nodes still use it.
    """
    try:
        network = parse_range(text)
    except ValueError as error:
        raise Refusal(str(error), "use an unused private range, such as 10.245.0.0/16") from None
    with translate_api_errors(f"cannot add {network}", MASTER_HINT):
        system = call(config, "GET", NAMESPACE_PATH)
        _check_ranges(config, network, _pod_ranges(config, system))
        is_in_use = _check_nodes(config, network, restore)
        check_virtual_addresses(config, network)
        check_routes(config, network, warn)
        confirm([describe_permanence(network), *([RESTORE_RISK] if is_in_use else [])])
        annotations = system["metadata"].setdefault("annotations", {})
        annotations[ANNOTATION] = ",".join(map(str, (*added_ranges(system), network)))
        call(config, "PUT", NAMESPACE_PATH, system)
    return count_usage([network], config.node_prefix, [])[0]


def describe_permanence(network: IPv4Network | IPv6Network) -> str:
    return (
        f"{network} can never be removed, and only this host's routes were checked:"
        " if another host reaches a network with these addresses, it may lose that network"
    )


def _check_ranges(config: Config, network: IPv4Network, ranges: Sequence[IPv4Network]) -> None:
    size = config.node_prefix
    if not size - NODES_BITS_MAX <= network.prefixlen <= size:
        smallest = max(size - NODES_BITS_MAX, 8)
        raise Refusal(f"{network} does not fit nodes that get a /{size} each", f"use a /{smallest} to a /{size}")
    taken = {each: "the reserved range" for each in RESERVED} | dict.fromkeys(ranges, "the pod range")
    for other, what in (taken | dict.fromkeys(_service_ranges(config), "the Service range")).items():
        if network.overlaps(other):
            raise Refusal(f"{network} overlaps {what} {other}", OTHER_RANGE_HINT)


def _check_nodes(config: Config, network: IPv4Network, restore: bool) -> bool:
    """Whether Nodes already have subnets of the range. Raises Refusal."""
    is_in_use = False
    for node in list_nodes(config):
        name = node["metadata"]["name"]
        texts = [each.get("address", "") for each in (node.get("status") or {}).get("addresses") or ()]
        if inside := [address for address in parse_each(parse_address, texts, ignore_warning) if address in network]:
            raise Refusal(f"{network} contains {inside[0]}, the address of node {name}", OTHER_RANGE_HINT)
        # Refuse an overlap with a Node's subnet, unless a lost range is being restored. Earlier releases did not
        # reserve a subnet outside the known ranges, so that subnet's addresses could be assigned twice.
        for own in (own for own in _node_ranges(node) if own.overlaps(network)):
            may_be_reserved = own.prefixlen == config.node_prefix
            if not (restore and may_be_reserved):
                alternative = ", or --restore if this one was added before and lost" if may_be_reserved else ""
                raise Refusal(f"{network} overlaps {own}, the pod range of node {name}", OTHER_RANGE_HINT + alternative)
            is_in_use = True
    return is_in_use


def check_virtual_addresses(config: Config, network: IPv4Network | IPv6Network) -> None:
    """Raises Refusal if a pod or a Service in this range could take a virtual address."""
    for flag, addresses in addresses_by_flag(config):
        if inside := [each for each in addresses if ip_address(each) in network]:
            raise Refusal(f"{network} contains {inside[0]}, an address of {flag}", OTHER_RANGE_HINT)


def check_routes(config: Config, network: IPv4Network | IPv6Network, warn: Callable[[str], None]) -> None:
    text = str(network)
    overlaps = overlapping_routes({"the range": text}, family_of(text)) if config.real and config.cri is None else []
    if errors := [each.message for each in overlaps if each.status == "error"]:
        raise Refusal(errors[0], OTHER_RANGE_HINT)
    for each in overlaps:
        warn(f"warning: {each.message}")


def count_usage(ranges: Sequence[IPv4Network], node_prefix: int, nodes: Sequence[Object]) -> list[RangeUsage]:
    given = [own for node in nodes for own in _node_ranges(node)]
    usable = [network for network in ranges if network.prefixlen <= node_prefix]
    return [
        RangeUsage(each, sum(own.subnet_of(each) for own in given), 1 << node_prefix - each.prefixlen)
        for each in usable
    ]


def range_shortage(config: Config) -> PodRangeShortage | None:
    """How many node subnets are taken, and how many exist; None unless they run low. Raises ApiError, Refusal."""
    ranges = _pod_ranges(config, call(config, "GET", NAMESPACE_PATH, seconds=SECONDS_MAX))
    capacity = sum(each.capacity for each in count_usage(ranges, config.node_prefix, []))
    page = call(config, "GET", "/api/v1/nodes?limit=1", seconds=SECONDS_MAX)
    # The number of Nodes is an upper bound for the taken subnets. Check it first, because listing Nodes costs far more.
    if len(page["items"]) + page["metadata"].get("remainingItemCount", 0) < capacity * WARNING_SHARE:
        return None
    taken = sum(each.nodes for each in count_usage(ranges, config.node_prefix, list(list_nodes(config))))
    return {"taken": taken, "capacity": capacity} if taken >= capacity * WARNING_SHARE else None


def shortage_findings(shortage: PodRangeShortage | None, where: ObjectRef) -> Iterator[Finding]:
    if shortage:
        message = f"{shortage['taken']} of {shortage['capacity']} node ranges for pods are taken"
        yield FEW_RANGES_LEFT.finding(where, message, "make room for more nodes with `knarr ranges add CIDR`")


def _pod_ranges(config: Config, system: Object) -> list[IPv4Network]:
    return [IPv4Network(config.cluster_cidr), *added_ranges(system)]


def _service_ranges(config: Config) -> list[IPv4Network]:
    added = [text for each in call(config, "GET", SERVICE_CIDRS)["items"] for text in each["spec"]["cidrs"]]
    return _parse_ipv4_networks([config.service_cidr, *added])


def _node_ranges(node: Object) -> list[IPv4Network]:
    return _parse_ipv4_networks((node.get("spec") or {}).get("podCIDRs") or [])


def _parse_ipv4_networks(texts: Sequence[str]) -> list[IPv4Network]:
    return [each for each in parse_each(parse_network, texts, ignore_warning) if isinstance(each, IPv4Network)]


def list_nodes(config: Config) -> Iterator[Object]:
    """List the Nodes, with only their names, annotations, specs and addresses."""
    params = {"limit": str(NODES_PER_PAGE)}
    nodes = read_items(lambda query: call(config, "GET", f"/api/v1/nodes?{urlencode(query)}"), params)
    return map(ipv6.slim_node, nodes)

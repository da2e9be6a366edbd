"""`knarr ranges add` for IPv6. All checks come before the first write, and each write is skipped once it is done, so
the command can be repeated."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from knarr.client.errors import NotFound
from knarr.client.resources import NODES
from knarr.cluster.api.admin_client import call, send_to_master, translate_api_errors
from knarr.cluster.config import Config
from knarr.cluster.ipv6_ranges import SERVICE_CIDRS
from knarr.cluster.pod_ranges import (
    MASTER_HINT,
    NAMESPACE_PATH,
    OTHER_RANGE_HINT,
    RESTORE_RISK,
    Confirm,
    check_routes,
    check_virtual_addresses,
    describe_permanence,
    list_nodes,
)
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import dual_stack
from knarr.conventions import ipv6
from knarr.conventions.ipv6 import Ipv6Ranges
from knarr.kits.objects import Object

_SERVICE_CIDR_NAME: Final = "kubernetes-ipv6"


class Request(NamedTuple):
    """The command's arguments."""

    pods: str
    services: str | None = None
    node_prefix: int | None = None
    restore: bool = False


def add(
    config: Config, request: Request, warn: Callable[[str], None], confirm: Confirm = lambda _risks: None
) -> list[str]:
    """Add the ranges, and return the lines that tell what has happened. Raises Refusal."""
    if not config.master:
        raise Refusal("this host is a node, and cannot add ranges", MASTER_HINT)
    with translate_api_errors(f"cannot add {request.pods}", "correct that, and run the command again"):
        system = call(config, "GET", NAMESPACE_PATH)
        service_cidrs = call(config, "GET", SERVICE_CIDRS)["items"]
        stored = ipv6.stored_ranges(system, service_cidrs)
        nodes = list(list_nodes(config))
        wanted = _parse(request, stored)
        added = ipv6.missing(wanted, stored)
        check(added, stored, nodes, request.restore)
        for network in (*added.pods, *added.services):
            check_virtual_addresses(config, network)
            check_routes(config, network, warn)
        service_cidr = _new_service_cidr(added, service_cidrs) if added.services else None
        if service_cidr:  # Dry-run the ServiceCIDR first, because an admission policy may forbid it.
            call(config, "POST", f"{SERVICE_CIDRS}?dryRun=All", service_cidr)
        if added.pods:  # The pod ranges come first, because an IPv6 Service needs pods with IPv6 addresses.
            confirm(list(_risks(config, added, stored, nodes)))
            system["metadata"]["annotations"] = ipv6.annotations_with(system, added)
            call(config, "PUT", NAMESPACE_PATH, system)
        if service_cidr:
            call(config, "POST", SERVICE_CIDRS, service_cidr)
        for node in filter(ipv6.awaits_range, nodes):
            _write_unchanged(config, node["metadata"]["name"])
    if kubelets := [each["metadata"]["name"] for each in nodes if not ipv6.is_ready(each) and not stored.pods]:
        warn(f"warning: these nodes get no IPv6 range: {', '.join(kubelets)}")
    return list(_describe(wanted, added, is_first=not stored.pods))


def _parse(request: Request, stored: Ipv6Ranges) -> Ipv6Ranges:
    prefix = stored.node_prefix if request.node_prefix is None else request.node_prefix
    if stored.pods and prefix != stored.node_prefix:
        message = f"{dual_stack.MASK_FLAG} cannot change: this cluster's nodes get a /{stored.node_prefix} each"
        raise Refusal(message, "leave it out")
    pods = dual_stack.parse_pod_range("the pod range", request.pods, prefix)
    if request.services is not None:
        return Ipv6Ranges((pods,), (dual_stack.parse_service_range("--services", request.services),), prefix)
    if not stored.services:
        raise Refusal("Services need an IPv6 range too", f"add one, such as --services {dual_stack.SERVICE_EXAMPLE}")
    return Ipv6Ranges((pods,), (), prefix)


def check(added: Ipv6Ranges, stored: Ipv6Ranges, nodes: Sequence[Object], restore: bool) -> None:
    """Raises Refusal if the cluster cannot accept these new ranges."""
    if overlap := ipv6.conflict(added, stored, nodes):
        raise Refusal(overlap, OTHER_RANGE_HINT)
    if not added.pods:
        return
    is_lost = _check_node_ranges(added, nodes, restore)
    # Check the nodes only for the first range, because hosts without IPv6 may join later.
    if stored.pods or is_lost:
        return
    problems = {node["metadata"]["name"]: problem for node in nodes if (problem := ipv6.node_problem(node))}
    if problems:
        lines = (f"node {name} cannot have IPv6: {problem}" for name, problem in problems.items())
        hint = "repair each, and restart knarr there; or `knarr host remove` it. Nothing was changed"
        raise Refusal("\n".join(lines), hint)
    capacity, waiting = _capacity(added), sum(map(ipv6.awaits_range, nodes))
    if capacity < waiting:
        message = f"{added.pods[0]} has a /{added.node_prefix} for only {capacity} of the {waiting} nodes"
        raise Refusal(message, f"use a larger range, or smaller parts with {dual_stack.MASK_FLAG}")


def _check_node_ranges(added: Ipv6Ranges, nodes: Sequence[Object], restore: bool) -> bool:
    """Whether Nodes already have subnets of the new pod range.

    If they do, raises Refusal, unless that range was lost and is being restored.
    """
    network = added.pods[0]
    held = [(own, node) for node in nodes for own in ipv6.node_ranges(node) if own.overlaps(network)]
    for own, node in held:
        if not restore or own.prefixlen != added.node_prefix:
            message = f"{network} overlaps {own}, the pod range of node {node['metadata']['name']}"
            flags = "--restore"
            if own.prefixlen != added.node_prefix:
                flags += f" {dual_stack.MASK_FLAG} {own.prefixlen}"
            raise Refusal(message, f"{OTHER_RANGE_HINT}, or {flags} if this one was added before and lost")
    return bool(held)


def _risks(config: Config, added: Ipv6Ranges, stored: Ipv6Ranges, nodes: Sequence[Object]) -> Iterator[str]:
    network = added.pods[0]
    yield describe_permanence(network)
    if any(own.overlaps(network) for node in nodes for own in ipv6.node_ranges(node)):
        yield RESTORE_RISK
    elif not stored.pods:
        yield "IPv6 cannot be switched off again"
        address = dual_stack.public_address(config)
        example = f", such as this host's public address {address}" if address else ""
        yield dual_stack.describe_exposure(f"the IPv6 addresses of all hosts{example}")


def _capacity(ranges: Ipv6Ranges) -> int:
    return 1 << ranges.node_prefix - ranges.pods[0].prefixlen


def _new_service_cidr(added: Ipv6Ranges, existing: Sequence[Object]) -> Object:
    taken = {each["metadata"]["name"] for each in existing}
    names = (_SERVICE_CIDR_NAME, *(f"{_SERVICE_CIDR_NAME}-{number}" for number in range(2, len(taken) + 2)))
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "ServiceCIDR",
        "metadata": {"name": next(name for name in names if name not in taken)},
        "spec": {"cidrs": [str(added.services[0])]},
    }


def _write_unchanged(config: Config, name: str) -> None:
    """Make a no-op write to a Node, because a Node is assigned its range only on a write."""
    with suppress(NotFound):
        send_to_master(config, lambda http: http.patch(NODES, name, {}))


def _describe(wanted: Ipv6Ranges, added: Ipv6Ranges, is_first: bool) -> Iterator[str]:
    capacity = f"added; its capacity in nodes is {_capacity(wanted)}"
    yield f"pod range {wanted.pods[0]} {capacity if added.pods else 'is already there'}"
    if wanted.services:
        yield f"Service range {wanted.services[0]} {'added' if added.services else 'is already there'}"
    if is_first:
        yield "Pods get IPv6 when they are created again, and Services with `ipFamilyPolicy: RequireDualStack`."

"""Where a cluster records its IPv6 ranges, what they must be like, and which Nodes can use them.

The pods' ranges are in annotations of the namespace kube-system. The Services' ranges are ServiceCIDRs.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from ipaddress import IPv6Address, IPv6Network
from typing import Any, Final, NamedTuple

from knarr.kits.objects import annotations_of

POD_RANGES: Final = "knarr.dev/pod-ranges-ipv6"  # Canonical CIDRs, separated by commas.
# The prefix length of each node's subnet within the IPv6 pod ranges.
NODE_PREFIX: Final = "knarr.dev/node-cidr-mask-size-ipv6"
SUPPORT: Final = "knarr.dev/ipv6"
"""An annotation of a Node: `READY`, or the reason why its pods cannot have IPv6."""
READY: Final = "ready"

NODE_PREFIX_DEFAULT: Final = 64
_NODE_PREFIX_MAX: Final = 126  # The API server rejects longer prefixes.
_RANGE_PREFIX_MIN: Final = 8

Object = Mapping[str, Any]


class Ipv6Ranges(NamedTuple):
    """The IPv6 ranges of a cluster, present or wanted."""

    pods: tuple[IPv6Network, ...] = ()
    services: tuple[IPv6Network, ...] = ()
    node_prefix: int = NODE_PREFIX_DEFAULT


def stored_ranges(system: Object, service_cidrs: Iterable[Object]) -> Ipv6Ranges:
    """The ranges in the Namespace kube-system, and in the ServiceCIDRs that are not being deleted."""
    live = (each for each in service_cidrs if not each["metadata"].get("deletionTimestamp"))
    services = networks(text for each in live for text in each["spec"]["cidrs"])
    return Ipv6Ranges(pod_ranges(system), tuple(dict.fromkeys(services)), node_prefix(system))


def pod_ranges(system: Object) -> tuple[IPv6Network, ...]:
    """The pods' ranges in the Namespace kube-system. Like the API server, this skips invalid ones."""
    texts = annotations_of(system).get(POD_RANGES, "").split(",")
    longest = node_prefix(system)
    canonical = (each for each in networks(texts) if str(each) in texts)
    return tuple(each for each in canonical if _RANGE_PREFIX_MIN <= each.prefixlen <= longest)


def node_prefix(system: Object) -> int:
    text = annotations_of(system).get(NODE_PREFIX, "")
    is_number = text.isascii() and text.isdecimal() and len(text) <= 3
    return int(text) if is_number and int(text) <= _NODE_PREFIX_MAX else NODE_PREFIX_DEFAULT


def annotations_with(system: Object, added: Ipv6Ranges) -> dict[str, str]:
    """The annotations that kube-system will have once the pod ranges in `added` are appended."""
    listed = ",".join(map(str, (*pod_ranges(system), *added.pods)))
    return {**annotations_of(system), POD_RANGES: listed, NODE_PREFIX: str(added.node_prefix)}


def networks(texts: Iterable[str]) -> Iterator[IPv6Network]:
    """The IPv6 ranges among these texts."""
    for text in texts:
        with suppress(ValueError):
            if "%" not in text:
                yield IPv6Network(text, strict=False)


def node_ranges(node: Object) -> list[IPv6Network]:
    return list(networks((node.get("spec") or {}).get("podCIDRs") or ()))


def node_addresses(node: Object) -> list[IPv6Address]:
    listed = (node.get("status") or {}).get("addresses") or ()
    return [each.network_address for each in networks(each.get("address", "") for each in listed)]


def is_ready(node: Object) -> bool:
    return annotations_of(node).get(SUPPORT) == READY


def awaits_range(node: Object) -> bool:
    """Whether the Node gets an IPv6 range at its next write, if one is free. Hollow nodes have no ranges at all."""
    return is_ready(node) and bool((node.get("spec") or {}).get("podCIDRs")) and not node_ranges(node)


def node_problem(node: Object) -> str:
    """Why this node's pods cannot have IPv6. Returns "" if they can, or if the node runs a kubelet."""
    return "" if is_ready(node) else annotations_of(node).get(SUPPORT, "")


def slim_node(node: Object) -> dict[str, Any]:
    """A Node with only its name, annotations, spec and addresses, so that thousands take little memory."""
    metadata = {key: node["metadata"].get(key) for key in ("name", "annotations")}
    addresses = (node.get("status") or {}).get("addresses")
    return {"metadata": metadata, "spec": node.get("spec"), "status": {"addresses": addresses}}


def missing(wanted: Ipv6Ranges, stored: Ipv6Ranges) -> Ipv6Ranges:
    """The ranges in `wanted` that the cluster lacks."""
    pods = tuple(each for each in wanted.pods if each not in stored.pods)
    services = tuple(each for each in wanted.services if each not in stored.services)
    return Ipv6Ranges(pods, services, wanted.node_prefix)


def difference(wanted: Ipv6Ranges, stored: Ipv6Ranges) -> str:
    """How a cluster that has IPv6 contradicts a host's settings; "" if it does not."""
    lacking = missing(wanted, stored)
    for what, absent, present in (("pods", lacking.pods, stored.pods), ("Services", lacking.services, stored.services)):
        if absent and present and stored.pods:
            return f"the cluster's {what} have {', '.join(map(str, present))}, not {absent[0]}"
    if wanted.pods and stored.pods and wanted.node_prefix != stored.node_prefix:
        return f"the cluster's nodes get a /{stored.node_prefix} each, not a /{wanted.node_prefix}"
    return ""


def obstacle(added: Ipv6Ranges, stored: Ipv6Ranges, nodes: Sequence[Object]) -> str:
    """The first reason why a cluster cannot get its first pod range; "" if there is none."""
    # If some Nodes have IPv6 ranges, the cluster had a pod range and lost it. Skip the check of the nodes then, so that
    # the range can be restored even if hosts without IPv6 have joined.
    if not any(map(node_ranges, nodes)):
        for node in nodes:
            if problem := node_problem(node):
                return f"node {node['metadata']['name']} cannot have IPv6: {problem}"
    return conflict(added, stored, nodes)


def conflict(added: Ipv6Ranges, stored: Ipv6Ranges, nodes: Iterable[Object]) -> str:
    """Describe an overlap of a new range; "" if there is none. Service ranges may overlap, as in Kubernetes."""
    pod_names = dict.fromkeys(stored.pods, "the pod range")
    service_names = dict.fromkeys((*stored.services, *added.services), "the Service range")
    for new, taken in ((added.pods, pod_names | service_names), (added.services, pod_names)):
        for network in new:
            if other := next((each for each in taken if each.overlaps(network)), None):
                return f"{network} overlaps {taken[other]} {other}"
    for node in nodes:
        for address in node_addresses(node):
            if holder := next((each for each in (*added.pods, *added.services) if address in each), None):
                return f"{holder} contains {address}, the address of node {node['metadata']['name']}"
    return ""

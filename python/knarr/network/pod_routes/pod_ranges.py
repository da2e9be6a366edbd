"""The address ranges of all pods: the configured one, and those that were added to the running cluster.

Added ranges are in an annotation of the namespace kube-system, which cannot be deleted. The API server reads the
annotation when it assigns a range to a Node (`knarr-kinds/src/node/ranges.rs`). Like kube-proxy's `--cluster-cidr`, a
`cluster_cidr` in this package may be several ranges, separated by commas. The IPv6 ranges come last; they have an
annotation of their own (`knarr.conventions.ipv6`).
"""

from collections.abc import Iterable, Mapping
from ipaddress import IPv4Network, ip_network
from typing import Any

from knarr.network.family import Network, collapse_ranges
from knarr.network.values import Warn, ignore_warning, parse_each

NAMESPACE, ANNOTATION = "kube-system", "knarr.dev/pod-ranges"
FOLLOWS_RANGES_ANNOTATION = "knarr.dev/follows-pod-ranges"
"""Every agent sets this annotation. Without it on each Node, a master of 0.6 refuses to add a range."""
PREFIX_MIN = 8


def parse_range(text: str) -> IPv4Network:
    """Parse an IPv4 CIDR. It must be canonical, so that all readers agree on it. Raises ValueError."""
    try:
        network = IPv4Network(text)
    except ValueError:
        raise ValueError(f"{text!r} is not an IPv4 range such as 10.245.0.0/16") from None
    if str(network) != text:
        raise ValueError(f"{text!r} is not written as {network}")
    if network.prefixlen < PREFIX_MIN:
        raise ValueError(f"{text} is larger than a /{PREFIX_MIN}")
    return network


def added_ranges(namespace: Mapping[str, Any], warn: Warn = ignore_warning) -> tuple[IPv4Network, ...]:
    """Return the added pod ranges from the annotation of the Namespace kube-system."""
    text = (namespace["metadata"].get("annotations") or {}).get(ANNOTATION)
    return parse_each(parse_range, text.split(",") if text else (), warn)


def parse_cluster_cidr(cluster_cidr: str) -> list[Network]:
    return [ip_network(each, strict=False) for each in cluster_cidr.split(",")]


def combine_ranges(configured: str, added: Iterable[Network]) -> str:
    """The `cluster_cidr` with all ranges. They do not overlap, which nftables requires."""
    return ",".join(collapse_ranges(map(str, [*parse_cluster_cidr(configured), *added])))

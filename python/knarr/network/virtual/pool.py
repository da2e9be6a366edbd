"""The pool of addresses for LoadBalancer Services, and the data about it that the controller and the nodes exchange."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import lru_cache
from ipaddress import ip_address, ip_network
from pathlib import Path
from typing import Any, Final, NamedTuple

from knarr.kits.objects import condition_status, find_condition
from knarr.network.balancer_status import listed_in
from knarr.network.family import FAMILIES, IPV4, IPV6, Address, Family

ADDRESSES_MAX: Final = 512  # the most addresses of each family
SUBNET_ANNOTATION: Final = "knarr.dev/pool-subnet"
IPV6_SUBNET_ANNOTATION: Final = "knarr.dev/pool-subnet-ipv6"
SUBNET_ANNOTATIONS: Final = {IPV4: SUBNET_ANNOTATION, IPV6: IPV6_SUBNET_ANNOTATION}
"""On a Node: its subnet that contains this part of the pool."""
CONDITION: Final = "knarr.dev/VirtualAddress"
CONDITIONS: Final = {IPV4: CONDITION, IPV6: "knarr.dev/VirtualAddressIPv6"}
"""On a Service: its first address of the family is from the pool. The message names the nodes that may hold it."""
FORMER_CONDITION: Final = "knarr.dev/FormerAddresses"
"""On a Service: the message lists the addresses that it has lost with a change of the pool, the latest first."""
FORMER_PREFIX: Final = "It lost these addresses when they left the pool: "
PREFERRED_ANNOTATION: Final = "knarr.dev/preferred-address"
"""On a Service: the addresses, separated by commas, from which it gets a free address when it needs one."""
REQUESTED_ANNOTATION: Final = "knarr.dev/load-balancer-ips"
"""On a Service: like `loadBalancerIP`, but with one address of each family, separated by a comma."""
CANDIDATES_PREFIX: Final = "Held by one of these nodes: "
NO_ENDPOINTS: Final = "no node in the subnet of the pool has a ready pod of this Service"

Entries = Iterable[Mapping[str, Any]] | None


class VirtualConfig(NamedTuple):
    """What a node must know about the cluster's virtual addresses."""

    api_address: str
    api_port: int
    pool: tuple[str, ...]
    node_kubeconfig: Path
    proxy_kubeconfig: Path
    masters: Callable[[], Sequence[str]]  # returns the masters' own ADDRESS:PORT


@lru_cache(maxsize=4)
def parse_pool(items: tuple[str, ...]) -> tuple[str, ...]:
    """All addresses in ascending order, IPv4 first. An item is ADDRESS, FIRST-LAST or a CIDR. Raises ValueError."""
    found: dict[int, set[Address]] = {family.version: set() for family in FAMILIES}
    for item in items:
        first, last = _parse_ends(item)
        if int(last) < int(first):
            raise ValueError(f"{item} ends before it begins")
        count = min(int(last) - int(first), ADDRESSES_MAX) + 1
        found[first.version].update(first + offset for offset in range(count))
        if len(found[first.version]) > ADDRESSES_MAX:
            raise ValueError(f"has more than {ADDRESSES_MAX} addresses of IPv{first.version}")
    return tuple(str(each) for addresses in found.values() for each in sorted(addresses, key=int))


def _parse_ends(item: str) -> tuple[Address, Address]:
    try:
        ends = [ip_network(item)[at] for at in (0, -1)] if "/" in item else list(map(ip_address, item.split("-", 1)))
    except ValueError:
        ends = []
    if not ends or ends[0].version != ends[-1].version or "%" in item:
        raise ValueError(f"{item!r} is not an IP address, range or network")
    return ends[0], ends[-1]


def former_addresses(conditions: Entries) -> list[str]:
    return listed_in(find_condition(conditions, FORMER_CONDITION))


def assigned_address(ingress: Entries, conditions: Entries, family: Family) -> str:
    """The address of this family from the pool, or ""."""
    if not ingress or condition_status(conditions, CONDITIONS[family]) != "True":
        return ""
    return next(iter(family.select(each.get("ip") or "" for each in ingress)), "")


def parse_assignment(service: Mapping[str, Any], family: Family = IPV4) -> tuple[str, tuple[str, ...]]:
    """A Service's address from the pool, or "", and the nodes that may hold it."""
    status = service.get("status") or {}
    conditions = status.get("conditions")
    if not (address := assigned_address((status.get("loadBalancer") or {}).get("ingress"), conditions, family)):
        return "", ()
    return address, tuple(listed_in(find_condition(conditions, CONDITIONS[family])))

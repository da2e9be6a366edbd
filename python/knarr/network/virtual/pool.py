"""The pool of addresses for LoadBalancer Services, and how the controller and the nodes tell each other about it."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from typing import Any, Final, NamedTuple

from knarr.conventions.conditions import condition

ADDRESSES_MAX: Final = 512
SUBNET_ANNOTATION: Final = "knarr.dev/pool-subnet"
"""On a Node: its subnet that contains the pool."""
CONDITION: Final = "knarr.dev/VirtualAddress"
"""On a Service: the first address in its status is from the pool. The message names the nodes that may hold it."""
FORMER_CONDITION: Final = "knarr.dev/FormerAddresses"
"""On a Service: the message lists the addresses that it has lost with a change of the pool, the latest first."""
FORMER_PREFIX: Final = "It lost these addresses when they left the pool: "
PREFERRED_ANNOTATION: Final = "knarr.dev/preferred-address"
"""On a Service: the address that it gets if it needs one, and that one is free."""
CANDIDATES_PREFIX: Final = "Held by one of these nodes: "
NO_ENDPOINTS: Final = "no node in the subnet of the pool has a ready pod of this Service"


class VirtualConfig(NamedTuple):
    """What a node must know about the cluster's virtual addresses."""

    api_address: str
    api_port: int
    pool: tuple[str, ...]
    node_kubeconfig: Path
    proxy_kubeconfig: Path
    masters: Callable[[], Sequence[str]]  # returns their own ADDRESS:PORT


@lru_cache(maxsize=4)
def parse_pool(items: tuple[str, ...]) -> tuple[str, ...]:
    """All addresses in ascending order. An item is ADDRESS, FIRST-LAST or a CIDR. Raises ValueError."""
    numbers: set[int] = set()
    for item in items:
        try:
            ends = [IPv4Network(item)[at] for at in (0, -1)] if "/" in item else map(IPv4Address, item.split("-", 1))
            first, *rest = map(int, ends)
        except ValueError:
            raise ValueError(f"{item!r} is not an IPv4 address, range or network") from None
        span = range(first, (rest or [first])[0] + 1)
        if not span:
            raise ValueError(f"{item} ends before it begins")
        numbers.update(span[: ADDRESSES_MAX + 1])
        if len(numbers) > ADDRESSES_MAX:
            raise ValueError(f"has more than {ADDRESSES_MAX} addresses")
    return tuple(str(IPv4Address(number)) for number in sorted(numbers))


def find_condition(conditions: Iterable[Mapping[str, Any]] | None, name: str = CONDITION) -> Mapping[str, Any]:
    return condition(conditions, name) or {}


def former_addresses(conditions: Iterable[Mapping[str, Any]] | None) -> list[str]:
    listed = find_condition(conditions, FORMER_CONDITION).get("message", "").removeprefix(FORMER_PREFIX)
    return listed.split(", ") if listed else []


def parse_assignment(service: Mapping[str, Any]) -> tuple[str, tuple[str, ...]]:
    """A Service's address from the pool, or "", and the nodes that may hold it."""
    status = service.get("status") or {}
    ingress = (status.get("loadBalancer") or {}).get("ingress")
    assigned = find_condition(status.get("conditions"))
    if not ingress or assigned.get("status") != "True":
        return "", ()
    names = assigned.get("message", "").partition(CANDIDATES_PREFIX)[2]
    return ingress[0].get("ip", ""), tuple(names.split(", ")) if names else ()

"""Gives LoadBalancer Services addresses from the pool, and chooses the nodes that may hold each address.

The allocation is recorded only in the Services' statuses, because users who may edit a Service cannot write its status.
If a Service's address is removed from the pool, the status remembers the address. So the Service gets it back when a
misconfigured pool is corrected. Each address family is allocated separately.
"""

import heapq
from collections.abc import Collection, Mapping
from contextlib import suppress
from datetime import datetime
from functools import lru_cache
from ipaddress import ip_address, ip_network
from typing import Annotated, Any, Final, NamedTuple

from knarr.client.protocol import Object
from knarr.controllers.runtime.declare import ObjectRow
from knarr.kits.objects import find_condition
from knarr.kits.text.timestamps import format_time
from knarr.network.balancer_status import RECORD_CONDITION, recorded_ports
from knarr.network.family import FAMILIES, IPV4, IPV6, Family, family_of
from knarr.network.values import parse_address
from knarr.network.virtual.pool import (
    CANDIDATES_PREFIX,
    CONDITIONS,
    FORMER_CONDITION,
    FORMER_PREFIX,
    IPV6_SUBNET_ANNOTATION,
    NO_ENDPOINTS,
    PREFERRED_ANNOTATION,
    REQUESTED_ANNOTATION,
    SUBNET_ANNOTATION,
    assigned_address,
    former_addresses,
)

CANDIDATES_MAX: Final = 3
FORMER_ADDRESSES_MAX: Final = 8
_ITEMS_MAX: Final = 3  # How many items are read from an annotation. This is one more than a valid annotation has.
_ITEM_CHARACTERS_MAX: Final = 64
_CONTROL_PLANE: Final = "node-role.kubernetes.io/control-plane"
_POOL_ONLY, _PREDATES_POOL = "PoolAddress", "PoolAndNodeAddresses"
_RESERVED_SECONDS: Final = 120.0
"""An address is reserved until the Service's status shows it, or for this long if the write has failed."""


class PoolService(ObjectRow):
    created: Annotated[str | None, "metadata.creationTimestamp"]
    address: Annotated[str | None, "spec.loadBalancerIP"]
    ingress: Annotated[list[dict[str, Any]] | None, "status.loadBalancer.ingress"]
    conditions: Annotated[list[dict[str, Any]] | None, "status.conditions"]
    node_addresses: Annotated[str | None, "metadata.annotations['knarr.dev/node-addresses']"]
    preferred: Annotated[str | None, f"metadata.annotations['{PREFERRED_ANNOTATION}']"]
    requested: Annotated[str | None, f"metadata.annotations['{REQUESTED_ANNOTATION}']"]
    family_names: Annotated[list[str] | None, "spec.ipFamilies"]

    @property
    def families(self) -> list[Family]:
        """The Service's families, IPv4 first."""
        return [each for each in FAMILIES if each.name in (self.family_names or ())] or [IPV4]

    @property
    def requests(self) -> list[str]:
        """The addresses that the Service asks for, including invalid ones."""
        if not self.address and not self.requested:
            return []
        return list(dict.fromkeys([*_split_addresses(self.address), *_split_addresses(self.requested)]))

    def request(self, family: Family) -> str:
        """The address of this family that the Service asks for, or ""."""
        return next(iter(family.select(self.requests)), "")

    @property
    def request_problem(self) -> str:
        """Why the Service's requests can never be met; "" if there is no such reason."""
        for family in FAMILIES:
            wanted = family.select(self.requests)
            if wanted and family not in self.families:
                return f"it asks for {wanted[0]}, but its ipFamilies lack {family.name}"
            if len(wanted) > 1:
                return f"it asks for {wanted[0]} and {wanted[1]}, but can have only one address of each family"
        return ""

    @property
    def wishes(self) -> list[str]:
        """The addresses that the Service prefers, the best first."""
        return [*former_addresses(self.conditions), *_split_addresses(self.preferred)]

    def virtual(self, family: Family) -> str:
        """The Service's address from the pool, or ""."""
        return assigned_address(self.ingress, self.conditions, family)

    @property
    def virtuals(self) -> list[str]:
        return list(filter(None, map(self.virtual, FAMILIES)))

    @property
    def predates_pool(self) -> bool:
        for name in CONDITIONS.values():
            if condition := find_condition(self.conditions, name):
                return bool(condition["reason"] == _PREDATES_POOL)
        return bool(self.ingress or recorded_ports(self.conditions))

    def uses_pool(self, pool: tuple[str, ...]) -> bool:
        """Whether the pool has addresses of any of the Service's families."""
        return bool(pool) and not {family_of(pool[0]), family_of(pool[-1])}.isdisjoint(self.families)

    def uses_nodes(self, pool: tuple[str, ...]) -> bool:
        """Whether the Service gets the nodes' addresses.

        By default, a Service that is older than the pool keeps the nodes' addresses, because its clients know no other
        address.
        """
        if not self.uses_pool(pool):
            return True
        return {"true": True, "false": False}.get(self.node_addresses or "", self.predates_pool)


def _split_addresses(text: str | None) -> list[str]:
    """The items of a list, with addresses in their canonical form."""
    items = [each.strip() for each in (text or "").split(",", _ITEMS_MAX)[:_ITEMS_MAX]]
    for index, item in enumerate(items):
        items[index] = item[:_ITEM_CHARACTERS_MAX]
        with suppress(ValueError):
            items[index] = str(parse_address(item))
    return list(filter(None, items))


class PoolNode(ObjectRow):
    created: Annotated[str | None, "metadata.creationTimestamp"]
    control_plane: Annotated[str | None, f"metadata.labels['{_CONTROL_PLANE}']"]
    addresses: Annotated[list[dict[str, str]] | None, "status.addresses"]
    subnet: Annotated[str | None, f"metadata.annotations['{SUBNET_ANNOTATION}']"]
    ipv6_subnet: Annotated[str | None, f"metadata.annotations['{IPV6_SUBNET_ANNOTATION}']"]

    def subnet_of(self, family: Family) -> str | None:
        return self.ipv6_subnet if family is IPV6 else self.subnet


class Allocation(NamedTuple):
    address: str = ""
    problem: str = ""


Reservations = dict[str, tuple[str, datetime]]
"""The uid and the time of each address whose status is being written."""


def allocate(
    service: PoolService,
    pool: tuple[str, ...],
    services: Collection[PoolService],
    node_addresses: Collection[str],
    reserved: Reservations,
    now: datetime,
) -> Allocation:
    """A Service's address from the pool of one family.

    The Service keeps its present address until the requested address is available. `reserved` has the same family's
    reservations.
    """
    family = family_of(pool[0])
    wanted = service.request(family)
    shown = {each.uid: each.virtual(family) for each in services}
    for address, (uid, since) in list(reserved.items()):
        if shown.get(uid, address) == address or (now - since).total_seconds() > _RESERVED_SECONDS:
            del reserved[address]
    others = [each for each in services if each.uid != service.uid]
    present = service.virtual(family) if service.virtual(family) in pool else ""
    if any(shown[each.uid] == present and _age(each) < _age(service) for each in others):
        present = ""
    if problem := service.request_problem:
        return Allocation(present, problem)
    if present and wanted in ("", present):
        return Allocation(present)
    taken = {entry.get("ip") for each in others for entry in each.ingress or ()}
    taken.update(address for address, (uid, _) in reserved.items() if uid != service.uid)
    taken.update(node_addresses)
    others = [each for each in others if family in each.families]
    homeless = [each for each in others if shown[each.uid] not in pool and not each.request(family)]
    # If one Service needs its former address back and another Service requests that address, the former holder wins.
    # The reason is that anybody can make a request.
    own_former = former_addresses(service.conditions)
    vacant = [each for each in pool if each not in taken]
    taken.update({_first_free(former_addresses(each.conditions), vacant) for each in homeless}.difference(own_former))
    if wanted and wanted not in pool:
        return Allocation(present, f"{wanted} is not in the pool of addresses")
    if wanted and wanted in taken:
        return Allocation(present, f"{wanted} is in use")
    taken.update({each.request(family) for each in others if not shown[each.uid]}.difference(own_former))
    free = [each for each in pool if each not in taken]
    if not (chosen := wanted or _choose(service, free, homeless, others)):
        kind = "IPv6 addresses" if family is IPV6 else "addresses"
        return Allocation("", f"all {len(pool)} {kind} of the pool are in use")
    for address in [address for address, (uid, _) in reserved.items() if uid == service.uid]:
        del reserved[address]
    reserved[chosen] = service.uid, now
    return Allocation(chosen)


def _choose(service: PoolService, free: list[str], homeless: list[PoolService], others: list[PoolService]) -> str:
    """Choose one of the free addresses, or "". homeless: the other Services that need an address too."""
    if own := _first_free(service.wishes, free):
        return own
    promised = {_first_free(each.wishes, free) for each in homeless}
    # Choose another Service's former address last, because that Service's clients may still use the address.
    known = {address for each in others for address in former_addresses(each.conditions)}
    return min((each for each in free if each not in promised), key=known.__contains__, default="")


def _first_free(wishes: list[str], free: list[str]) -> str:
    return next((each for each in wishes if each in free), "")


def _age(row: PoolService | PoolNode) -> tuple[str, str, str]:
    return row.created or "", row.namespace, row.name


@lru_cache(maxsize=64)
def is_in_subnet(address: str, subnet: str | None) -> bool:
    try:
        return ip_address(address) in ip_network(subnet or "")
    except ValueError:
        return False


def choose_candidates(nodes: Collection[PoolNode]) -> list[str]:
    """Choose the nodes that may hold an address.

    The oldest nodes are chosen, so that Services share their candidates, and a new node does not change the choice.

    Masters are left out if at least two other nodes remain. A master's failure can cause an API outage, and during an
    outage an address keeps working only while all its candidate nodes are up.
    """
    workers = [each for each in nodes if each.control_plane is None]
    return [each.name for each in heapq.nsmallest(CANDIDATES_MAX, workers if len(workers) > 1 else nodes, key=_age)]


def new_condition(
    service: PoolService, family: Family, allocation: Allocation, candidates: list[str], now: datetime
) -> Object:
    before = find_condition(service.conditions, CONDITIONS[family]) or {}
    status = str(bool(allocation.address))
    is_served = allocation.address and candidates
    return {
        "type": CONDITIONS[family],
        "status": status,
        "reason": _PREDATES_POOL if service.predates_pool else _POOL_ONLY,
        "message": CANDIDATES_PREFIX + ", ".join(candidates) if is_served else allocation.problem or NO_ENDPOINTS,
        "lastTransitionTime": before["lastTransitionTime"] if before.get("status") == status else format_time(now),
    }


def former_condition(
    service: PoolService, pool: Collection[str], given: Collection[str], now: datetime
) -> Mapping[str, Any]:
    """The condition that lists a Service's former addresses, without the `given` ones; empty if there are none."""
    before = former_addresses(service.conditions)
    lost = [each for each in service.virtuals if each not in pool]
    addresses = [each for each in dict.fromkeys([*lost, *before]) if each not in given][:FORMER_ADDRESSES_MAX]
    if addresses == before:
        return find_condition(service.conditions, FORMER_CONDITION) or {}
    if not addresses:
        return {}
    return {
        "type": FORMER_CONDITION,
        "status": "True",
        "reason": "PoolChanged",
        "message": FORMER_PREFIX + ", ".join(addresses),
        "lastTransitionTime": format_time(now),
    }


def conditions_patch(service: PoolService, *conditions: Mapping[str, Any]) -> Object:
    """Build part of a status patch. It sets these conditions, and removes the load balancer's other conditions."""
    wanted: dict[str, Mapping[str, Any]] = {
        name: {} for name in (*CONDITIONS.values(), FORMER_CONDITION, RECORD_CONDITION)
    }
    wanted |= {each["type"]: each for each in conditions if each}
    if all(each == (find_condition(service.conditions, name) or {}) for name, each in wanted.items()):
        return {}
    others = [each for each in service.conditions or () if each.get("type") not in wanted]
    return {"conditions": [*others, *filter(None, wanted.values())] or None}

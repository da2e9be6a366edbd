"""Limits what a Service may cost a node.

The cost grows as addresses times ports times endpoints, so even small objects could use up the node's memory.

Costs are measured in entries; an entry is about one nftables element. A Service over its limit is trimmed to fit.
"""

import sys
from dataclasses import replace
from itertools import chain, zip_longest
from typing import NamedTuple

from knarr.network.services import Backends, Endpoint, Key, Service, Slice

ENTRIES_MAX = 30_000
NAMESPACE_ENTRIES_MAX = 200_000
NAMESPACE_ENTRIES_MIN = 2_000
"""A namespace gets this many entries even on a full node."""
ENTRY_BYTES = 3_000
"""The memory of an entry while the whole table loads."""
NAMESPACE_HEALTH_PORTS_MAX = 500
CHAIN_ENTRIES = 80
"""The cost of the chains for session affinity or source ranges, which may be unique to one Service."""
RANGE_ENTRIES = 2
DNS_PORTS_PER_ENTRY = 8
ENDPOINTS_MIN = 10
"""External addresses are left out before a Service gets fewer endpoints than this."""


def node_entries_max(memory_bytes: int) -> int:
    """Return the node's entry limit: what fits in half of its memory, but always above a single namespace's quota."""
    return max(memory_bytes // 2 // ENTRY_BYTES, NAMESPACE_ENTRIES_MAX * 3 // 2)


class LimitedService(NamedTuple):
    """The part of a Service that fits into its limit."""

    service: Service
    backends: Backends
    entries: int
    needed: int  # the entries of the whole Service
    omitted: tuple[str, ...] = ()  # the kinds of parts that were dropped


class _EntryCosts:
    """The cost of a Service's parts, in entries. `base` is the cost without endpoints."""

    def __init__(self, service: Service) -> None:
        self._service = service
        ports = service.ports if service.has_rules else ()
        self._keys: dict[int, dict[tuple[str, str], int]] = {}  # how many keys lead to each port, by IP version
        for family in service.families:
            addresses = len(family.select(service.cluster_addresses + service.external_addresses))
            self._keys[family.version] = {
                (port.name, port.protocol): addresses + bool(port.node_port) for port in ports
            }
        self.copies = 2 if service.affinity_seconds else 1
        chains = len(self._keys) * (bool(service.affinity_seconds) + bool(service.guarded))
        self.fixed = 1 + CHAIN_ENTRIES * chains
        self.fixed += RANGE_ENTRIES * len(service.sources) if service.guarded else 0
        # Each port of an external address costs one more entry for its claim, and another if source ranges apply.
        further = len(service.external_addresses) + len(service.guarded)
        keys = sum(sum(each.values()) for each in self._keys.values())
        self.base = self.fixed + len(service.ports) + keys + further * len(ports)

    def of_endpoint(self, part: Slice) -> tuple[int, int]:
        """How many entries one endpoint of this slice costs: (if it is remote, if it is local)."""
        keys = self._keys.get(part.family, {})
        targets = self.copies * sum(keys.get(port, 0) for port in part.numbers)
        remote = 1 + len(part.ports) // DNS_PORTS_PER_ENTRY + targets
        return remote, remote + (targets if self._service.external_local or self._service.balanced else 0)

    def total(self, backends: Backends) -> int:
        entries = self.base
        for part in backends.slices.values():
            remote, local = self.of_endpoint(part)
            entries += remote * len(part.endpoints) + (local - remote) * sum(each.local for each in part.endpoints)
        return entries


def trim_to_limit(service: Service, backends: Backends, entries_max: int) -> LimitedService:
    """Drop external addresses, ports and endpoints until the Service has at most `entries_max` entries."""
    costs = _EntryCosts(service)
    if (needed := costs.total(backends)) <= entries_max:
        return LimitedService(service, backends, needed, needed)
    room = max(entries_max - costs.fixed - ENDPOINTS_MIN, 0)
    count = _endpoint_count(backends)
    inner_keys = len(service.families) * (1 + any(port.node_port for port in service.ports))
    copies = costs.copies * (2 if service.external_local or service.balanced else 1)
    key_entries = 3 + copies * min(count, ENDPOINTS_MIN)
    # Keep at least one external address of each family, because some clients may have no other way to the Service.
    addresses = max((room // (key_entries * max(len(service.ports), 1)) - inner_keys) // len(service.families), 1)
    preferred = sorted(service.external_addresses, key=lambda address: address not in service.balancers)
    trimmed = service.with_external(
        each for family in service.families for each in family.select(preferred)[:addresses]
    )
    outer_keys = len(trimmed.external_addresses)
    # what a port costs with one endpoint
    port_entries = 1 + (inner_keys + outer_keys) * (1 + copies * bool(count)) + outer_keys + len(trimmed.guarded)
    trimmed = replace(trimmed, ports=service.ports[: int(room / (port_entries + 1 / DNS_PORTS_PER_ENTRY))])
    if not room:
        trimmed = replace(trimmed.with_external(()), affinity_seconds=0)
    costs = _EntryCosts(trimmed)
    kept = _fit_endpoints(trimmed, backends, costs, entries_max - costs.base)
    parts = (
        ("external addresses", len(trimmed.external_addresses) < len(service.external_addresses)),
        ("ports", len(trimmed.ports) < len(service.ports)),
        ("endpoints", _endpoint_count(kept) < count),
    )
    omitted = tuple(name for name, is_cut in parts if is_cut) or ("endpoints' ports",)
    return LimitedService(trimmed, kept, costs.total(kept), needed, omitted)


def _endpoint_count(backends: Backends) -> int:
    return sum(len(part.endpoints) for part in backends.slices.values())


def _fit_endpoints(service: Service, backends: Backends, costs: _EntryCosts, room: int) -> Backends:
    """Keep the endpoints that fit into `room` entries. Ready endpoints come first, and then local before remote.

    IPv4 and IPv6 endpoints are picked alternately, so that neither family is left without endpoints.
    """
    names = {port.name for port in service.ports}
    parts = [part for _, part in sorted(backends.slices.items())]
    parts = [replace(part, ports=tuple(port for port in part.ports if port[0] in names)) for part in parts]
    entries = {part.name: costs.of_endpoint(part) for part in parts}
    kept: dict[str, list[Endpoint]] = {}
    for ready, local in ((True, True), (True, False), (False, True), (False, False)):
        queues: dict[int, list[tuple[str, Endpoint]]] = {}
        for part in parts:
            alike = ((part.name, each) for each in part.endpoints if each.ready == ready and each.local == local)
            queues.setdefault(part.family, []).extend(alike)
        for name, endpoint in filter(None, chain.from_iterable(zip_longest(*queues.values()))):
            if entries[name][local] <= room:
                kept.setdefault(name, []).append(endpoint)
                room -= entries[name][local]
    return Backends({p.name: replace(p, endpoints=tuple(kept[p.name])) for p in parts if kept.get(p.name)})


class ServiceQuotas:
    """Divides each namespace's quota among its Services.

    A Service never loses its allocation to another Service. Services that need more wait in a queue.

    All namespaces together are limited to `total`. Even at that limit, each namespace can still grow to `minimum`.
    """

    def __init__(self, size: int, total: int = sys.maxsize, minimum: int = 0) -> None:
        self._size = size
        self._free = total
        self._minimum = minimum
        self._held: dict[Key, int] = {}
        self._used: dict[str, int] = {}
        self._waiting: dict[str, dict[Key, int]] = {}
        """For each waiting Service, the amount that was available when it last asked."""

    def available(self, key: Key) -> int:
        used = self._used.get(key[0], 0)
        return min(self._size - used, max(self._free, self._minimum - used, 0)) + self._held.get(key, 0)

    def is_limited_by_total(self, namespace: str) -> bool:
        return self._free < self._size - self._used.get(namespace, 0)

    def hold(self, key: Key, amount: int, wants_more: bool = False) -> list[Key]:
        """Set the amount that a Service holds. Returns the waiting Services that should retry now."""
        namespace = key[0]
        available = self.available(key)
        amount = min(amount, available)
        freed = self._held.get(key, 0) - amount
        self._free += freed
        if used := self._used.pop(namespace, 0) - self._held.pop(key, 0) + amount:
            self._used[namespace] = used
        if amount:
            self._held[key] = amount
        waiting = self._waiting.pop(namespace, {})
        if wants_more:
            waiting[key] = available
        else:
            waiting.pop(key, None)
        if waiting:
            self._waiting[namespace] = waiting
        queues = self._waiting.values() if freed > 0 else [waiting]
        heads = (next(iter(queue.items())) for queue in queues if queue)
        return [first for first, offered in heads if self.available(first) > offered]

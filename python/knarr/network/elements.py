"""Translates Services into the elements of nftables maps. A few rules look up all Services in these maps.

The rules do not depend on the Services. A packet to a Service finds its chain by (address, protocol, port) in the
map `services`. The chain `of_N` writes a random number below N into the packet's priority, and `pick` finds the
(address, port) with that number in the map `endpoints`:

    services   10.96.0.5 . tcp . 80                 : goto of_2
    endpoints  10.96.0.5 . tcp . 80 . 0x6b0000      : 10.244.0.7 . 8080
               10.96.0.5 . tcp . 80 . 0x6b0001      : 10.244.0.9 . 8080

Adding or removing an endpoint changes one element of `endpoints`. The element in `services` changes too, because N
changes. Endpoints keep their numbers, except that the last endpoint takes over the number of a removed endpoint.

Session affinity must survive renumbering. So the map `ids` turns the random number into an id that depends only
on the endpoint, `endpoints` is keyed by these ids, and the map `affinity_NAMESPACE` stores each client's id.

IPv6 has a table of its own with the same rules.

Chains are created on demand: one for each N in use, and one for each (N, seconds, namespace) with session affinity.
The map `guarded` enforces a Service's loadBalancerSourceRanges. It maps the load balancer's address to a chain that
drops new connections from outside these ranges.

With externalTrafficPolicy Local, external clients get only endpoints on this node, while other clients get any
endpoint. The same holds for a LoadBalancer if it has an endpoint on this node.
"""

from collections import Counter, deque
from collections.abc import Container, Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import lru_cache
from hashlib import sha256
from typing import NamedTuple, Protocol
from zlib import crc32

from knarr.network.family import IPV4, Family, collapse_ranges
from knarr.network.merging import Change, MergedMaps, Owner, diff_maps
from knarr.network.services import Backends, Endpoint, Service, ServicePort, usable_endpoints

# nftables has no variables, so the endpoint's number travels in a field of the connection's first packet. That field is
# the priority and not the mark, because VPNs route by the mark. The numbers start at FIRST for cluster addresses, at
# FIRST_EXTERNAL for external traffic to be masqueraded, and at FIRST_LOCAL for traffic to local endpoints only.
NUMBER = "meta priority"
FIRST, FIRST_EXTERNAL, FIRST_LOCAL = 0x6B0000, 0x6C0000, 0x6D0000
FIRST_SPARE = 0x6E0000
"""The first number for draining UDP endpoints. They are never picked, but being in the map preserves their flows."""
FIRST_ID, IDS = 0x6B000000, 0x1000000
ENDPOINTS_MAX = 0x1000
MASQUERADE = 0x4000
"""The only bit of the packet mark that we use. Other programs leave it alone, because kube-proxy uses it too."""
AFFINITY_PREFIX = "affinity_"

NODE_PORT = "meta l4proto . th dport"

Endpoints = list[tuple[str, int]]


def service_key(family: Family) -> str:
    """The fields of a packet that name a Service's port."""
    return f"{family.ip} daddr . {NODE_PORT}"


def affinity_key(family: Family) -> str:
    """The key of the affinity map, which identifies one client of one Service port.

    With IPv6 the key is hashed to fit in 16 bytes. libnftables 1.0.6 aborts the process if a rule updates a map with a
    longer key. At worst, a hash collision makes two clients lose their affinity.
    """
    fields = f"{family.ip} saddr . {service_key(family)}"
    return fields if family is IPV4 else f"jhash {fields} mod 0xffffffff seed 0x1"


class Chain(Protocol):
    """A chain that is created on demand. Its name determines its rules."""

    @property
    def name(self) -> str: ...
    def rules(self) -> list[str]:
        """Return the chain's rules in nftables syntax."""


@dataclass(frozen=True, slots=True)
class SourceRangeChain:
    """Drops packets from anywhere but these ranges."""

    ranges: tuple[str, ...]
    family: Family = IPV4

    @staticmethod
    def of(sources: Iterable[str], family: Family = IPV4) -> SourceRangeChain:
        """Build the chain from CIDRs, ignoring those of the other family."""
        return SourceRangeChain(tuple(collapse_ranges(family.select(sources))), family)

    @property
    def name(self) -> str:
        return f"from_{sha256(' '.join(self.ranges).encode()).hexdigest()[:16]}"

    def rules(self) -> list[str]:
        allow = f"{self.family.ip} saddr {{ {', '.join(self.ranges)} }} return"
        return [allow, "drop"] if self.ranges else ["drop"]


@dataclass(frozen=True, slots=True)
class BalancingChain:
    """A chain that picks one of `count` endpoints at random."""

    count: int
    first: int = FIRST  # the lowest endpoint number
    node_port: bool = False
    affinity: int = 0  # in seconds; 0 for none
    here: int | None = None  # the number of local endpoints, if external clients may reach only those
    namespace: str = ""  # set only with affinity
    family: Family = IPV4

    @property
    def name(self) -> str:
        traffic = {FIRST: "", FIRST_EXTERNAL: "masq_", FIRST_LOCAL: "local_"}[self.first]
        kind = ("node_" if self.node_port else "") + traffic
        mixed = f"_here_{self.here}" if self.here is not None else ""
        return f"{kind}of_{self.count}{mixed}" + (f"_for_{self.affinity}_in_{self.namespace}" if self.affinity else "")

    @property
    def local(self) -> BalancingChain:
        """The chain for external clients."""
        return replace(self, count=self.here or 0, first=FIRST_LOCAL, here=None)

    def rules(self) -> list[str]:
        no_pod = f"{self.family.ip} saddr != @cluster"
        if self.here is not None:
            outside = f"goto {self.local.name}" if self.here else "drop"
            return [f"{no_pod} fib saddr type != local {outside}", f"goto {replace(self, here=None).name}"]
        pick = "pick_node" if self.node_port else "pick"
        flag = f"meta mark set meta mark | {MASQUERADE:#x}"
        # The node's own packets are masqueraded too, because other nodes may be unable to reach the source address.
        masquerade = {FIRST: [f"{no_pod} {flag}"], FIRST_EXTERNAL: [flag], FIRST_LOCAL: []}[self.first]
        number = f"numgen random mod {self.count} offset {self.first}" if self.count > 1 else self.first
        draw = f"{NUMBER} set {number}"
        if not self.affinity:
            return [*masquerade, draw, f"goto {pick}"]
        service = service_key(self.family)
        client = affinity_key(self.family)
        clients = AFFINITY_PREFIX + self.namespace
        # Each connection restarts the timeout, so a client that keeps coming keeps its endpoint.
        save_affinity = f"update @{clients} {{ {client} timeout {self.affinity}s : {NUMBER} }}"
        load_affinity = f"{NUMBER} set {client} map @{clients}"
        ids = f"{NODE_PORT} . {NUMBER} map @node_ids" if self.node_port else f"{service} . {NUMBER} map @ids"
        return [
            *masquerade,
            f"{load_affinity} {save_affinity} jump {pick}",
            # If the jump returns, the endpoint is gone. Delete the entry, because `update` keeps the old value.
            f"{load_affinity} delete @{clients} {{ {client} : {NUMBER} }}",
            draw,
            f"{NUMBER} set {ids}",
            save_affinity,
            f"goto {pick}",
        ]


@dataclass(slots=True)
class Elements:
    """One Service's elements, grouped by map, and the chains that these elements use."""

    maps: dict[str, dict[str, str]] = field(default_factory=dict)
    chains: set[Chain] = field(default_factory=set)

    def add(self, name: str, key: str, value: str = "") -> None:
        self.maps.setdefault(name, {})[key] = value


Numbering = dict[str, Endpoints]


def service_elements(
    service: Service,
    backends: Backends,
    numbering: Numbering,
    zone: str = "",
    denied: Container[tuple[str, str, int]] = (),
    family: Family = IPV4,
) -> Elements:
    """The elements of one Service in the maps of one family's table.

    numbering: by port and family, the endpoints in the order of their numbers. The caller keeps it between calls,
    and it is changed in place. zone: this node's zone. denied: (address, protocol, port) of ports that are already
    taken; the address of a node port is "".
    """
    elements = Elements()
    current = set(map(port_key, service.ports)) if service.has_rules else set()
    for stale in [key for key in numbering if key.rpartition(" ")[0] not in current]:
        del numbering[stale]
    if not service.has_rules:
        return elements
    cluster = family.select(service.cluster_addresses)
    by_port = backends.by_port()
    guarded = set(family.select(service.guarded))
    guard = ""
    if guarded:
        elements.chains.add(sources := SourceRangeChain.of(service.sources, family))
        guard = f"goto {sources.name}"
    for port in service.ports:
        claimed = family.select(service.addresses_for(port))
        outside = [each for each in claimed if (each, port.protocol, port.port) not in denied]
        candidates = by_port.get((port.name, port.protocol), Backends()).endpoints(port, family.version)
        name = f"{port_key(port)} {family.name}"
        inner = usable_endpoints(candidates, service.internal_local, zone)
        internal = assign_numbers(numbering, f"{name}-internal", inner)
        exposed = usable_endpoints(candidates, False, zone) if outside or port.node_port else []
        external = assign_numbers(numbering, f"{name}-external", exposed)
        here = None
        if service.external_local:
            here = assign_numbers(numbering, f"{name}-here", usable_endpoints(candidates, local=True))
        elif service.balanced:
            # Prefer local endpoints, which see the client's address. Without any, forward to other nodes.
            # A ready endpoint elsewhere wins over a terminating local one.
            ready = [each for each in candidates if each[0].ready]
            local = usable_endpoints(ready or candidates, local=True)
            here = assign_numbers(numbering, f"{name}-here", local) or None
        serving = [(each.address, number) for each, number in candidates if port.protocol == "udp" and each.serving]
        for address in cluster:
            # without endpoints, the filter chain refuses packets to the Service's address
            key = f"{address} . {port.protocol} . {port.port}"
            add_port(elements, "services", key, PortTargets(service, family, internal, serving))
        # An external address may be this node's own, so only the Service's ports are intercepted or refused.
        external_targets = PortTargets(
            service, family, external, serving, here, FIRST if service.external_local else FIRST_EXTERNAL
        )
        for key in [f"{address} . {port.protocol} . {port.port}" for address in outside]:
            if not add_port(elements, "services", key, external_targets):
                elements.add("refused", key)
        for address in sorted(guarded.intersection(outside)):
            elements.add("guarded", f"{address} . {port.protocol} . {port.port}", guard)
        if port.node_port and ("", port.protocol, port.node_port) not in denied:
            key = f"{port.protocol} . {port.node_port}"
            if not add_port(elements, "node_ports", key, external_targets):
                elements.add("refused_node_ports", key)
        if reached := [*internal, *external, *(here or ())]:
            elements.maps.setdefault("hairpin", {}).update({f"{each} . {each}": "" for each, _ in reached})
    for address in cluster:
        elements.add("addresses", address)
    return elements


class PortTargets(NamedTuple):
    """The endpoints of a Service port."""

    service: Service
    family: Family
    chosen: Endpoints  # the endpoints that get new connections
    serving: Endpoints  # the endpoints that keep their UDP flows
    here: Endpoints | None = None  # the local endpoints, if external clients get only these
    first: int = FIRST  # the lowest endpoint number


def add_port(elements: Elements, name: str, key: str, port: PortTargets) -> bool:
    """Map a key of the map `name` to its endpoints; False if there are none."""
    if not port.chosen:
        return False
    node_port = name == "node_ports"
    here = None if port.here is None else len(port.here)
    affinity = port.service.affinity_seconds
    if namespace := port.service.namespace if affinity else "":
        elements.maps.setdefault(AFFINITY_PREFIX + namespace, {})
    chain = BalancingChain(len(port.chosen), port.first, node_port, affinity, here, namespace, port.family)
    verdict, chains = _verdict_and_chains(chain)
    elements.chains |= chains
    elements.add(name, key, verdict)
    targets, ids = ("node_endpoints", "node_ids") if node_port else ("endpoints", "ids")
    entries = elements.maps.setdefault(targets, {})
    for first, chosen in ((port.first, port.chosen), (FIRST_LOCAL, port.here or [])):
        stable = affinity_ids(chosen, first) if port.service.affinity_seconds else {}
        for number, endpoint in enumerate(chosen, first):
            if stable:
                elements.add(ids, f"{key} . {number:#x}", f"{stable[endpoint]:#x}")
            entries[f"{key} . {stable.get(endpoint, number):#x}"] = "{} . {}".format(*endpoint)
    spare = sorted(set(port.serving).difference(port.chosen))[:ENDPOINTS_MAX]
    for number, endpoint in enumerate(spare, FIRST_SPARE):
        entries[f"{key} . {number:#x}"] = "{} . {}".format(*endpoint)
    return True


@lru_cache(maxsize=256)
def _verdict_and_chains(chain: BalancingChain) -> tuple[str, frozenset[Chain]]:
    """The verdict that leads to a chain, and all chains that it needs."""
    return f"goto {chain.name}", frozenset({chain, replace(chain, here=None), *([chain.local] if chain.here else ())})


def affinity_ids(endpoints: Endpoints, first: int) -> dict[tuple[str, int], int]:
    """Give each endpoint a distinct id that stays the same when other endpoints come and go.

    Local-only traffic has a separate id range. Otherwise external clients could stick to an endpoint after the traffic
    policy has forbidden that endpoint.
    """
    owners: dict[int, tuple[str, int]] = {}
    for endpoint in sorted(endpoints):
        offset = crc32("{}:{}".format(*endpoint).encode()) % IDS
        while offset in owners:
            offset = (offset + 1) % IDS
        owners[offset] = endpoint
    return {endpoint: FIRST_ID + IDS * (first == FIRST_LOCAL) + offset for offset, endpoint in owners.items()}


def port_key(port: ServicePort) -> str:
    return f"{port.name}/{port.protocol}/{port.port}"


def assign_numbers(numbering: Numbering, key: str, chosen: Iterable[tuple[Endpoint, int]]) -> Endpoints:
    """Number the endpoints, and return them in that order.

    Existing endpoints keep their numbers. New endpoints fill the gaps that removed endpoints left. Any remaining gaps
    are filled by moving endpoints from the end.
    """
    wanted = list(dict.fromkeys((endpoint.address, port) for endpoint, port in chosen))[:ENDPOINTS_MAX]
    staying = set(wanted)
    kept: list[tuple[str, int] | None] = [each if each in staying else None for each in numbering.get(key, [])]
    numbered = set(kept)
    new = deque(each for each in wanted if each not in numbered)
    for i, each in enumerate(kept):
        if each is None and new:
            kept[i] = new.popleft()
    filled: list[tuple[str, int] | None] = [*kept, *new]
    for gap in [i for i, each in enumerate(filled) if each is None]:
        while filled and filled[-1] is None:
            filled.pop()
        if gap < len(filled):
            filled[gap] = filled.pop()
    order = [each for each in filled if each is not None]
    if order:
        numbering[key] = order
    else:
        numbering.pop(key, None)
    return order


@dataclass(slots=True)
class Difference:
    """The changes to a table: the elements to delete and to add, and the chains and maps that must then exist."""

    delete: list[tuple[str, str]] = field(default_factory=list)
    add: list[tuple[str, str, str]] = field(default_factory=list)
    chains: list[Chain] = field(default_factory=list)
    maps: Iterable[str] = ()

    @staticmethod
    def of(changes: Iterable[Change[str]], chains: Iterable[Chain], maps: Iterable[str]) -> Difference:
        result = Difference(chains=sorted(chains, key=lambda chain: chain.name), maps=maps)
        for name, key, before, after in changes:
            if before is not None:
                result.delete.append((name, key))
            if after is not None:
                result.add.append((name, key, after))
        return result

    def __bool__(self) -> bool:
        return bool(self.delete or self.add or self.chains)


def split_by_port(changes: Difference, size: int) -> list[Difference]:
    """Split Service changes into batches of about `size` elements, keeping each address and port in one batch."""
    if len(changes.delete) + len(changes.add) <= size:
        return [changes]

    def address_and_port(key: str) -> str:
        return key.partition(" . 0x")[0]

    counts = Counter(address_and_port(each[1]) for each in (*changes.add, *changes.delete))
    parts = [Difference(chains=changes.chains, maps=changes.maps)]
    part_of = dict[str, Difference]()
    filled = 0
    for each, count in counts.items():
        if filled >= size:
            parts.append(Difference())
            filled = 0
        part_of[each] = parts[-1]
        filled = filled + count
    for deleted in changes.delete:
        part_of[address_and_port(deleted[1])].delete.append(deleted)
    for added in changes.add:
        part_of[address_and_port(added[1])].add.append(added)
    return parts


def diff_elements(current: Mapping[str, Mapping[str, str]], chains: set[Chain], wanted: Elements) -> Difference:
    """The difference between the current and the wanted maps. Unused chains are kept."""
    return Difference.of(diff_maps(current, wanted.maps), wanted.chains - chains, list(wanted.maps))


class DesiredState:
    """The elements of a table by owner, such as a Service. It knows what has changed since the last `take`."""

    def __init__(self) -> None:
        self._entries: MergedMaps[str] = MergedMaps()
        self._chains: dict[Owner, tuple[Chain, ...]] = {}
        self._new_chains: set[Chain] = set()
        self._new_maps: set[str] = set()

    def put(self, owner: Owner, part: Elements) -> int:
        """Replace an owner's elements, and return how many changed."""
        if not (part.maps or part.chains or owner in self._chains or self._entries.has_owner(owner)):
            return 0
        self._new_maps.update(part.maps)
        self._new_chains |= part.chains
        if part.chains:
            self._chains[owner] = tuple(part.chains)
        else:
            self._chains.pop(owner, None)
        return self._entries.put(owner, part.maps)

    @property
    def owner_count(self) -> int:
        return self._entries.owner_count

    def in_use(self) -> tuple[set[Chain], set[str]]:
        """Return the chains and the map names that any owner uses."""
        return {chain for chains in self._chains.values() for chain in chains}, self._entries.names()

    def whole(self) -> Elements:
        return Elements(self._entries.whole(), {chain for chains in self._chains.values() for chain in chains})

    def take(self) -> Difference | None:
        """Return and clear the pending changes. None means that they are unknown, so the caller must load `whole`."""
        changes = self._entries.take()
        chains = self._new_chains
        maps = self._new_maps
        self._new_chains, self._new_maps = set(), set()
        return None if changes is None else Difference.of(changes, chains, maps)

    def has_changes(self) -> bool:
        """False if `take` would return an empty difference."""
        return bool(self._new_chains) or self._entries.has_changes()

    def forget_changes(self) -> None:
        """Force a full load, because the last changes may not have reached the kernel."""
        self._entries.forget_changes()

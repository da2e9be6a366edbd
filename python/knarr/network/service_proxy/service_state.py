"""Stores all Services and their endpoints, and computes the nftables elements, DNS records and health checks."""

import logging
import sys
from collections import OrderedDict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace
from ipaddress import ip_address, ip_network
from typing import Protocol

from knarr.kits.objects import Object
from knarr.kits.tasks import describe_error
from knarr.network.elements import DesiredState, Elements, Numbering, service_elements
from knarr.network.family import FAMILIES, IPV4, IPV6, Family, Network, family_of
from knarr.network.linux.listeners import Socket
from knarr.network.pacing import ELEMENT_CPU_SECONDS, Pacer
from knarr.network.service_proxy.health import EndpointCounts, count_local_endpoints
from knarr.network.service_proxy.port_owners import HostScan, Port, PortOwners, denial_message
from knarr.network.service_proxy.service_limits import (
    ENTRIES_MAX,
    NAMESPACE_ENTRIES_MAX,
    NAMESPACE_ENTRIES_MIN,
    NAMESPACE_HEALTH_PORTS_MAX,
    ServiceQuotas,
    trim_to_limit,
)
from knarr.network.services import Backends, Key, Service, Slice, parse_service, parse_slice
from knarr.network.values import Warn

log = logging.getLogger("knarr.network")

NO_ELEMENTS = Elements()
MASTERS_SLICE = ("default", "kubernetes")
"""The EndpointSlice that has the masters' addresses, also of those without a Node."""
ROUND_CPU_SECONDS = 0.2
"""A namespace's CPU budget per round. Its remaining Services wait for the next round."""


class DnsRecords(Protocol):
    """Receives the DNS data of Services: the cluster's DNS server."""

    def put(self, service: Service, backends: Backends) -> None: ...
    def remove(self, key: Key) -> None: ...


@dataclass
class ServiceState:
    node: str
    answered_here: frozenset[str] = frozenset()
    reserved: frozenset[Port] = frozenset()
    entries_max: int = sys.maxsize
    services: dict[Key, Service] = field(default_factory=dict)
    backends: dict[Key, Backends] = field(default_factory=dict)
    slices: dict[Key, Slice] = field(default_factory=dict)
    numbering: dict[Key, Numbering] = field(default_factory=dict)
    dirty: dict[str, OrderedDict[Key, None]] = field(default_factory=dict)  # the changed Services, by namespace
    cluster_users: dict[str, list[Key]] = field(default_factory=dict)  # Services by cluster address
    external_users: dict[str, list[Key]] = field(default_factory=dict)  # Services by external address
    exposed: set[Key] = field(default_factory=set)  # Services with external addresses or node ports
    unscanned: set[Key] = field(default_factory=set)  # exposed Services that have changed since the host's last scan
    checked: dict[Key, tuple[int, EndpointCounts]] = field(default_factory=dict)  # health check port and endpoints
    problems: dict[Key, str] = field(default_factory=dict)
    has_rules: bool = True  # False computes only the DNS records
    zone: str = ""

    def __post_init__(self) -> None:
        self.desired = {family: DesiredState() for family in FAMILIES}
        self.candidacies: dict[Family, dict[Key, tuple[str, tuple[str, ...]]]] = {family: {} for family in FAMILIES}
        """The virtual addresses that this node may hold, each with all its candidates."""
        self.families: tuple[Family, ...] = (IPV4,)  # the families that have a table on this node
        self._pod_ranges: list[Network] = []
        self.dns_address = ""  # Pods send their queries to this address, even while no Service has it.
        self._pool: frozenset[str] = frozenset()
        self._api_address = ""
        self._lost_nodes: frozenset[str] = frozenset()
        self._entries = ServiceQuotas(NAMESPACE_ENTRIES_MAX, self.entries_max, NAMESPACE_ENTRIES_MIN)
        self._health_ports = ServiceQuotas(NAMESPACE_HEALTH_PORTS_MAX)
        self._owners = PortOwners(self.node, self.reserved)

    def reserve_virtual(self, api: Socket, pool: Iterable[str]) -> None:
        """Reserve the virtual addresses of the API and of the pool. Call this before adding any Service.

        The API's address may be "".
        """
        self._api_address, self._pool = api.address, frozenset(pool)
        for family, desired in self.desired.items():
            elements = Elements({"virtual": dict.fromkeys(family.select(self._pool), "")})
            if api.address and family_of(api.address) is family:
                elements.add("virtual", api.address)
                elements.add("host_owned", api.key)
            desired.put(("",), elements)

    def set_lost_nodes(self, names: frozenset[str]) -> None:
        """Avoid the endpoints on these lost nodes, which the API shows as ready until the node grace period ends."""
        changed = names ^ self._lost_nodes
        self._lost_nodes = names
        if changed:
            self._mark_dirty(key for key, backends in self.backends.items() if backends.has_node(changed))

    def set_zone(self, zone: str) -> None:
        if zone != self.zone:
            self.zone = zone
            self._mark_dirty(self.services)

    def set_excluded(self, is_excluded: bool) -> None:
        """Set whether this node's label keeps load balancers away from it."""
        if is_excluded != self._owners.is_excluded:
            self._owners.is_excluded = is_excluded
            self._mark_dirty(self.exposed)

    def set_pod_ranges(self, cluster_cidr: str) -> None:
        """Set the ranges of all pods. Services have rules only in the families of these ranges."""
        ranges = [ip_network(each, strict=False) for each in cluster_cidr.split(",")]
        if ranges != self._pod_ranges:
            self._pod_ranges = ranges
            self.families = tuple(family for family in FAMILIES if family.ranges(cluster_cidr))
            self._mark_dirty(self.exposed)
            self._mark_dirty(key for address in IPV6.select(self.cluster_users) for key in self.cluster_users[address])

    def set_node(self, name: str, addresses: Iterable[str]) -> None:
        self._mark_address_users_dirty(self._owners.set_node(name, frozenset(addresses)))

    def set_host(self, host: HostScan) -> dict[Socket, str]:
        """Store a new scan of the host. Returns a message for each hostPort that is denied."""
        addresses, services = self._owners.set_host(host)
        self._mark_address_users_dirty(addresses)
        self._mark_dirty(services)
        denied = list(self._owners.denied_host_ports())
        for family, desired in self.desired.items():
            owned = {socket.key: "" for _, socket, _ in denied if family_of(socket.address) is family}
            desired.put((), Elements({"host_owned": owned} if owned else {}))
        return {wanted: f"host {denial_message(socket, user)}" for wanted, socket, user in denied}

    def put_service(self, item: Object, warn: Warn) -> None:
        service = parse_service(item, warn)
        # Drop the virtual addresses that are not in the pool. Another controller may have replaced an address.
        if not self._pool.issuperset(service.virtual):
            kept = {address: nodes for address, nodes in _assignments(service) if address in self._pool}
            service = replace(service, virtual=tuple(kept), candidates=tuple(kept.values()))
        if self.services.get(key := service.key) == service:
            return
        self._replace_service(key, service)
        if service.external_addresses or any(port.node_port for port in service.ports):
            self.exposed.add(key)
            self.unscanned.add(key)

    def remove_service(self, key: Key) -> None:
        self._replace_service(key, None)

    def _replace_service(self, key: Key, service: Service | None) -> None:
        old = self.services.pop(key, None) or Service(*key)
        new = service or Service(*key)
        if service:
            self.services[key] = service
        self.exposed.discard(key)
        self.unscanned.discard(key)
        self._mark_dirty([key])
        _update_index(self.external_users, key, old.external_addresses, new.external_addresses)
        # Recompute the other Services that use a changed cluster IP, because no Service may use a cluster IP as its
        # external address.
        self._mark_address_users_dirty(
            _update_index(self.cluster_users, key, old.cluster_addresses, new.cluster_addresses)
        )

    def _mark_dirty(self, keys: Iterable[Key]) -> None:
        for key in keys:
            self.dirty.setdefault(key[0], OrderedDict())[key] = None

    def _mark_address_users_dirty(self, addresses: Iterable[str]) -> None:
        self._mark_dirty(key for address in addresses for key in self.external_users.get(address, ()))

    def put_slice(self, item: Object, warn: Warn) -> None:
        new = parse_slice(item, self.node, warn)
        old = self.slices.get(key := (new.namespace, new.name))
        if old == new:
            return
        if old is not None and old.service != new.service:
            self.remove_slice(key)
        self.slices[key] = new
        if key == MASTERS_SLICE:
            self.set_node("", (each.address for each in new.endpoints))
        if new.service:
            owner = (new.namespace, new.service)
            self.backends.setdefault(owner, Backends()).slices[new.name] = new
            self._mark_dirty([owner])

    def remove_slice(self, key: Key) -> None:
        old = self.slices.pop(key, None)
        if old is None or not old.service:
            return
        owner = (old.namespace, old.service)
        backends = self.backends.get(owner)
        if backends is not None:
            backends.slices.pop(old.name, None)
            if not backends.slices:
                del self.backends[owner]
        self._mark_dirty([owner])

    def sync_all(self, names: DnsRecords | None, family: Family = IPV4) -> DesiredState:
        """Process all changed Services at once; returns the elements of all Services in one family."""
        while self.dirty:
            for _ in self.sync_in_steps(names):
                pass
        return self.desired[family]

    def sync_in_steps(self, names: DnsRecords | None) -> Iterator[None]:
        """Process the changed Services, one per step, oldest first, so that older Services get the quota first."""
        for _ in range(2):  # the second pass is for the Services that have lost a port in the first
            keys = [key for queue in self.dirty.values() for key in queue]
            for key in sorted(keys, key=lambda key: (self.services[key].created if key in self.services else "", key)):
                del self.dirty[key[0]][key]
                self._sync_service(key, names)
                yield
        self.dirty = {namespace: queue for namespace, queue in self.dirty.items() if queue}

    def sync_round(self, names: DnsRecords | None, pacer: Pacer) -> Iterator[None]:
        """Like `sync_in_steps`, but stops for each namespace when its time budget is used up."""
        for namespace in list(self.dirty):
            queue = self.dirty[namespace]
            end = pacer.charged_seconds + ROUND_CPU_SECONDS
            while queue and not pacer.delay(namespace) and pacer.charged_seconds < end:
                if next(iter(queue)) in self.unscanned:
                    break
                with pacer.charging(namespace):
                    changed = self._sync_service(queue.popitem(last=False)[0], names)
                pacer.charge(namespace, changed * ELEMENT_CPU_SECONDS)
                yield
            if not queue:
                del self.dirty[namespace]

    def _sync_service(self, key: Key, names: DnsRecords | None) -> int:
        """Recompute one Service, and return the number of changed elements."""
        problems: list[str] = []
        elements: dict[Family, Elements] = {}
        self.checked.pop(key, None)
        for candidacies in self.candidacies.values():
            candidacies.pop(key, None)
        try:
            if service := self.services.get(key):
                elements = self._build_elements(service, names, problems.append)
            else:
                self._release(key, names)
        except Exception as error:
            log.exception("could not process a Service: key=%s", key)
            problems = [f"this Service is ignored: {describe_error(error)}"]
        self.problems.pop(key, None)
        if problems:
            self.problems[key] = "; ".join(problems)
        return sum(desired.put(key, elements.get(family, NO_ELEMENTS)) for family, desired in self.desired.items())

    def _release(self, key: Key, names: DnsRecords | None) -> None:
        self.numbering.pop(key, None)
        self._mark_dirty(
            [*self._owners.claim(key, None), *self._entries.hold(key, 0), *self._health_ports.hold(key, 0)]
        )
        if names:
            names.remove(key)

    def _build_elements(self, service: Service, names: DnsRecords | None, warn: Warn) -> dict[Family, Elements]:
        key = service.key
        service, backends = self._apply_entry_limits(self._with_usable_addresses(service, warn), warn)
        if names:
            names.put(service, backends)
        if not self.has_rules:
            return {}
        self._mark_dirty(self._owners.claim(key, service))
        if denied := self._owners.denied(service):
            warn(denial_message(*min(denied.items())))
        is_checked = service.has_rules and service.health_port and ("", "tcp", service.health_port) not in denied
        self._set_health_check(service, service.health_port if is_checked else 0, backends, warn)
        families = self._families_with_rules(service, warn)
        for address, candidates in _assignments(service):
            if self.node in candidates and (family := family_of(address)) in families:
                self.candidacies[family][key] = address, candidates
        if self._lost_nodes:
            backends = backends.avoiding(self._lost_nodes)
        numbering = self.numbering.setdefault(key, {})
        return {each: service_elements(service, backends, numbering, self.zone, denied, each) for each in families}

    def _families_with_rules(self, service: Service, warn: Warn) -> list[Family]:
        if service.has_rules and IPV6 in service.families and IPV6 not in self.families:
            warn(f"its IPv6 address is ignored: the pods of {self.node} have no IPv6")
        local = self.answered_here.intersection(service.cluster_addresses)
        answered = [family_of(address) for address in local if not self.dns_replacement(address)]
        return [family for family in service.families if family in self.families and family not in answered]

    def dns_replacement(self, address: str) -> Key | None:
        """The Service with this cluster IP, if it has a ready DNS server of its own.

        Only a Service in kube-system can replace knarr's DNS server, so tenants cannot.
        """
        for key in self.cluster_users.get(address, ()):
            if key[0] == "kube-system" or address not in self.answered_here:
                slices = self.backends.get(key, Backends()).slices.values()
                if any(each.ready for part in slices if not part.builtin_dns for each in part.endpoints):
                    return key
        return None

    def _with_usable_addresses(self, service: Service, warn: Warn) -> Service:
        if not service.external_addresses:
            return service
        usable = [each for family in service.families for each in family.select(service.external_addresses)]
        here = [each for each in usable if not self._owners.is_other_node(each)]
        if taken := {address: use for address in here if (use := self._address_conflict(address, service))}:
            warn("the external address {} is {} and is ignored".format(*min(taken.items())))
        return service.with_external(each for each in here if each not in taken)

    def _address_conflict(self, address: str, service: Service) -> str:
        if address in self.answered_here or any(other != service.key for other in self.cluster_users.get(address, ())):
            return "another Service's cluster IP"
        if address == self.dns_address:
            return "the address of the cluster's DNS"
        if address == self._api_address:
            return "the virtual address of the API"
        if address in self._pool and address not in service.balancers:
            return "in the pool of load balancers"
        if address not in service.balancers and any(ip_address(address) in each for each in self._pod_ranges):
            return "in the range of the pods"
        return ""

    def _apply_entry_limits(self, service: Service, warn: Warn) -> tuple[Service, Backends]:
        key = service.key
        available = min(self._entries.available(key), ENTRIES_MAX)
        fitted = trim_to_limit(service, self.backends.get(key, Backends()), available)
        self._mark_dirty(self._entries.hold(key, fitted.entries, available < min(fitted.needed, ENTRIES_MAX)))
        if fitted.omitted:
            own = f"its addresses, ports and endpoints multiply to more than {ENTRIES_MAX} entries"
            shared = f"the Services of its namespace need more than {NAMESPACE_ENTRIES_MAX} entries"
            if self._entries.is_limited_by_total(service.namespace):
                shared = f"all Services need more than the {self.entries_max} entries that fit on {self.node}"
            why = own if fitted.needed > ENTRIES_MAX else shared
            warn(f"some of its {' and '.join(fitted.omitted)} are ignored: {why}")
        return fitted.service, fitted.backends

    def _set_health_check(self, service: Service, port: int, backends: Backends, warn: Warn) -> None:
        key = service.key
        must_wait = bool(port) and not self._health_ports.available(key)
        self._mark_dirty(self._health_ports.hold(key, bool(port), must_wait))
        if must_wait:
            warn(f"its healthCheckNodePort is ignored: a namespace may have {NAMESPACE_HEALTH_PORTS_MAX}")
        elif port:
            self.checked[key] = port, count_local_endpoints(backends, service.families)


def _assignments(service: Service) -> Iterator[tuple[str, tuple[str, ...]]]:
    """Each of a Service's addresses from the pool, with the nodes that may hold it."""
    return zip(service.virtual, service.candidates, strict=True)


def _update_index(users: dict[str, list[Key]], key: Key, before: Iterable[str], after: Iterable[str]) -> set[str]:
    """Move a Service from its old addresses to its new ones in the index. Returns the changed addresses."""
    old = set(before)
    new = set(after)
    for address in new - old:
        users.setdefault(address, []).append(key)
    for address in old - new:
        users[address].remove(key)
        if not users[address]:
            del users[address]
    return old ^ new

"""Watches Services and EndpointSlices, and updates nftables and DNS accordingly.

Changes are collected for a moment and applied together. If the kernel refuses a change, the whole table is loaded
again. Nothing is applied until the first lists are complete; until then, the table of the previous process stays in
use.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Protocol

from knarr.client import Client, Resource
from knarr.kits.tasks import Latch, describe_error
from knarr.network.elements import Desired, Elements, Numbering, element_count, elements_of
from knarr.network.health import PROXY_PORT, STATUS_PORT, HealthPorts, is_eligible, local_endpoints
from knarr.network.metrics import SyncTimer
from knarr.network.nft import HINT, ServiceTable
from knarr.network.reconcile import reconcile
from knarr.network.services import Backends, Key, Service, Slice, service_of, slice_of
from knarr.network.values import Warn
from knarr.network.watches import NAMESPACES, Record, Watch

log = logging.getLogger("knarr.network")

SERVICES = Resource("", "v1", "services", "Service")
SLICES = Resource("discovery.k8s.io", "v1", "endpointslices", "EndpointSlice")
ZONE_LABEL = "topology.kubernetes.io/zone"
BUSY_GATHER_SECONDS = 0.06
"""Most of a round's cost is the same for one change as for several."""
ELEMENTS_MAX = 1_000_000
"""Of one Service. Addresses, ports and endpoints multiply, so two small objects could use up every node's memory."""


class Names(Protocol):
    """Receives the DNS data of Services: the cluster's DNS server."""

    def put(self, service: Service, backends: Backends) -> None: ...
    def remove(self, key: Key) -> None: ...
    def put_namespace(self, name: str) -> None: ...
    def remove_namespace(self, name: str) -> None: ...


@dataclass(slots=True)
class State:
    """Every Service with its endpoints, and the resulting elements.

    cluster_users, external_users: the Services by these addresses. checked: those with a health check port. problems:
    for Events.
    """

    node: str
    answered_here: frozenset[str] = frozenset()
    services: dict[Key, Service] = field(default_factory=dict)
    backends: dict[Key, Backends] = field(default_factory=dict)
    slices: dict[Key, Slice] = field(default_factory=dict)
    numbering: dict[Key, Numbering] = field(default_factory=dict)
    dirty: set[Key] = field(default_factory=set)
    cluster_users: dict[str, list[Key]] = field(default_factory=dict)
    external_users: dict[str, list[Key]] = field(default_factory=dict)
    checked: dict[Key, Service] = field(default_factory=dict)
    problems: dict[Key, str] = field(default_factory=dict)
    desired: Desired = field(default_factory=Desired)
    zone: str = ""

    def set_zone(self, zone: str) -> None:
        if zone != self.zone:
            self.zone = zone
            self.dirty |= self.services.keys()

    def put_service(self, item: dict[str, Any], warn: Warn) -> None:
        service = service_of(item, warn)
        if self.services.get(key := service.key) == service:
            return
        self.remove_service(key)
        self.services[key] = service
        if service.health_port:
            self.checked[key] = service
        for users, address in self._addresses(service):
            users.setdefault(address, []).append(key)
        self._mark(service)

    def remove_service(self, key: Key) -> None:
        if (service := self.services.pop(key, None)) is None:
            return
        self.checked.pop(key, None)
        for users, address in self._addresses(service):
            users[address].remove(key)
            if not users[address]:
                del users[address]
        self._mark(service)

    def _addresses(self, service: Service) -> list[tuple[dict[str, list[Key]], str]]:
        cluster = [(self.cluster_users, address) for address in service.cluster_addresses]
        return cluster + [(self.external_users, address) for address in service.external_addresses]

    def _mark(self, service: Service) -> None:
        """A Service's cluster address also decides whether others may have it as an external one."""
        self.dirty.add(service.key)
        for address in service.cluster_addresses:
            self.dirty.update(self.external_users.get(address, ()))

    def put_slice(self, item: dict[str, Any], warn: Warn) -> None:
        new = slice_of(item, self.node, warn)
        old = self.slices.get((new.namespace, new.name))
        if old == new:
            return
        if old is not None and old.service != new.service:
            self.remove_slice((old.namespace, old.name))
        self.slices[new.namespace, new.name] = new
        if new.service:
            owner = (new.namespace, new.service)
            self.backends.setdefault(owner, Backends()).slices[new.name] = new
            self.dirty.add(owner)

    def remove_slice(self, key: Key) -> None:
        old = self.slices.pop(key, None)
        if old is None or not old.service:
            return
        owner = (old.namespace, old.service)
        behind = self.backends.get(owner)
        if behind is not None:
            behind.slices.pop(old.name, None)
            if not behind.slices:
                del self.backends[owner]
        self.dirty.add(owner)

    def settle(self, names: Names | None) -> Desired:
        """Process the changed Services; returns the elements of all Services."""
        dirty, self.dirty = self.dirty, set()
        for key in dirty:
            self.problems.pop(key, None)
            try:
                elements = self._settle_service(key, names)
            except Exception as error:
                log.exception("could not process a Service: key=%s", key)
                self.problems[key], elements = f"this Service is ignored: {describe_error(error)}", Elements()
            self.desired.put(key, elements)
        return self.desired

    def _is_taken(self, address: str, key: Key) -> bool:
        return address in self.answered_here or any(other != key for other in self.cluster_users.get(address, ()))

    def _settle_service(self, key: Key, names: Names | None) -> Elements:
        service, behind = self.services.get(key), self.backends.get(key, Backends())
        if service is None:
            self.numbering.pop(key, None)
            if names:
                names.remove(key)
            return Elements()
        if taken := {address for address in service.external_addresses if self._is_taken(address, key)}:
            self.problems[key] = f"the external address {min(taken)} is another Service's cluster IP and is ignored"
            remaining = tuple(each for each in service.external_addresses if each not in taken)
            service = replace(service, external_addresses=remaining)
        if (count := element_count(service, behind)) > ELEMENTS_MAX:
            service, ignored = replace(service, external_addresses=()), "external addresses"
            if element_count(service, behind) > ELEMENTS_MAX:
                behind, ignored = Backends(), "endpoints"
            self.problems[key] = f"its {ignored} are ignored: it needs {count} entries, and the limit is {ELEMENTS_MAX}"
        if names:
            names.put(service, behind)
        if not self.answered_here.isdisjoint(service.cluster_addresses):
            return Elements()
        return elements_of(service, behind, self.numbering.setdefault(key, {}), self.zone)


class Proxy:
    """One node's proxy. names: the cluster's DNS, if it runs here. synced: set once that has all Services.

    answered_here: Service addresses that this node serves itself (cluster DNS), which the table leaves out.
    own_node: returns this node's Node object.
    """

    def __init__(
        self,
        client: Client,
        record: Record,
        node: str,
        table: ServiceTable,
        names: Names | None = None,
        answered_here: frozenset[str] = frozenset(),
        own_node: Callable[[], Mapping[str, Any]] = dict,
    ) -> None:
        self._own_node = own_node
        self.table = table
        self.names = names
        self.state = state = State(node, answered_here)
        self._timer = SyncTimer()
        self.synced = asyncio.Event()
        self.changed = Latch()
        self.services = Watch(client, SERVICES, record, self.changed, state.put_service, state.remove_service)
        self.slices = Watch(client, SLICES, record, self.changed, self._put_slice, self._remove_slice)
        self._informers = [self.services.informer, self.slices.informer]
        if names:
            namespaces = Watch(
                client,
                NAMESPACES,
                record,
                self.changed,
                lambda item, _warn: names.put_namespace(item["metadata"]["name"]),
                lambda key: names.remove_namespace(key[1]),
            )
            self._informers.append(namespaces.informer)

    def _put_slice(self, item: dict[str, Any], warn: Warn) -> None:
        self.state.put_slice(item, warn)
        self._timer.put(item)

    def _remove_slice(self, key: Key) -> None:
        self.state.remove_slice(key)
        self._timer.remove(key)

    async def run(self) -> None:
        """Watch the API until cancelled."""
        async with asyncio.TaskGroup() as tasks, HealthPorts(PROXY_PORT, status_port=STATUS_PORT) as health:
            for informer in self._informers:
                tasks.create_task(informer.run())
            await self.services.informer.synced.wait()
            await self.slices.informer.synced.wait()
            await reconcile(lambda: self._timed_step(health), HINT, self.changed, BUSY_GATHER_SECONDS)

    async def _timed_step(self, health: HealthPorts) -> None:
        with self._timer.sync():
            await self.step(health)

    async def step(self, health: HealthPorts) -> None:
        """Bring DNS and the kernel up to date. Raises NftError."""
        node = self._own_node()
        self.state.set_zone((node.get("metadata", {}).get("labels") or {}).get(ZONE_LABEL, ""))
        health.begin_update(is_eligible(node))
        desired = self.state.settle(self.names)
        self.synced.set()
        self.services.report_conflicts(dict(self.state.problems))
        touched = await self.table.follow(desired)
        await health.apply(local_endpoints(self.state.checked.values(), self.state.backends))
        if touched:
            log.debug("services applied: %d elements changed", touched)

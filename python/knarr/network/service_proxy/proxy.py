"""Watches Services and EndpointSlices, and updates nftables and DNS accordingly.

Changes are collected for a moment and applied together. If the kernel refuses a change, the whole table is loaded
again. Nothing is applied until the first lists are complete; until then, the table of the previous process stays in
use.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

from knarr.client import Client, Informer
from knarr.client.resources import ENDPOINT_SLICES, SERVICES
from knarr.kits.objects import Object
from knarr.kits.system.memory_limit import memory_limit
from knarr.kits.tasks import Latch
from knarr.network.balancer_status import EXCLUDED_LABEL
from knarr.network.copy_limits import CopyLimit, service_fields, slice_fields
from knarr.network.family import FAMILIES, Family
from knarr.network.nft import HINT, Nft, ServiceTable
from knarr.network.pacing import Pacer, ResumeTimer, run_cooperatively
from knarr.network.reconcile import reconcile
from knarr.network.service_proxy.health import PROXY_PORT, STATUS_PORT, HealthPorts, is_node_eligible
from knarr.network.service_proxy.host_scanner import HostScanner
from knarr.network.service_proxy.metrics import SyncTimer
from knarr.network.service_proxy.service_limits import node_entries_max
from knarr.network.service_proxy.service_state import DnsRecords, ServiceState
from knarr.network.services import Key, parse_addresses
from knarr.network.values import Warn, ignore_warning
from knarr.network.watches import RecordEvent, Watch

log = logging.getLogger("knarr.network")

ZONE_LABEL = "topology.kubernetes.io/zone"
BUSY_GATHER_SECONDS = 0.25
"""How long changes are batched under steady load. Most of a round's cost does not depend on the number of changes."""
SCAN_SECONDS = 1.0
"""The age after which a round rescans the host's ports. A change of an exposed Service also causes a scan."""


class Proxy:
    """One node's service proxy. The event `synced` is set once DNS has all Services."""

    def __init__(
        self,
        client: Client,
        record: RecordEvent,
        node: str,
        nft: Nft,
        cluster_cidr: str,  # the ranges of all pods
        names: DnsRecords | None = None,  # the cluster's DNS, if it runs here
        answered_here: frozenset[str] = frozenset(),  # cluster IPs that this node serves itself, without rules
        own_node: Callable[[], Mapping[str, Any]] = dict,  # returns this node's Node object
        scanner: HostScanner | None = None,
        enabled: bool = True,  # if False, only update DNS; another proxy handles rules and health ports
        on_synced: Callable[[], None] = lambda: None,  # called after each round
    ) -> None:
        self._enabled = enabled
        self._on_synced = on_synced
        self._record = record
        self._scanner = scanner or HostScanner()
        self._scan_at = 0.0
        self._own_node = own_node
        self.tables = {family: ServiceTable(nft, cluster_cidr, family) for family in FAMILIES}
        self._cluster_cidr = cluster_cidr
        self._applied_cidr = ""
        self._loaded: set[Family] = set()
        self.names = names
        self.state = state = ServiceState(node, answered_here, self._scanner.reserved, node_entries_max(memory_limit()))
        state.has_rules = enabled
        self._timer = SyncTimer()
        self.synced = asyncio.Event()
        self.changed = Latch()
        self.applied = Latch()  # set after each round that the kernel has accepted
        self.pacer = Pacer()
        self._resume_timer = ResumeTimer(self.pacer, self.changed.set)
        watch = partial(Watch, client, record=record, changed=self.changed, differences=True)
        self.services = watch(
            SERVICES, put=state.put_service, remove=state.remove_service, pacer=Pacer(), limit=CopyLimit(service_fields)
        )
        self.slices = watch(
            ENDPOINT_SLICES,
            put=self._put_slice,
            remove=self._remove_slice,
            pacer=Pacer(),
            limit=CopyLimit(slice_fields),
        )
        self._informers = [self.services.informer, self.slices.informer]

    def share_services(self, handler: Callable[[Key, Object | None], None]) -> Informer:
        """Pass each changed Service to `handler` too. Returns the informer, which the caller must then run."""
        self.services.handlers.append(handler)
        self._informers.remove(self.services.informer)
        return self.services.informer

    def set_cluster_cidr(self, cluster_cidr: str) -> None:
        """Set the ranges of all pods. Adding an IPv6 range loads the IPv6 table, and does not touch the IPv4 table."""
        self._cluster_cidr = cluster_cidr
        self.changed.set()

    def has_rules(self, family: Family) -> bool:
        """Whether this process has loaded the family's table, or leaves Services to another proxy."""
        return family in self._loaded or not self._enabled

    def set_node(self, name: str, node: Object | None) -> None:
        """Update the addresses of any Node of the cluster. None means that it was deleted."""
        listed = ((node or {}).get("status") or {}).get("addresses") or ()
        addresses = [each.get("address", "") for each in listed if each.get("type") in ("InternalIP", "ExternalIP")]
        self.state.set_node(name, parse_addresses(addresses, ignore_warning))
        if self.state.dirty:
            self.changed.set()

    def rescan(self) -> None:
        """Scan the host's ports in the next round, because the hostPorts have changed."""
        self._scan_at = 0.0
        self.changed.set()

    def _put_slice(self, item: dict[str, Any], warn: Warn) -> None:
        self.state.put_slice(item, warn)
        self._timer.put(item)

    def _remove_slice(self, key: Key) -> None:
        self.state.remove_slice(key)
        self._timer.remove(key)

    async def run(self) -> None:
        """Watch the API until cancelled."""
        async with asyncio.TaskGroup() as tasks, HealthPorts(PROXY_PORT, status_port=STATUS_PORT) as health:
            tasks.create_task(self._scanner.resolve_names())
            for informer in self._informers:
                tasks.create_task(informer.run())
            await self.services.wait_listed()
            await self.slices.wait_listed()
            await reconcile(lambda: self._timed_step(health), HINT, self.changed, BUSY_GATHER_SECONDS)

    async def _timed_step(self, health: HealthPorts) -> None:
        with self._timer.sync(self.state.families):
            await self.step(health)

    async def step(self, health: HealthPorts) -> None:
        """Apply the changed Services to DNS, nftables and the health ports. Raises NftError, OSError."""
        node = self._own_node()
        state = self.state
        labels = node.get("metadata", {}).get("labels") or {}
        state.set_zone(labels.get(ZONE_LABEL, ""))
        state.set_excluded(EXCLUDED_LABEL in labels)
        self._apply_ranges()
        health.begin_update(is_node_eligible(node))
        is_first = not self.synced.is_set()
        if not self._enabled:
            state.unscanned.clear()
        elif state.unscanned or time.monotonic() >= self._scan_at:
            self._scan_at = time.monotonic() + SCAN_SECONDS
            host = await self._scanner.scan(is_first or bool(state.exposed), state.families)
            self._scanner.report(state.set_host(host), self._record)
            state.unscanned.clear()
        # The first round is not paced: it replaces the previous process's table, so it must have all Services.
        await run_cooperatively(
            state.sync_in_steps(self.names) if is_first else state.sync_round(self.names, self.pacer)
        )
        self.synced.set()
        self._on_synced()
        if not self._enabled:
            self._resume_timer.set(state.dirty)
            await self._remove_tables(FAMILIES)
            return
        self.services.report_conflicts(dict(state.problems))
        touched = 0
        for family in state.families:  # IPv4 is first, so its changes arrive even if IPv6 fails.
            table, desired = self.tables[family], state.desired[family]
            if desired.has_changes() or not table.is_known_current():
                touched += await table.follow(desired)
            self._loaded.add(family)
        await self._remove_tables([family for family in FAMILIES if family not in state.families])
        self.applied.set()
        await health.apply({port: (key, endpoints) for key, (port, endpoints) in state.checked.items()})
        self._resume_timer.set(state.dirty)
        if touched:
            log.debug("services applied: %d elements changed", touched)

    def _apply_ranges(self) -> None:
        """Apply the pod ranges. This happens only between rounds, so that a round sees one set of families."""
        if self._cluster_cidr != self._applied_cidr:
            self._applied_cidr = self._cluster_cidr
            # Scan the host now, because a new family's table must protect the host's addresses from the start.
            self._scan_at = 0.0
            self.state.set_pod_ranges(self._cluster_cidr)
            for table in self.tables.values():
                table.cluster_cidr = self._cluster_cidr

    async def _remove_tables(self, families: Iterable[Family]) -> None:
        for family in families:
            self._loaded.discard(family)
            self.state.desired[family].forget_changes()
            if not self.tables[family].is_known_absent():
                await asyncio.to_thread(self.tables[family].ensure_removed)

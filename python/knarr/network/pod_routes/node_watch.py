"""Watches the Nodes, and passes those that have changed to the router of `routing.py`."""

import asyncio
from collections.abc import Callable
from typing import Any

from knarr.client import Client
from knarr.client.resources import NODES
from knarr.kits.tasks import Latch
from knarr.network.nft import Nft
from knarr.network.pod_routes.reachability import ProbeTargets
from knarr.network.pod_routes.routes import TUNNEL, VXLAN_PORT, Peer, parse_peer
from knarr.network.pod_routes.routing import Router
from knarr.network.pod_routes.rtnetlink import link_index
from knarr.network.pod_routes.tunnel_guard import TunnelGuardTable
from knarr.network.reconcile import reconcile
from knarr.network.services import Key
from knarr.network.values import Warn
from knarr.network.watches import RecordEvent, Watch

HINT = f"check the link with the node's address; tunnels need the module vxlan and UDP port {VXLAN_PORT}"


class PodRoutes:
    """Maintains the routes to other nodes' pods. `on_node` gets each changed Node, or None for a deleted one."""

    def __init__(
        self,
        client: Client,
        record: RecordEvent,
        node: str,
        cluster_cidr: str,
        always_tunnel: bool,
        on_node: Callable[[str, dict[str, Any] | None], None] = lambda _name, _node: None,
        is_replaced: Callable[[], bool] = bool,  # returns whether another pod network is in use
        *,
        tables: Nft,
        bridge: str,
    ) -> None:
        self._on_node = on_node
        self._is_replaced = is_replaced
        self._router = Router(node, always_tunnel)
        self._guard = TunnelGuardTable(tables, bridge)
        self._cluster_cidr = cluster_cidr
        self._pending: dict[str, Peer | None] = {}
        self._changed = Latch()
        self.nodes = Watch(client, NODES, record, self._changed, self._put_node, self._remove_node, differences=True)

    @property
    def is_on_vpn(self) -> bool | None:
        """Whether the node's address is on a VPN. None until the first routes are in place."""
        return self._router.is_on_vpn

    def set_cluster_cidr(self, cluster_cidr: str) -> None:
        self._cluster_cidr = cluster_cidr
        self._changed.set()

    async def run(self) -> None:
        """Keep the routes up to date until cancelled. The caller runs the informer of `nodes`."""
        await self.nodes.informer.synced.wait()
        await reconcile(self.step, HINT, self._changed)

    async def step(self) -> None:
        """Update the kernel's routes for the Nodes that have changed. Raises OSError, NftError."""
        changed, self._pending = self._pending, {}
        try:
            skipped = await asyncio.to_thread(self._apply, changed, self._cluster_cidr, self._is_replaced())
        except BaseException:
            self._pending = changed | self._pending
            raise
        reasons = {("", name): f"there is no route to this node's pods: {why}" for name, why in skipped.items()}
        self.nodes.report_conflicts(reasons)

    def _apply(self, changed: dict[str, Peer | None], cluster_cidr: str, keep_foreign: bool) -> dict[str, str]:
        try:
            return self._router.apply(changed, cluster_cidr, keep_foreign)
        finally:  # Update the tunnel's guard even if one route was rejected. A stale guard would block other nodes.
            self._guard_tunnel()

    def _guard_tunnel(self) -> None:
        own, addresses = self._router.node_addresses()
        if not link_index(TUNNEL):
            self._guard.ensure_removed()
        elif own is not None:
            self._guard.configure(own, addresses)

    async def probe_targets(self) -> ProbeTargets:
        return await asyncio.to_thread(self._router.probe_targets)

    def _put_node(self, node: dict[str, Any], warn: Warn) -> None:
        self._on_node(node["metadata"]["name"], node)
        self._pending[node["metadata"]["name"]] = parse_peer(node, warn)

    def _remove_node(self, key: Key) -> None:
        self._on_node(key[1], None)
        self._pending[key[1]] = None

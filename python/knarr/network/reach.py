"""Watches the Nodes, and updates the kernel's routes to their pods as computed by `routes.py`.

The kernel's state is read again each time, because others change routes too. For example, a link that goes down
removes its routes.
"""

from __future__ import annotations

import asyncio
from ipaddress import IPv4Network
from typing import Any

from knarr.client import Client, Resource
from knarr.kits.tasks import Latch
from knarr.network import routing
from knarr.network.reconcile import reconcile
from knarr.network.routes import VXLAN_PORT, Peer, peer_of, why_unroutable
from knarr.network.services import Key
from knarr.network.values import Warn
from knarr.network.watches import Record, Watch

NODES = Resource("", "v1", "nodes", "Node", namespaced=False)
HINT = f"check the link with the node's address; tunnels need the module vxlan and UDP port {VXLAN_PORT}"


class PodRoutes:
    """The routes from one node to all others' pods. cluster_cidr: the range of all pods."""

    def __init__(self, client: Client, record: Record, node: str, cluster_cidr: str, always_tunnel: bool) -> None:
        self._node, self._always_tunnel = node, always_tunnel
        self._cluster = IPv4Network(cluster_cidr, strict=False)
        self._peers: dict[str, Peer] = {}
        self._changed = Latch()
        self._clean = False
        self.nodes = Watch(client, NODES, record, self._changed, self._put, self._remove, known_of)

    async def run(self) -> None:
        """Watch the API until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.nodes.informer.run())
            await self.nodes.informer.synced.wait()
            await reconcile(self.step, HINT, self._changed)

    async def step(self) -> None:
        """Bring the kernel up to date. Raises OSError."""
        self.nodes.report_conflicts(await asyncio.to_thread(self._apply, dict(self._peers)))

    def _put(self, node: dict[str, Any], warn: Warn) -> bool:
        name, peer = node["metadata"]["name"], peer_of(node, warn)
        before = self._peers.pop(name, None)
        if peer is not None:
            self._peers[name] = peer
        return peer != before

    def _remove(self, key: Key) -> None:
        self._peers.pop(key[1], None)

    def _apply(self, peers: dict[str, Peer]) -> dict[Key, str]:
        """Returns a message for each node that gets no route."""
        own = peers.pop(self._node, None)
        if own is None or (not peers and self._clean):
            return {}
        here = routing.here(own, self._always_tunnel)
        skipped = {name: why for name, peer in peers.items() if (why := why_unroutable(here, peer, self._cluster))}
        self._clean = False
        routing.apply(here, [peer for name, peer in peers.items() if name not in skipped])
        self._clean = not peers
        return {("", name): f"there is no route to this node's pods: {why}" for name, why in skipped.items()}


def known_of(node: dict[str, Any]) -> dict[str, Any]:
    """The fields of a Node to keep: a cluster may have thousands."""
    meta, spec, status = node["metadata"], node.get("spec") or {}, node.get("status") or {}
    return {
        "metadata": {key: meta[key] for key in ("name", "uid", "resourceVersion")},
        "spec": {key: spec[key] for key in ("podCIDR", "podCIDRs") if key in spec},
        "status": {"addresses": status.get("addresses") or []},
    }

"""Watches the Nodes, and updates the kernel's routes to their pods as computed by `routes.py`.

The kernel's state is read again each time, because others change routes too. For example, a link that goes down
removes its routes.
"""

from __future__ import annotations

import asyncio
import logging
from typing import Any

from knarr.client import Client, Informer, Resource
from knarr.client.informer import ObjectSink
from knarr.network import docker, kernel, routing
from knarr.network.routes import Peer, peer_of

log = logging.getLogger("knarr.network")

NODES = Resource("", "v1", "nodes", "Node", namespaced=False)
GATHER_SECONDS = 0.05
LOOK_SECONDS = 10.0
"""Interval of checks for changes by others."""


class PodRoutes:
    """The routes from one node to all others' pods. cluster_cidr: the range of all pods."""

    def __init__(self, client: Client, node: str, cluster_cidr: str) -> None:
        self._client, self._node, self._cluster_cidr = client, node, cluster_cidr
        self._peers: dict[str, Peer] = {}
        self._changed = asyncio.Event()
        self._clean = False

    async def run(self) -> None:
        """Watch the API until cancelled."""
        informer = Informer(self._client, NODES, ObjectSink(self._handle, keep=known_of))
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(informer.run())
            await informer.synced.wait()
            while True:
                self._changed.clear()
                try:
                    await asyncio.to_thread(self._apply, dict(self._peers))
                except OSError as error:
                    log.error("could not configure the routes to other nodes' pods: error=%s", error)
                try:
                    async with asyncio.timeout(LOOK_SECONDS):
                        await self._changed.wait()
                        await asyncio.sleep(GATHER_SECONDS)
                except TimeoutError:
                    continue

    def _handle(self, event: str, node: dict[str, Any], _before: dict[str, Any] | None) -> None:
        name = node["metadata"]["name"]
        peer = None if event == "DELETED" else peer_of(node)
        if self._peers.get(name) == peer:
            return
        if peer is None:
            del self._peers[name]
        else:
            self._peers[name] = peer
        self._changed.set()

    def _apply(self, peers: dict[str, Peer]) -> None:
        kernel.configure()
        docker.let_through(self._cluster_cidr)
        own = peers.pop(self._node, None)
        if own is None or (not peers and self._clean):
            return
        routing.apply(own, list(peers.values()))
        self._clean = not peers


def known_of(node: dict[str, Any]) -> dict[str, Any]:
    """The fields of a Node to keep: a cluster may have thousands."""
    meta, spec, status = node["metadata"], node.get("spec") or {}, node.get("status") or {}
    return {
        "metadata": {key: meta[key] for key in ("name", "uid", "resourceVersion")},
        "spec": {key: spec[key] for key in ("podCIDR", "podCIDRs") if key in spec},
        "status": {"addresses": status.get("addresses") or []},
    }

"""Configures the pod network for the address ranges that the cluster assigns to this node."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from knarr.kits.tasks import Latch, report_healthy
from knarr.network.linux import links
from knarr.network.nft import NftError
from knarr.network.pod_routes import masquerade

from ..config import AgentConfig
from ..events import NodeRecorder
from ..host import cni
from .status import NodeStatus

if TYPE_CHECKING:
    from .networking import Networking


class PodCidrs:
    def __init__(self, config: AgentConfig) -> None:
        self._config = config
        self._node_changed = Latch()
        self.configured: tuple[str, ...] = ()

    def on_update(self, _node: object) -> None:
        self._node_changed.set()

    async def register(self, node: NodeStatus, recorder: NodeRecorder) -> None:
        """Register the node, and configure the ranges that it gets."""
        await node.register()
        if self._config.own_network:
            with suppress(NftError, OSError):  # `run` retries and reports it.
                self._configure(node, None)
        if node.lacks_pod_cidr():
            name = self._config.node_name
            recorder.node("Normal", "CIDRNotAvailable", f"Node {name} status is now: CIDRNotAvailable")

    async def run(self, node: NodeStatus, network: Networking | None) -> None:
        while True:
            self._configure(node, network)
            report_healthy()
            await self._node_changed.wait()

    def _configure(self, node: NodeStatus, network: Networking | None) -> None:
        config, cidrs = self._config, node.pod_ranges()
        if not cidrs or cidrs == self.configured:
            return
        if network is not None:
            masquerade.load(config.bridge, cidrs, network.cluster_cidr)
        elif config.proxy_kubeconfig is None or not masquerade.exists(config.bridge):
            # Keep an existing table, which may have CIDRs that were added later. The network task will replace it.
            masquerade.load(config.bridge, cidrs, config.cluster_cidr)
        mtu = links.mtu_of_address(config.node_ip)
        cni.write(config.cni_dir / "net.d", cidrs, config.bridge, config.cni_dir / "ipam", mtu)
        self.configured = cidrs
        node.request_update()

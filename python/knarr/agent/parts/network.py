"""The parts that use the service proxy's credentials: the node's network, and image transfers between nodes."""

from contextlib import AsyncExitStack
from dataclasses import dataclass
from typing import TYPE_CHECKING

from knarr.client.informer import Informer, VersionSink
from knarr.client.resources import SERVICES

from ..pods.env import LinkedServices
from .base import BaseParts
lazy from ..images.sync import create_loaded_images
lazy from ..node import networking

if TYPE_CHECKING:
    from ..images.sync import LoadedImages
    from ..node.networking import Networking


@dataclass(frozen=True, kw_only=True)
class NetworkParts:
    services: LinkedServices
    service_watch: Informer
    network: Networking | None = None
    loaded_images: LoadedImages | None = None

    async def sync_images(self) -> None:
        if self.loaded_images is not None:
            await self.loaded_images.run()


def build_network(base: BaseParts, stack: AsyncExitStack) -> NetworkParts:
    config = base.config
    node = base.node
    services = LinkedServices()
    if not config.real or config.proxy_kubeconfig is None:
        links = VersionSink(services.on_change)
        watch = Informer(base.connections.own, SERVICES, links, differences=True, paced=True)
        return NetworkParts(services=services, service_watch=watch)

    proxy = base.connections.proxy()
    network = networking.Networking(
        config,
        proxy,
        base.recorder,
        pod_cidrs=lambda: base.pod_cidrs.configured,
        workers=base.table.workers,
        own_node=lambda: node.node,
        report=node.conflicts.report,
        report_fault=node.faults.report,
    )
    images = create_loaded_images(config, base.connections.requests, proxy, node.report_loaded_images)
    stack.push_async_callback(images.close)
    watch = network.share_services(services.on_change)
    return NetworkParts(services=services, service_watch=watch, network=network, loaded_images=images)

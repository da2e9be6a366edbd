"""The node's API, and the interface for other tasks in the agent's process."""

from collections.abc import Iterator
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import cache, partial

from knarr.client.resources import NODES
from knarr.conventions.container_troubles import Trouble
from knarr.kits.prometheus import render_text
from knarr.settings.volume_settings import parse_bin_retention
from knarr.volumes.node.inventory import VolumeInventory
lazy from knarr.volumes.node.jobs.jobs import VolumeJobs
lazy from knarr.volumes.node.jobs.node import Node

from ..companion import Companion
from ..config import AgentConfig
from ..credentials import Credentials
from ..images.early_pulls import EarlyPulls
from ..images.lazy_store import open_store
from ..log_store.search import LogSearches
from ..server import node_metrics
from ..server.access import Access
from ..server.dispatch import NodeApi
from ..server.handlers import Handlers, Jobs
from ..server.pod_facts import PodFacts
from ..server.pod_troubles import PodTroubles, Subject, find_troubles
from .base import BaseParts
from .housekeeping import HousekeepingParts
from .network import NetworkParts
from .pods import PodParts
from .runtime import RuntimeParts
from .volumes import VolumeParts
lazy from ..images.sync import unnamed_image_ids
lazy from ..server.pod_network import PodNetworkChecks


@dataclass(frozen=True, kw_only=True)
class ServerParts:
    handlers: Handlers
    api: NodeApi
    companion: Companion


def _removed_images(config: AgentConfig) -> list[str]:
    return unnamed_image_ids(config)


def _pod_troubles(config: AgentConfig, runtime: RuntimeParts, parts: NetworkParts) -> PodTroubles | None:
    cgroups, network = runtime.cgroups, parts.network
    if cgroups is None:
        return None
    if network is None:
        return PodTroubles(partial(find_troubles, cgroups, config.data_dir))

    checks = PodNetworkChecks(config, runtime.facts, network)

    def find(subject: Subject) -> Iterator[Trouble]:
        return find_troubles(cgroups, config.data_dir, subject, checks.prepare(subject.pod))

    return PodTroubles(find)


def build_server(
    base: BaseParts,
    runtime: RuntimeParts,
    volumes: VolumeParts,
    network: NetworkParts,
    pods: PodParts,
    housekeeping: HousekeepingParts,
    stack: AsyncExitStack,
) -> ServerParts:
    config = base.config
    client = base.connections.requests
    searches = LogSearches(runtime.logs, config.node_name)
    stack.callback(searches.close)
    measure = housekeeping.bin_reclaimer.measure
    troubles = _pod_troubles(config, runtime, network)
    early_pulls = EarlyPulls(config.node_name, pods.shared.images, partial(open_store, config))
    stack.callback(early_pulls.close)
    bin_seconds = parse_bin_retention(config.settings.volume_bin_retention)
    handlers = Handlers(
        runtime.runtime,
        runtime.facts,
        base.table.all_workers,
        machine=lambda: base.node.machine,
        own_metrics=partial(_render_metrics, base, runtime, volumes),
        volumes=volumes.local_volumes,
        configz=node_metrics.configz(config, runtime.info.cgroup_driver),
        sandbox_image="" if config.cri_endpoint else config.sandbox_image,
        cgroups=runtime.cgroups,
        read_node=partial(client.get, NODES, config.node_name),
        load_pod=pods.manager.load_parked,
        search_logs=searches.search,
        pod_facts=PodFacts(pods.shared, base.table.all_workers, partial(_removed_images, config), troubles).read,
        export_image=None if network.loaded_images is None else network.loaded_images.export,
        export_pinned_image=None if pods.pinned_images is None else pods.pinned_images.export,
        has_bin=bin_seconds > 0,
        list_volumes=VolumeInventory(volumes.local_volumes, volumes.sizes, bin_seconds, measure).read,
        volume_jobs=cache(partial(_volume_jobs, base, runtime, volumes, housekeeping)),
        pull_images=early_pulls.report,
    )
    api = NodeApi(config, handlers, Access(client, config.node_name))
    stack.push_async_callback(api.close)
    companion = Companion(
        client=client,
        config=config,
        node=lambda: base.node.node,
        handlers=handlers,
        tell_loaded=base.node.report_loaded_images,
        credentials=Credentials(api, pods.shared.tokens, base.table.workers),
        sync_images=network.sync_images,
        proxy_client=base.connections.proxy,
    )
    return ServerParts(handlers=handlers, api=api, companion=companion)


def _render_metrics(base: BaseParts, runtime: RuntimeParts, volumes: VolumeParts) -> str:
    of_node = node_metrics.render(base.config, base.table, base.recorder.dropped, runtime.logs.metrics())
    return of_node + render_text([volumes.certificates.metrics(), *volumes.volume_meter.metrics()])


def _volume_jobs(base: BaseParts, runtime: RuntimeParts, volumes: VolumeParts, housekeeping: HousekeepingParts) -> Jobs:
    node = Node(
        config=base.config,
        volumes=volumes.local_volumes,
        runtime=runtime.runtime,
        cgroups=runtime.cgroups,
        facts=runtime.facts,
        workers=base.table.all_workers,
        measure=housekeeping.bin_reclaimer.measure,
    )
    return VolumeJobs(node)

"""What all other parts need: the host's directories, the connections, the Node, and the table of pods."""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial

from knarr.client import Connection
from knarr.kits.tasks import TaskFailure, TaskSet

from ..config import AgentConfig
from ..connections import Connections
from ..devices.plugins import DevicePlugins
from ..events import NodeRecorder
from ..host import cni, cni_plugins, kubelet_directories
from ..images.registries import Registries
from ..node.disk_shares import DiskShares
from ..node.machine import check_reserved
from ..node.pod_cidrs import PodCidrs
from ..node.pressure import Pressures
from ..node.status import NodeStatus
from ..node.used_ports import UsedPorts
from ..pods.table import PodTable
from ..runtime import Runtime
from ..runtime.gate import CallGate


@dataclass
class StatusSources:
    """The inputs to the Node's status from parts that are built after the Node.

    Each entry is empty until its part is built.
    """

    device_amounts: Callable[[], Mapping[str, tuple[int, int]]] = dict
    unused_images: Callable[[], str] = str


@dataclass(frozen=True, kw_only=True)
class BaseParts:
    config: AgentConfig
    connections: Connections
    tasks: TaskSet
    node: NodeStatus
    status_sources: StatusSources
    registration: asyncio.Task[None]
    recorder: NodeRecorder
    table: PodTable
    registries: Registries
    pod_cidrs: PodCidrs
    pressures: Pressures
    disk_shares: DiskShares
    device_plugins: DevicePlugins
    gate: CallGate | None
    started_runtime: asyncio.Future[Runtime]


async def build_base(config: AgentConfig, connection: Connection, stack: AsyncExitStack) -> BaseParts:
    """Build the base parts.

    The node's registration starts too, so that the pod network is ready when the runtime looks for it.
    """
    registries = Registries.of(config)
    missing_paths = await asyncio.to_thread(_prepare_host, config, registries)
    connections = Connections(connection, config.proxy_kubeconfig, config._forwarder)
    stack.push_async_callback(connections.close)
    tasks = TaskSet("agent")
    stack.push_async_callback(tasks.close)

    table = PodTable()
    pod_cidrs = PodCidrs(config, partial(_has_pods_in_pod_network, table))
    pressures = Pressures()
    disk_shares = DiskShares(has_reserve=config.eviction_hard is None)
    used_ports = UsedPorts((config.port, *config.cluster_ports))
    gate = CallGate() if config.real else None
    started_runtime: asyncio.Future[Runtime] = asyncio.Future()
    sources = StatusSources()
    node = NodeStatus(
        connections.requests,
        config,
        lambda: pod_cidrs.configured,
        runtime=started_runtime,
        runtime_responses=lambda: gate.responses if gate else 0,
        device_amounts=lambda: sources.device_amounts(),
        cni_problem=pod_cidrs.why_not_ready,
        pressures=lambda: pressures.now,
        beyond_disk_share=lambda: disk_shares.namespaces,
        largest_claims=disk_shares.describe_claims,
        unused_images=lambda: sources.unused_images(),
        used_ports=lambda: used_ports.annotation(table.host_ports()) if config.real else "",
    )
    check_reserved(node.machine, config)
    if missing_paths:
        node.health.set("host-paths", TaskFailure(missing_paths, critical=False))

    device_plugins = DevicePlugins(lambda: node.node)
    stack.push_async_callback(device_plugins.close)
    device_plugins.listeners.append(node.request_update)
    sources.device_amounts = device_plugins.amounts

    recorder = NodeRecorder(connections.requests, config.node_name, lambda: node.node)
    return BaseParts(
        config=config,
        connections=connections,
        tasks=tasks,
        node=node,
        status_sources=sources,
        registration=tasks.supervise("registration", partial(pod_cidrs.register, node, recorder), health=node.health),
        recorder=recorder,
        table=table,
        registries=registries,
        pod_cidrs=pod_cidrs,
        pressures=pressures,
        disk_shares=disk_shares,
        device_plugins=device_plugins,
        gate=gate,
        started_runtime=started_runtime,
    )


def _has_pods_in_pod_network(table: PodTable) -> bool:
    return any(worker.sandboxes and not worker.pod["spec"].get("hostNetwork") for worker in table.workers.values())


def _prepare_host(config: AgentConfig, registries: Registries) -> str:
    """Prepare the host's directories, CNI plugins and registries.

    Returns why some of kubelet's directories are not provided, or "".
    """
    for folder in (config.pods_dir, config.logs_dir):
        folder.mkdir(parents=True, exist_ok=True)
    config.pods_dir.chmod(0o750)
    config.pods_dir.parent.chmod(0o700)  # Hide the world-readable logs and volumes from other users.
    if config.own_network:
        cni.end_forced_teardown(config)
        cni_plugins.install(config)
    missing_paths = kubelet_directories.make(config) if config.host_paths else ""
    if config.real:
        registries.load()
    if config.own_network:
        cni.recover_after_boot(config.cni_dir / "ipam", config.bridge)
    return missing_paths

"""Starts the tasks of the agent in order. `parts/` builds the objects that they run."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack
from functools import partial
from typing import Any

from knarr.client import Connection
from knarr.kits.system.load import stretch
from knarr.kits.tasks import TaskFailure

from .companion import Companion as Companion
from .companion import CompanionTask as CompanionTask
from .config import AgentConfig, instance_id
from .devices.sockets import KubeletSocket, SocketName
from .host import kubelet_directories
from .node import shutdown
from .node.status import STATUS_TASK, NodeStatus
from .parts import Parts, build_parts
from .pods.manager import PodManager
from .pods.worker import PodWorker

log = logging.getLogger(__name__)

SLOW_SECONDS = 15.0
"""A startup step that takes longer than this is logged."""


class Agent:
    """The agent of one node. Containers keep running after it exits.

    Usage: `async with Agent(config, connection) as agent: await agent.serve()`.
    """

    parts: Parts

    def __init__(self, config: AgentConfig, connection: Connection) -> None:
        self.config = config
        self._connection = connection
        self.synced = asyncio.Event()

    async def __aenter__(self) -> Agent:
        async with AsyncExitStack() as stack:
            self.parts = await build_parts(self.config, self._connection, stack)
            self._stack = stack.pop_all()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._stack.aclose()

    @property
    def node(self) -> NodeStatus:
        return self.parts.base.node

    @property
    def pods(self) -> PodManager:
        return self.parts.pods.manager

    @property
    def workers(self) -> Mapping[str, PodWorker]:
        return self.parts.base.table.workers

    def __getattr__(self, name: str) -> Any:
        """Finds a part by its name: `agent.keeper` is short for `agent.parts.housekeeping.keeper`."""
        parts: Parts = object.__getattribute__(self, "parts")
        for group in (*parts, parts.pods.shared):
            if hasattr(group, name):
                return getattr(group, name)
        raise AttributeError(name)

    async def serve(self, companions: Sequence[CompanionTask] = ()) -> None:
        """Start all tasks. Returns when the node is registered and its pods are known."""
        self.parts.server.api.start(self.node.health)
        await self.pods.read_runtime()
        self._start_runtime_tasks()
        await self._join_cluster()
        self._start_volume_tasks()
        await self._take_over_pods()
        self._start_housekeeping()
        self._supervise("node-watch", self._watch_node)
        for number, companion in enumerate(companions):
            name = getattr(companion, "__name__", f"companion-{number}").replace("_", "-")
            self._supervise(name, partial(companion, self.parts.server.companion))

    def _start_runtime_tasks(self) -> None:
        runtime = self.parts.runtime
        if runtime.containerd is not None:
            self._supervise("containerd", runtime.containerd.supervise)  # Not critical: the CRI status decides Ready.
        if runtime.logs.is_enabled:
            self._supervise("log-store", runtime.logs.run)
            self._supervise("log-shipping", runtime.logs.ship)

    async def _join_cluster(self) -> None:
        """Register the node, report its first status, and list the Services."""
        base = self.parts.base
        network = self.parts.network
        self._supervise("service-watch", network.service_watch.run, critical=True)
        await self._wait_for("the API server to register the node", base.registration)
        # The Lease comes first: on a slow host, the first status can take longer than the node's grace period.
        self._supervise("node-lease", partial(self.node.heartbeat.run, base.connections.lease))
        if (monitor := self.parts.runtime.runtime_monitor) is not None:
            self._supervise("runtime-monitor", monitor.run)
            await monitor.checked.wait(SLOW_SECONDS)  # A broken node must not begin as Ready.
        await self._wait_for("the API server to accept the node's status", self.node.report_first_status())
        self._supervise(STATUS_TASK, self.node.run_status, critical=True)
        self._supervise("events", base.recorder.run)
        # If "runtime-events" fails, the task "container-list" takes over.
        self._supervise("runtime-events", self.parts.pods.shared.pleg.run_events)
        base.recorder.node("Normal", "Starting", "Starting kubelet.")
        await self._wait_for("the API server to list the Services", network.service_watch.synced.wait())
        if self.config.own_network:
            self._supervise("pod-cidr", partial(base.pod_cidrs.run, self.node, network.network), critical=True)

    def _start_volume_tasks(self) -> None:
        if not self.config.real:
            return
        volumes = self.parts.volumes
        volumes.csi.on_update(self.node.node)
        self._supervise("csi-drivers", volumes.csi.run_registration)
        volumes.volume_report.on_update(self.node.node)
        self._supervise("local-volumes", volumes.volume_report.run)
        self._supervise("volume-directories", volumes.volume_watch.run)
        self._supervise("volume-bin", volumes.bin_keeper.run)
        self._supervise("volumes-in-use", volumes.csi.run_reports)

    async def _take_over_pods(self) -> None:
        """List and watch the node's pods, and remove the leftovers of pods that are not in the list."""
        pods = self.parts.pods
        self._serve_socket("device-plugins")
        self._supervise("pod-watch", pods.pod_watch.run, critical=True)
        await self._wait_for("the API server to list the node's pods", pods.pod_watch.synced.wait())
        if (network := self.parts.network.network) is not None:
            self._supervise("network", network.run, critical=True)
        await self.pods.remove_orphans()
        self.synced.set()
        self._serve_socket("pod-resources")
        self._supervise("container-list", pods.shared.pleg.run_lists, critical=True)
        self._supervise("finished-pods", self.pods.retire_finished)
        if pods.qos is not None and pods.shared.pid_shares is not None:
            self._supervise("cgroups", pods.qos.run)
            self._supervise("pid-shares", pods.shared.pid_shares.run)

    def _start_housekeeping(self) -> None:
        housekeeping = self.parts.housekeeping
        if self.config.real:  # Hollow containers write no logs and use no resources.
            self._supervise("log-rotation", housekeeping.log_files.run_rotation)
            self._supervise("eviction", housekeeping.keeper.run)
            self._supervise("disk-shares", housekeeping.disk_monitor.run)
            self._supervise("directory-probe", housekeeping.directory_watch.run)
            self._supervise("sweeper", housekeeping.sweeper.run)
            self._supervise("bin-space", housekeeping.bin_reclaimer.run)
            self._supervise("volume-sizes", self.parts.volumes.volume_meter.run)
        shared = self.parts.pods.shared
        if (claims := shared.claims) is not None:
            self._supervise("resource-slices", partial(claims.wipe_stale_slices, shared.client, self.config.node_name))
        if self.config.host_paths and kubelet_directories.is_owner(self.config):
            self._supervise("log-links", housekeeping.log_files.run_links)
            self._supervise("host-path-check", partial(kubelet_directories.report_lost_paths, self.config))

    async def _watch_node(self) -> None:
        base = self.parts.base
        volumes = self.parts.volumes
        listeners = (volumes.csi.on_update, volumes.volume_report.on_update, base.pod_cidrs.on_update)
        await self.node.watch(base.connections.own, listeners)

    async def shut_down(self) -> None:
        """Stop all pods gracefully, because the host shuts down."""
        log.info("the host shuts down: stopping pods", extra={"pods": len(self.workers)})
        self.node.shutting_down = True
        if self.node.registered.is_set():
            reporting = self.parts.base.tasks.spawn(self.node.report_problem(), "shutdown")
            await asyncio.wait((reporting,), timeout=1.0)
        await shutdown.stop_pods(lambda: list(self.workers.values()))
        if self.pods.unclaimed_records:
            await shutdown.stop_containers(self.parts.runtime.runtime, instance_id(self.config))

    def _serve_socket(self, name: SocketName) -> None:
        shared = self.parts.pods.shared
        if (devices := shared.devices) is not None:
            root = kubelet_directories.root(self.config)
            self._supervise(name, KubeletSocket(name, root, self.config.pods_dir.parent, devices, shared.claims).run)

    def _supervise(self, name: str, run: Callable[[], Awaitable[object]], critical: bool = False) -> None:
        """Run a task and restart it on failure. The node is NotReady while a critical task fails."""
        self.parts.base.tasks.supervise(name, run, critical=critical, health=self.node.health)

    async def _wait_for(self, what: str, wait: Awaitable[object]) -> None:
        """Wait without a timeout, since the masters may be down. Log a long wait and report it in the Node."""
        waiting = asyncio.ensure_future(wait)
        health = self.node.health
        try:
            while not (await asyncio.wait((waiting,), timeout=stretch(SLOW_SECONDS)))[0]:
                log.warning("still waiting", extra={"for": what})
                health.set("startup", TaskFailure(f"waiting for {what}", critical=True))
            waiting.result()
        finally:
            waiting.cancel()
            health.set("startup", None)

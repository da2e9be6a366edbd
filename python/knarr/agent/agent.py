"""Starts the tasks of the agent: runtime, node, pods, events, logs. The decisions are made in other modules."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

from knarr.client import Connection, HttpClient, load_kubeconfig
from knarr.client.informer import Informer, ObjectSink
from knarr.client.protocol import Client
from knarr.client.resources import NODES, PODS, SERVICES
from knarr.kits.tasks import Latch, TaskFailure, TaskSet, describe_error, report_healthy
from knarr.kits.text.quantity import amount, whole
from knarr.network.linux import links
from knarr.network.nft import NftError
from knarr.network.pod_routes import masquerade

from .config import AgentConfig, instance_id
from .credentials import Credentials
from .daemons.containerd import Containerd
from .events import NodeRecorder
from .host import cni, kubelet_directories, netns
from .host.cgroups import Cgroups, parent_path
from .host.resolv_conf import read_resolv_conf
from .images.pull import Images
from .images.registries import Registries
from .local_volumes import LocalVolumes
from .log_store.collector import LogCollector
from .log_store.search import LogSearches
from .node import shutdown
from .node.housekeeping import Housekeeper
from .node.machine import check_reserved, unreserved
from .node.pressure import THRESHOLDS, refusal
from .node.qos_cgroups import QosGroups
from .node.status import STATUS_TASK, NodeStatus
from .node.teardown import end_sandboxes, pods_on_disk
from .node.used_ports import UsedPorts
from .node.volume_report import VolumeReport
from .pods.admission import admit
from .pods.container_start import log_path
from .pods.env import LINKED_FIELDS, linked_fields
from .pods.observed import Rejection
from .pods.pleg import Pleg
from .pods.podspec import NodeFacts
from .pods.referenced_objects import Objects, Tokens
from .pods.resize import Hindrance, hindrance
from .pods.shared import Shared
from .pods.status import Host
from .pods.worker import PodWorker
from .pools import USER_AGENT, FairClient, Pools
from .runtime import Container, ContainerState, Runtime, RuntimeCallError, Sandbox
from .runtime.measured import measured
from .server import node_metrics
from .server.access import Access
from .server.dispatch import NodeApi
from .server.handlers import Handlers
from .server.logs import is_due, rotate
from .volumes import in_disk_thread, teardown
from .volumes.csi.manager import CsiManager

if TYPE_CHECKING:
    from .node.networking import Networking

log = logging.getLogger(__name__)

ROTATE_SECONDS = 10.0
FACTS_SECONDS = 10.0
SLOW_SECONDS = 15.0
"""After this long, the agent says what its start is waiting for."""


@dataclass(frozen=True)
class Companion:
    """What else runs in the agent's process (the cluster's images, the masters' list) is given: the node's client,
    its configuration, its Node object as it is now; what its server answers by, and whom to tell which images were
    loaded."""

    client: Client
    config: AgentConfig
    node: Callable[[], Mapping[str, Any]]
    handlers: Handlers
    tell_loaded: Callable[[Mapping[str, str]], Awaitable[None]]
    credentials: Credentials


CompanionTask = Callable[[Companion], Awaitable[None]]


class Agent:
    """`async with Agent(config, connection) as agent: await agent.serve()`. Leaving it leaves containers running."""

    def __init__(self, config: AgentConfig, connection: Connection) -> None:
        self.config = config
        self._connection = connection
        self._tasks = TaskSet("agent")
        self._client = FairClient(connection, share=64)
        self._watch_client = HttpClient(connection, user_agent=USER_AGENT)
        self._clients = [self._client, self._watch_client]
        self._containerd: Containerd | None = None
        self._registries = Registries.of(config)
        self._volumes = LocalVolumes(config.data_dir, config.volumes_path)
        self._volume_report = VolumeReport(self._client, config.node_name, self._volumes)
        self.logs = LogCollector(config)
        self._searches = LogSearches(self.logs, config.node_name)
        self.workers: dict[str, PodWorker] = {}
        self._found: dict[str, tuple[list[Sandbox], list[Container]]] = {}
        self._ending: set[str] = set()
        self._unadmitted: dict[str, dict[str, Any]] = {}
        self._node_changed = Latch()
        self._qos: QosGroups | None = None
        self._services = ObjectSink(keep=linked_fields)
        self._network: Networking | None = None
        self._cidrs: tuple[str, ...] = ()
        self._facts: tuple[float, NodeFacts] | None = None
        self.synced = asyncio.Event()

    async def __aenter__(self) -> Agent:
        config = self.config
        for folder in (config.pods_dir, config.logs_dir):
            folder.mkdir(parents=True, exist_ok=True)
        config.pods_dir.chmod(0o750)
        # Logs and volumes below may be read by all: nobody else comes here.
        config.pods_dir.parent.chmod(0o700)
        if config.host_paths:
            await asyncio.to_thread(kubelet_directories.make, config)
        if config.real:
            await asyncio.to_thread(self._registries.load)
        self.recorder = NodeRecorder(self._client, config.node_name)
        self.node = NodeStatus(self._client, config, self._network_missing)
        check_reserved(self.node.machine, config)
        if config.own_network:
            await asyncio.to_thread(cni.recover_after_boot, config.cni_dir / "ipam", config.bridge)
        # The runtime takes its time to start; the pod network is there when it looks.
        self._registering = self._supervise("registration", self._register)
        self.runtime = self.node.runtime = measured(await self._start_runtime())
        await self.logs.open()
        info = await self.runtime.info()
        host = Host((config.node_ip,), info.name)
        pools = Pools(self.node.machine.memory, config.max_pods)
        self.objects = Objects(FairClient(self._connection, share=8), self._object_changed, pools)
        self.tokens = Tokens(self._client)
        real = config.real
        self._cgroups, self._cgroup_driver = Cgroups.detect() if real else None, info.cgroup_driver
        if self._cgroups is not None:
            await self._start_qos(self._cgroups)
        self._pleg = Pleg(self.runtime, instance_id(config), lambda: self.workers, self._orphan)
        self.csi = CsiManager(self._client, config.node_name, kubelet_directories.root(config), config.pods_dir)
        self._shared = Shared(
            runtime=self.runtime,
            client=self._client,
            recorder=self.recorder,
            images=Images(self.runtime, registries=self._registries),
            objects=self.objects,
            tokens=self.tokens,
            cgroups=self._cgroups,
            host=host,
            facts=self.facts,
            services=lambda: tuple(self._services.objects.values()),
            allocatable=self.node.allocatable,
            ended_unseen=self._pleg.ended_unseen,
            look=self._pleg.look,
            hindrance=self._hindrance,
            running_pods=lambda: [worker.pod for worker in self.workers.values() if worker.is_running()],
            local_volumes=self._volumes,
            logs=self.logs,
            mounts=real,
            csi=self.csi,
            pools=pools,
        )
        self.keeper = Housekeeper(
            self.runtime,
            lambda: list(self.workers.values()),
            self.facts,
            self.recorder,
            self._shared.cgroups,
            config.data_dir,
            THRESHOLDS if config.eviction_hard is None else config.eviction_hard,
            lambda: {config.sandbox_image, *self.node.loaded},
            self.node.look,
            whole(amount(config.system_reserved, "memory")),
        )
        self.node.pressures = lambda: self.keeper.pressures.now
        if real:
            used_ports = UsedPorts((config.port, *config.cluster_ports))
            self.node.listening = lambda: used_ports.annotation(
                p for w in self.workers.values() if not w.ended for p in w.demands.ports
            )
        self.handlers = Handlers(
            self.runtime,
            self.facts,
            lambda: list(self.workers.values()),
            lambda: self.node.machine,
            lambda: node_metrics.render(config, self.workers.values(), self.recorder.dropped, self.logs.metrics()),
            self._volumes,
        )
        self.handlers.configz = node_metrics.configz(config, info.cgroup_driver)
        if not config.cri_endpoint:
            self.handlers.sandbox_image = config.sandbox_image
        self.handlers.search_logs = self._searches.search
        self.handlers.volume_statistics = lambda: {uid: w.volume_statistics() for uid, w in self.workers.items()}
        self.handlers.cgroups = self._shared.cgroups
        self.handlers.read_node = lambda: self._client.get(NODES, config.node_name)
        self._api = NodeApi(config, self.handlers, Access(self._client, config.node_name))
        # What the first list lacks is removed from the node, so it must not come from a master that is behind.
        own, sink = f"spec.nodeName={config.node_name}", ObjectSink(self._pod_changed)
        self._pods = Informer(self._watch_client, PODS, sink, field_selector=own, consistent=True, paced=True)
        self._service_informer = Informer(
            self._watch_client, SERVICES, self._services, changed_fields=LINKED_FIELDS, paced=True
        )
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._api.close()
        await self._tasks.close()
        await self.csi.close()
        self._searches.close()
        await self.logs.close()
        await self.objects.close()
        await self.runtime.close()
        for client in self._clients:
            await client.close()
        if self._containerd is not None:
            await self._containerd.stop()

    async def serve(self, companions: Sequence[CompanionTask] = ()) -> None:
        """Register, find what runs, start everything. Returns when the node is registered and its pods are known."""
        self._api.start(self.node.health)
        self._found = await self._pleg.snapshot()
        supervise = self._supervise
        if self._containerd is not None:
            supervise("containerd", self._containerd.supervise, critical=False)  # the runtime's status decides Ready
        if self.logs.is_enabled:
            supervise("log-store", self.logs.run, critical=False)
            supervise("log-shipping", self.logs.ship, critical=False)
        supervise("service-watch", self._service_informer.run)
        await self._wait_for("the API server to register the node", self._registering)
        await self._wait_for("the API server to accept the node's status", self.node.begin())
        supervise("node-lease", partial(self.node.heartbeat.run, self._connection), critical=False)
        supervise(STATUS_TASK, self.node.run_status)
        supervise("events", self.recorder.run, critical=False)
        supervise("runtime-events", self._pleg.run_events, critical=False)  # the lists take over
        self.recorder.node("Normal", "Starting", "Starting kubelet.")
        await self._wait_for("the API server to list the Services", self._service_informer.synced.wait())
        network = self._network = self._create_network()
        if self.config.real:
            self.csi.seen(self.node.node)
            supervise("csi-drivers", self.csi.run_registration, critical=False)
            supervise("local-volumes", self._volume_report.run, critical=False)
            supervise("volumes-in-use", self.csi.run_reports, critical=False)
        supervise("pod-watch", self._pods.run)
        await self._wait_for("the API server to list the node's pods", self._pods.synced.wait())
        if network is not None:
            supervise("network", network.run)
        await self._remove_strangers()
        self.synced.set()
        supervise("container-list", self._pleg.run_lists)
        if self._qos is not None:
            supervise("cgroups", self._qos.run, critical=False)
        if self.config.real:  # hollow containers write nothing and use nothing
            supervise("log-rotation", self._rotate, critical=False)
            supervise("eviction", self.keeper.run, critical=False)
        if self.config.host_paths and kubelet_directories.owned(self.config):
            supervise("log-links", self._link_logs, critical=False)
        supervise("node-watch", self._follow_node, critical=False)
        for number, companion in enumerate(companions):
            name = getattr(companion, "__name__", f"companion-{number}").replace("_", "-")
            supervise(name, partial(self._companion, companion), critical=False)

    async def shut_down(self) -> None:
        """Stop all pods gracefully, because the host shuts down."""
        log.info("the host shuts down: stopping pods=%d", len(self.workers))
        self.node.shutting_down = True
        if self.node.registered.is_set():
            reporting = self._tasks.spawn(self.node.report_problem(), "shutdown")
            await asyncio.wait((reporting,), timeout=1.0)
        await shutdown.stop_pods(lambda: list(self.workers.values()))
        if self._found:
            await shutdown.stop_containers(self.runtime, instance_id(self.config))

    def _supervise(self, name: str, run: Callable[[], Awaitable[object]], critical: bool = True) -> asyncio.Task[None]:
        """critical: the node is NotReady while this task fails."""
        return self._tasks.supervise(name, run, critical=critical, health=self.node.health)

    async def _wait_for(self, what: str, wait: Awaitable[object]) -> None:
        """A node outwaits any outage of its masters, but says so in its log and, if it can, in its Node."""
        waiting = asyncio.ensure_future(wait)
        try:
            while not (await asyncio.wait((waiting,), timeout=SLOW_SECONDS))[0]:
                log.warning("still waiting for %s", what)
                self.node.health.set("startup", TaskFailure(f"waiting for {what}", critical=True))
            waiting.result()
        finally:
            waiting.cancel()
            self.node.health.set("startup", None)

    async def _companion(self, companion: CompanionTask) -> None:
        node, keys = self.node, Credentials(self._api, self.tokens, self.workers)
        await companion(Companion(self._client, self.config, lambda: node.node, self.handlers, node.tell_loaded, keys))

    # Runtime and network

    async def _start_runtime(self) -> Runtime:
        config = self.config
        if config.runtime == "hollow":
            from .runtime.hollow import HollowRuntime

            return HollowRuntime(config.pod_cidr or config.cluster_cidr, config.node_name, self._annotations)
        if config.runtime == "docker":
            from .daemons.docker import start

            return await start(config, self._registries)
        from .daemons.cri_wait import wait_for_cri
        from .runtime.cri import CriRuntime

        if config.cri_endpoint:
            await wait_for_cri(config.cri_endpoint)
            return CriRuntime(config.cri_endpoint, self._pod_uids)
        try:
            await asyncio.to_thread(netns.share)
        except OSError as error:
            log.warning("could not share the folder of network namespaces with `ip netns`: error=%s", error)
        self._containerd = Containerd(config)
        await self._containerd.start()
        return CriRuntime(self._containerd.endpoint, self._pod_uids)

    def _pod_uids(self) -> set[str]:
        return self.workers.keys() | pods_on_disk(self.config)

    def _create_network(self) -> Networking | None:
        """Before the first worker, because no container may start ahead of its policies."""
        config = self.config
        if not config.real or config.proxy_kubeconfig is None:
            return None
        from .node.networking import Networking

        client = HttpClient(load_kubeconfig(config.proxy_kubeconfig))
        self._clients.append(client)
        network = Networking(config, client, self.recorder, lambda: self._cidrs, self.workers, lambda: self.node.node)
        self._shared.secure_pod = network.secure_pod
        return network

    async def _start_qos(self, cgroups: Cgroups) -> None:
        config = self.config
        self._qos = QosGroups(
            cgroups,
            instance_id(config),
            self._cgroup_driver,
            lambda: unreserved(self.node.machine, config),
            lambda: [w.pod for w in self.workers.values() if not w.ended],
            limit_pids="pid" in config.system_reserved,
        )
        try:
            await self._qos.prepare()
        except OSError as error:  # its task retries and reports it
            log.warning("could not create the cgroup of all pods: error=%s", error)

    def _annotations(self, uid: str) -> Mapping[str, str] | None:
        worker = self.workers.get(uid)
        return None if worker is None else worker.pod["metadata"].get("annotations") or {}

    def _network_missing(self) -> str:
        if not self.config.own_network or self._cidrs:
            return ""
        if self.node.pod_ranges():
            return "container runtime network not ready: the pod network is not configured yet"
        why = "no pod CIDR is left for this node" if self.node.lacks_range() else "the node has no pod CIDR yet"
        return f"container runtime network not ready: {why}"

    async def _register(self) -> None:
        await self.node.register()
        if self.config.own_network:
            with contextlib.suppress(NftError, OSError):  # the task retries and reports it
                self._take_pod_cidrs()
            self._supervise("pod-cidr", self._follow_pod_cidrs)
        if self.node.lacks_range():
            name = self.config.node_name
            self.recorder.node("Normal", "CIDRNotAvailable", f"Node {name} status is now: CIDRNotAvailable")

    def _take_pod_cidrs(self) -> None:
        """Make the pod network for the ranges of this node."""
        config, cidrs = self.config, self.node.pod_ranges()
        if not cidrs or cidrs == self._cidrs:
            return
        if self._network is not None:
            masquerade.load(config.bridge, cidrs, self._network.cluster_cidr)
        elif config.proxy_kubeconfig is None or not masquerade.exists(config.bridge):
            # An existing table may know added ranges. The network's task replaces it once it knows them too.
            masquerade.load(config.bridge, cidrs, config.cluster_cidr)
        mtu = links.mtu(config.node_ip)
        cni.write(config.cni_dir / "net.d", cidrs, config.bridge, config.cni_dir / "ipam", mtu)
        self._cidrs = cidrs
        self.node.look()

    async def _follow_pod_cidrs(self) -> None:
        while True:
            self._take_pod_cidrs()
            report_healthy()
            await self._node_changed.wait()

    async def _follow_node(self) -> None:
        """What others write to the Node: labels, its range of addresses, conditions that are this agent's to tell."""

        def changed(event: str, node: dict[str, Any], _before: Mapping[str, Any] | None) -> None:
            if event == "DELETED":
                self.node.gone()
                return
            self.node.seen(node)
            self.csi.seen(node)
            self._volume_report.seen(node)
            self._node_changed.set()

        name = f"metadata.name={self.config.node_name}"
        await Informer(self._watch_client, NODES, ObjectSink(changed), field_selector=name).run()

    def facts(self) -> NodeFacts:
        """As of the last ten seconds: pods ask several times each, and the folders' real names alone are many reads."""
        now = time.monotonic()
        if self._facts is None or now - self._facts[0] > FACTS_SECONDS:
            self._facts = (now, self._read_facts())
        return self._facts[1]

    def _read_facts(self) -> NodeFacts:
        config = self.config
        return NodeFacts(
            instance=instance_id(config),
            name=config.node_name,
            ips=(config.node_ip,),
            memory_capacity=self.node.machine.memory,
            pods_dir=config.pods_dir.resolve(),
            logs_dir=config.logs_dir.resolve(),
            cluster_dns=config.cluster_dns,
            cluster_domain=config.cluster_domain,
            resolv_conf=read_resolv_conf(config.resolv_conf),
            real=config.real,
            cgroup_driver=self._cgroup_driver,
            unified=self._cgroups.container_settings() if self._cgroups is not None else {},
            pod_max_pids=config.pod_max_pids,
        )

    # Pods

    def _pod_changed(self, event: str, pod: dict[str, Any], _before: dict[str, Any] | None) -> None:
        uid = pod["metadata"]["uid"]
        worker = self.workers.get(uid)
        if self._qos is not None:
            self._qos.changed.set()
        if event == "DELETED":
            self._unadmitted.pop(uid, None)
            if worker is not None:
                worker.deleted()
        elif uid in self._unadmitted:
            self._unadmitted[uid] = pod
        else:
            try:
                self._take_pod(pod)
            except BaseException as error:  # one bad pod must not stop the watch of all, even by a panic in the core
                log.exception("could not admit or update a pod: uid=%s", uid)
                self.recorder.pod(pod, "Warning", "FailedSync", f"error syncing pod: {describe_error(error)}")
                self._unadmitted[uid] = pod
                name = f"pod/{pod['metadata']['namespace']}/{pod['metadata']['name']}/admission"
                self._supervise(name, partial(self._retry_pod, uid), critical=False)

    async def _retry_pod(self, uid: str) -> None:
        if uid in self._unadmitted:
            self._take_pod(self._unadmitted[uid])
            del self._unadmitted[uid]

    def _take_pod(self, pod: dict[str, Any]) -> None:
        """Pass a revision of a pod to its worker, or admit the pod and start one."""
        uid = pod["metadata"]["uid"]
        if uid in self.workers:
            self.workers[uid].update(pod)
            return
        if self.node.shutting_down:
            return
        status = pod.get("status") or {}
        sandboxes, containers = self._found.get(uid, ([], []))
        worker = PodWorker(self._shared, pod, tuple(sandboxes), tuple(containers))
        unsure = False
        if not sandboxes and status.get("phase") not in ("Succeeded", "Failed") and not status.get("startTime"):
            rejection = self._judge(worker)
            unsure = rejection is not None and rejection.reason in ("NodeAffinity", "TaintToleration")
            if rejection is not None and not unsure:
                self._reject(worker, rejection)
        self.workers[uid] = worker
        self._found.pop(uid, None)
        self._tasks.spawn(self._work(worker, unsure), f"pod/{pod['metadata']['name']}")

    def _judge(self, worker: PodWorker) -> Rejection | None:
        if (refused := refusal(worker.pod, self.keeper.pressures.now)) is not None:
            return refused
        others = [w.demands for w in self.workers.values() if w is not worker and not w.ended]
        return admit(worker.pod, self.node.node, others, self.config.allowed_unsafe_sysctls, worker.demands)

    def _hindrance(self, uid: str, pod: Mapping[str, Any]) -> Hindrance | None:
        others = [w.demands for w in self.workers.values() if w.uid != uid and not w.ended]
        return hindrance(pod, self.node.node, others)

    def _reject(self, worker: PodWorker, rejection: Rejection) -> None:
        self.recorder.pod(worker.pod, "Warning", rejection.reason, rejection.message)
        worker.reject(Rejection(rejection.reason, f"Pod was rejected: {rejection.message}"))

    async def _work(self, worker: PodWorker, unsure: bool) -> None:
        """unsure: the Node had not the labels that the pod wants, or had a taint that it does not tolerate, when last
        heard of; the scheduler may have heard later."""
        try:
            if unsure:
                await self.node.read()
                if (rejection := self._judge(worker)) is not None:
                    self._reject(worker, rejection)
            await worker.run()
        finally:
            if self.workers.get(worker.uid) is worker:
                del self.workers[worker.uid]

    def _object_changed(self, uid: str) -> None:
        if (worker := self.workers.get(uid)) is not None:
            worker.objects_changed()

    async def _remove_strangers(self) -> None:
        """Sandboxes of ours whose pods went while no agent was here, and what is left of such pods on the disk."""
        for uid, (sandboxes, _) in self._found.items():
            self._orphan(uid, sandboxes)
        self._found = {uid: found for uid, found in self._found.items() if uid in self._unadmitted}
        for uid in pods_on_disk(self.config):
            known = any(uid in each for each in (self.workers, self._ending, self._unadmitted))
            if not known and not self.node.shutting_down:  # during a shutdown, pods get no worker
                await self._remove_folder(uid)

    def _orphan(self, uid: str, sandboxes: list[Sandbox]) -> None:
        if uid in self._unadmitted or self.node.shutting_down:
            return  # it may have no worker although its object exists
        if uid in self._ending or (not self.synced.is_set() and uid in self.workers):
            return
        self._ending.add(uid)
        self._tasks.spawn(self._end_orphan(uid, sandboxes), f"orphan/{uid}")

    async def _end_orphan(self, uid: str, sandboxes: list[Sandbox]) -> None:
        try:
            await end_sandboxes(self.runtime, sandboxes, partial(self.logs.finish_pod, uid))
            await self._remove_folder(uid)
        except RuntimeCallError as error:
            log.warning("could not remove an orphaned pod: uid=%s error=%s", uid, error)
        finally:
            self._ending.discard(uid)

    async def _remove_folder(self, uid: str) -> None:
        await self.logs.remove_pod(uid)
        if self.csi.has_volumes(uid):  # their driver may not have started yet
            self._supervise(f"orphan/{uid}/volumes", partial(self._release_volumes, uid), critical=False)
            return
        try:
            await in_disk_thread(partial(teardown, self.config.pods_dir / uid, self._shared.mounts))
            if self._cgroups is not None:
                for qos in ("Guaranteed", "Burstable", "BestEffort"):
                    path = parent_path(instance_id(self.config), qos, uid, self._cgroup_driver)
                    await asyncio.to_thread(self._cgroups.remove, path, True)
        except OSError as error:
            log.warning("could not remove a pod's directory or cgroup: uid=%s error=%s", uid, error)

    async def _release_volumes(self, uid: str) -> None:
        await self.csi.release(uid)
        await self._remove_folder(uid)

    # Logs

    async def _rotate(self) -> None:
        while True:
            await asyncio.sleep(ROTATE_SECONDS)
            for worker in list(self.workers.values()):
                for container in list(worker.containers.values()):
                    if container.state is ContainerState.RUNNING:
                        await self._rotate_one(worker, container)

    async def _link_logs(self) -> None:
        while True:
            await asyncio.to_thread(kubelet_directories.keep_links, self._log_links())
            await asyncio.sleep(ROTATE_SECONDS)

    def _log_links(self) -> dict[str, str]:
        workers = self.workers.values()
        return dict(kubelet_directories.link(w.pod, c) for w in workers for c in w.containers.values() if c.started_at)

    async def _rotate_one(self, worker: PodWorker, container: Container) -> None:
        path = log_path(self.facts(), worker.pod, container)
        if path.is_symlink():  # the runtime keeps the log elsewhere, and rotates it
            return
        try:
            # If it is missing, an agent has died between these two steps.
            if path.exists():
                if not is_due(path, self.config.log_max_bytes, time.time()):
                    return
                await self.logs.flush(path)
                await asyncio.to_thread(rotate, path, self.config.log_max_files, time.time())
            await self.runtime.reopen_log(container.id)
        except (OSError, RuntimeCallError) as error:
            log.warning("could not rotate a log: path=%s error=%s", path, error)

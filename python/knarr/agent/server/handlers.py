"""The routes of kubelet's API on port 10250. The handlers know nothing about sockets or TLS.

| path | answer |
| --- | --- |
| /healthz, /configz, /pods, /runningpods, /stats/summary | Response |
| /metrics, /metrics/resource, /metrics/cadvisor, /metrics/probes, /metrics/slis | Response, as Prometheus text |
| /containerLogs/NAMESPACE/POD/CONTAINER | a stream; with `follow` it continues as the file grows |
| /logs/PATH | Response for a directory of the host's /var/log, a stream for a file |
| /podFacts[/NAMESPACE] | Response: the sockets of pods and what is out of date in them, see pod_facts.py |
| /logSearch | a stream: lines of the log store, as JSON |
| /volumes | Response: the local volumes and the bin, see volume_inventory.py |
| /volumeJobs/NAME | a stream: one step of a backup, restore or move (POST); see volume_jobs |
| /volumeJobs/channels/SECRET | Upgrade: a connection for that step's data |
| /volumes/NAME/remove | Response: puts the folder of a released `local-path` volume into the bin (POST) |
| /images/DIGEST | a stream: an image that was loaded or is pinned, for other nodes |
| /imagePulls/NAMESPACE | Response: pulls the images of a release (POST); see early_pulls.py |
| /exec, /attach /NAMESPACE/POD[/UID]/CONTAINER; /portForward/NAMESPACE/POD[/UID] | Upgrade: the CRI's streaming URL |

Source: Kubernetes, pkg/kubelet/server/server.go.
"""

import asyncio
import json
import logging
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Protocol
from weakref import WeakValueDictionary

from knarr.client import ApiError
from knarr.kits import prometheus
from knarr.kits.process_metrics import process_metrics
from knarr.kits.system.presence import exists
from knarr.logs.query import LogQuery
from knarr.volumes.disk.listed_claims import has_unknown_claim
from knarr.volumes.disk.local_volumes import LocalVolumes

from ..host import disk_io
from ..host.cgroups import Cgroups
from ..log_store.search import CONTENT_TYPE, TooManySearches
from ..node.machine import Machine, read_cpu_ns
from ..pods.container_start import log_path
from ..pods.podspec import AGENT_LABEL, NodeFacts, cgroup, every_container
from ..pods.status import RESTARTING_ALL, STATUS_LISTS, restart_count
from ..runtime import Container, ContainerState, Runtime, RuntimeCallError, Sandbox
from ..volumes import in_disk_thread
from ..volumes.source import VolumeSource
from . import host_logs, metrics
from .access import path_segments
from .logs import LogOptions, Readers, read
from .metrics import NodeUsage, PodUsage

if TYPE_CHECKING:
    from ..pods import v1

log = logging.getLogger(__name__)

Query = Mapping[str, Sequence[str]]
RELEASED_PREFIX = "released.knarr.dev/"
"""The provisioner permits a volume's removal by annotating the Node with this prefix and the volume's name."""
SKIP_BIN = "purge"
"""The value of that annotation for a volume whose class has no bin."""
REUSED_VOLUME = (
    "has since been used by another claim, which a restored snapshot does not know."
    " `knarr status` on a master names that claim"
)
_ACCEPT_POST = ("attach", "exec", "imagePulls", "portForward", "stats", "volumes", "volumeJobs")
WAITING_MESSAGES = {"ErrImagePull": "image can't be pulled", "ImagePullBackOff": "trying and failing to pull image"}
"""These texts replace a waiting container's reason. Source: kubelet_pods.go, validateContainerLogStatus."""


@dataclass(frozen=True)
class Response:
    code: int
    content_type: str
    body: bytes


@dataclass(frozen=True)
class StreamResponse:
    content_type: str
    chunks: AsyncIterator[bytes]


@dataclass(frozen=True)
class Upgrade:
    """Proxy the client's connection to this URL."""

    url: str


class PodView(Protocol):
    """The part of a pod's worker that the handlers read."""

    pod: v1.Pod
    sandboxes: dict[str, Sandbox]
    containers: dict[str, Container]

    @property
    def probe_counts(self) -> Mapping[tuple[str, str, str], int]:
        """The number of probe runs, by container, kind of probe and result."""

    async def volume_statistics(self) -> list[dict[str, Any]]: ...
    def volume_sources(self) -> Mapping[str, VolumeSource]: ...


class Jobs(Protocol):
    """The jobs on local volumes."""

    def start(self, name: str, body: bytes) -> AsyncIterator[bytes]: ...
    def channel_url(self, secret: str) -> str: ...


class Handlers:
    """Routes requests. `own_metrics` renders /metrics without the volume metrics. `load_pod` loads a parked pod."""

    def __init__(
        self,
        runtime: Runtime,
        facts: Callable[[], NodeFacts],
        pods: Callable[[], Sequence[PodView]],
        machine: Callable[[], Machine],
        own_metrics: Callable[[], str],
        volumes: LocalVolumes,
        *,
        configz: Mapping[str, Any] | None = None,
        sandbox_image: str = "",
        cgroups: Cgroups | None = None,
        read_node: Callable[[], Awaitable[Mapping[str, Any]]] | None = None,
        load_pod: Callable[[str, str], Awaitable[PodView | None]] | None = None,
        search_logs: Callable[[LogQuery], AsyncIterator[bytes]] | None = None,
        pod_facts: Callable[[str], Awaitable[Mapping[str, Any]]] | None = None,
        export_image: Callable[[str], Awaitable[AsyncIterator[bytes]]] | None = None,
        export_pinned_image: Callable[[str, Mapping[str, str]], Awaitable[AsyncIterator[bytes]]] | None = None,
        has_bin: bool = True,
        list_volumes: Callable[[bool], Awaitable[Mapping[str, Any]]] | None = None,
        volume_jobs: Callable[[], Jobs] | None = None,
        pull_images: Callable[[str, bytes], Awaitable[object]] | None = None,
    ) -> None:
        self._has_bin = has_bin
        self._list_volumes = list_volumes
        self._volume_jobs = volume_jobs
        self._runtime = runtime
        self._facts = facts
        self._pods = pods
        self._machine = machine
        self._own_metrics = own_metrics
        self._volumes = volumes
        self._started = time.time()
        self._health_checks = 0
        self._readers: WeakValueDictionary[str, Readers] = WeakValueDictionary()  # by namespace
        self.configz = configz or {}
        self.cgroups = cgroups
        # Use a placeholder if the image is unknown. A runtime chooses its own sandbox image unless knarr started it.
        self.sandbox_image = sandbox_image or "sandbox"
        self.read_node = read_node
        self._load_pod = load_pod
        self.search_logs = search_logs
        self.export = export_image
        self._export_pinned = export_pinned_image
        self._pod_facts = pod_facts
        self._pull_images = pull_images

    async def handle(
        self, method: str, path: str, query: Query, *, body: bytes = b""
    ) -> Response | StreamResponse | Upgrade:
        """Handle a request. An invalid request gets an error response instead of raising."""
        parts = path_segments(path)
        # Reject other methods. Otherwise a user with only the verb `delete` could read pods and run commands.
        if method not in ("GET", "HEAD") and not (method == "POST" and parts and parts[0] in _ACCEPT_POST):
            return _text_response(405, "405: Method Not Allowed")
        try:
            return await self._route(method, parts, query, body)
        except LookupError as error:
            return _text_response(404, str(error.args[0] if error.args else error))
        except ValueError as error:
            return _text_response(400, str(error))
        except ApiError as error:
            return _text_response(500, str(error))
        except TooManySearches as error:
            return _text_response(429, str(error))
        except RuntimeCallError as error:
            return _text_response(404 if error.not_found else 500, str(error))

    async def _route(
        self, method: str, parts: list[str], query: Query, body: bytes
    ) -> Response | StreamResponse | Upgrade:
        match parts:
            case ["healthz"] | ["healthz", "ping"]:
                self._health_checks += 1
                return _text_response(200, "ok")
            case ["configz"]:
                return _json_response(self.configz)
            case ["pods"]:
                items = [{k: v for k, v in p.pod.items() if k not in ("kind", "apiVersion")} for p in self._pods()]
                return _pod_list(items)
            case ["runningpods"]:
                return _pod_list(await self._running_pods())
            case ["metrics"]:
                volumes = metrics.volumes(await self._volume_usage())
                return _metrics_response(self._own_metrics() + prometheus.render_text(volumes))
            case ["metrics", "slis"]:
                return _metrics_response(prometheus.render_text(metrics.slis(self._health_checks)) + process_metrics())
            case ["metrics", "resource"]:
                return _metrics_response(prometheus.render_text(await self._resource_metrics()))
            case ["metrics", "cadvisor"]:
                pods = await self._pod_usages(details=True)
                disks = disk_io.read_machine_io() if self._facts().real else {}
                return _metrics_response(prometheus.render_text(metrics.cadvisor(self._node_usage(pods), pods, disks)))
            case ["metrics", "probes"]:
                return _metrics_response(prometheus.render_text(metrics.probes(self._probe_counts())))
            case ["stats", "summary"]:
                pods = await self._pod_usages(details=True)
                usage = await self._volume_usage()
                pods = [replace(pod, volumes=usage.get(pod.pod["metadata"]["uid"], ())) for pod in pods]
                return _json_response(metrics.summary(self._node_usage(pods), pods))
            case ["containerLogs", namespace, pod, container]:
                parked = await self._load_pod(namespace, pod) if self._load_pod is not None else None
                return self._stream_logs(parked or self._find_pod(namespace, pod), container, query)
            case ["logs", *rest] if self._facts().real:
                entry = await in_disk_thread(lambda: host_logs.open_entry(host_logs.DIRECTORY, rest))
                if isinstance(entry, bytes):
                    return Response(200, "text/html; charset=utf-8", entry)
                return StreamResponse("text/plain; charset=utf-8", host_logs.read(entry))
            case ["podFacts", *rest] if self._pod_facts is not None and len(rest) <= 1:
                return _json_response(await self._pod_facts("".join(rest)))
            case ["logSearch"] if self.search_logs is not None:
                params = [(name, value) for name, values in query.items() for value in values]
                return StreamResponse(CONTENT_TYPE, self.search_logs(await asyncio.to_thread(LogQuery.parse, params)))
            case ["volumes"] if self._list_volumes is not None:
                return _json_response(await self._list_volumes(query.get("sizes") != ["false"]))
            case ["volumes", name, "remove"] if method == "POST":
                return await self._remove_volume(name)
            case ["volumeJobs", "channels", secret] if self._volume_jobs is not None:
                return Upgrade(self._volume_jobs().channel_url(secret))
            case ["volumeJobs", name] if self._volume_jobs is not None and method == "POST":
                return StreamResponse("application/jsonl", self._volume_jobs().start(name, body))
            case ["images", digest] if self._export_pinned is not None and "repository" in query:
                fields = {name: values[0] for name, values in query.items()}
                return StreamResponse("application/x-tar", await self._export_pinned(digest, fields))
            case ["images", digest] if self.export is not None:
                return StreamResponse("application/x-tar", await self.export(digest))
            case ["imagePulls", namespace] if self._pull_images is not None and method == "POST":
                return _json_response(await self._pull_images(namespace, body))
            case ["exec" | "attach" as verb, namespace, pod, *rest] if 1 <= len(rest) <= 2:
                view = self._find_pod(namespace, pod, rest[0] if len(rest) == 2 else "")
                return await self._exec_or_attach(verb, view, rest[-1], query)
            case ["portForward", namespace, pod, *rest] if len(rest) <= 1:
                return await self._port_forward(self._find_pod(namespace, pod, rest[0] if rest else ""), query)
        return _text_response(404, "404 page not found\n")

    async def _running_pods(self) -> list[dict[str, Any]]:
        """List the runtime's pods with their running containers, newest first."""
        own = {AGENT_LABEL: self._facts().instance}
        sandboxes = await self._runtime.sandboxes(own)
        running: dict[str, list[dict[str, Any]]] = {each.id: [] for each in sandboxes}
        for each in await self._runtime.containers(own):
            if each.state is ContainerState.RUNNING and each.sandbox_id in running:
                running[each.sandbox_id].append({"name": each.name, "image": each.image, "resources": {}})
        pods: dict[str, dict[str, Any]] = {}
        for sandbox in sorted(sandboxes, key=lambda each: -each.created_at):
            if sandbox.ready or running[sandbox.id]:
                metadata = {"name": sandbox.name, "namespace": sandbox.namespace, "uid": sandbox.uid}
                pod = pods.setdefault(sandbox.uid, {"metadata": metadata, "spec": {"containers": []}, "status": {}})
                pod["spec"]["containers"] += running[sandbox.id]
        return list(pods.values())

    async def _resource_metrics(self) -> list[prometheus.Family]:
        try:
            pods = await self._pod_usages()
        except RuntimeCallError as error:
            log.warning("could not read the containers' usage", extra={"error": error})
            return [metrics.scrape_error(failed=True)]
        return metrics.resource(self._node_usage(pods), pods)

    async def _volume_usage(self) -> dict[str, list[dict[str, Any]]]:
        pending = {view.pod["metadata"]["uid"]: view.volume_statistics() for view in self._pods()}
        return dict(zip(pending, await asyncio.gather(*pending.values()), strict=True))

    async def _remove_volume(self, name: str) -> Response:
        """Remove a volume, but only if the provisioner has released it. The caller's permission alone is not enough,
        because many monitoring tools have `nodes/proxy`."""
        volumes = self._volumes
        if "/" in name or "\0" in name or name in ("", ".", ".."):
            raise ValueError(f"not a volume name: {name}")
        try:
            metadata = (await self.read_node())["metadata"] if self.read_node is not None else {}
            annotations = metadata.get("annotations") or {}
            if (release := annotations.get(RELEASED_PREFIX + name)) is not None:
                if has_unknown_claim(annotations, name, await in_disk_thread(lambda: volumes.record(name))):
                    return _text_response(409, f"volume {name} {REUSED_VOLUME}")
                await in_disk_thread(lambda: volumes.remove(name, to_bin=self._has_bin and release != SKIP_BIN))
            elif await in_disk_thread(lambda: bool(volumes.record(name) or volumes.copies(name))):
                return _text_response(403, f"volume {name} has not been released")
        except (ApiError, OSError) as error:
            return _text_response(500, f"cannot remove volume {name}: {error}")
        return _json_response({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success"})

    def _find_pod(self, namespace: str, name: str, uid: str = "") -> PodView:
        def matches(view: PodView) -> bool:
            metadata = view.pod["metadata"]
            return (metadata["namespace"], metadata["name"]) == (namespace, name) and uid in ("", metadata["uid"])

        named = [view for view in self._pods() if matches(view)]
        if not named:
            raise LookupError("pod does not exist")
        # Take the newest pod: an older one with the same name may still be terminating.
        return max(reversed(named), key=lambda view: str(view.pod["metadata"].get("creationTimestamp")))

    def _find_container(self, view: PodView, name: str, previous: bool = False) -> Container:
        if all(c["name"] != name for c in every_container(view.pod)):
            metadata = view.pod["metadata"]
            raise LookupError(f'container "{name}" not found in pod "{metadata["name"]}"')
        where = f'container "{name}" in pod "{view.pod["metadata"]["name"]}"'
        if previous:
            # Find the previous container through `lastState`. During a back-off, that is the most recently exited one.
            status = _container_status(view.pod, name)
            terminated = (status.get("lastState") or {}).get("terminated") or {}
            last = terminated.get("containerID") or ""
            candidates = [c for c in view.containers.values() if last.endswith(f"://{c.id}")]
            if terminated.get("reason") == RESTARTING_ALL["reason"]:  # This state has no container id.
                runs = (c for c in view.containers.values() if c.name == name)
                candidates = [c for c in runs if restart_count(c) == status["restartCount"] - 1]
            if not candidates:
                raise ValueError(f"previous terminated {where} not found")
            return candidates[0]
        candidates = [c for c in view.containers.values() if c.name == name and c.state is not ContainerState.CREATED]
        if not candidates:
            state = _container_status(view.pod, name).get("state") or {}
            if "terminated" in state:
                raise ValueError(f"{where} is terminated")
            reason = str((state.get("waiting") or {}).get("reason") or "ContainerCreating")
            raise ValueError(f"{where} is waiting to start: {WAITING_MESSAGES.get(reason, reason)}")
        return max(candidates, key=lambda c: (c.attempt, c.created_at))

    def _stream_logs(self, view: PodView, name: str, query: Query) -> StreamResponse:
        flat = {k: v[-1] for k, v in query.items() if v}
        options = LogOptions.parse(flat, time.time())
        container = self._find_container(view, name, flat.get("previous", "") in ("true", "1"))
        containers = view.containers  # The stream must not keep the whole pod in memory.

        async def running() -> bool:
            known = containers.get(container.id)
            return known is not None and known.state is ContainerState.RUNNING

        path = log_path(self._facts(), view.pod, container)
        if not exists(path):
            raise LookupError(f"failed to open log file: {path.name}: no such file or directory")
        readers = self._readers.setdefault(view.pod["metadata"]["namespace"], Readers())
        return StreamResponse("text/plain", read(path, options, running, readers))

    async def _exec_or_attach(self, verb: str, view: PodView, name: str, query: Query) -> Upgrade:
        container = self._find_container(view, name)
        if container.state is not ContainerState.RUNNING:
            raise LookupError(f'container not found ("{name}")')

        def is_flag_set(*names: str) -> bool:
            return any((query.get(n) or [""])[-1] in ("1", "true") for n in names)

        tty = is_flag_set("tty")
        stdin = is_flag_set("input", "stdin")
        stdout = is_flag_set("output", "stdout")
        # Drop stderr with a TTY, because the CRI rejects that combination.
        stderr = is_flag_set("error", "stderr") and not tty
        if not (stdin or stdout or stderr):
            raise ValueError("you must specify at least 1 of stdin, stdout, stderr")
        if verb == "attach":
            url = await self._runtime.attach_url(container.id, tty=tty, stdin=stdin, stdout=stdout, stderr=stderr)
            return Upgrade(url)
        command = list(query.get("command") or ())
        if not command:
            raise ValueError("you must specify at least one command for the container")
        url = await self._runtime.exec_url(container.id, command, tty=tty, stdin=stdin, stdout=stdout, stderr=stderr)
        return Upgrade(url)

    async def _port_forward(self, view: PodView, query: Query) -> Upgrade:
        ready = [s for s in view.sandboxes.values() if s.ready]
        if not ready:
            raise LookupError("pod is not running")
        ports = []
        for text in (p for value in (*query.get("port", ()), *query.get("ports", ())) for p in value.split(",")):
            if not text.isdecimal() or not 0 < int(text) < 65536:
                raise ValueError(f"invalid port {text!r}")
            ports.append(int(text))
        return Upgrade(await self._runtime.port_forward_url(max(ready, key=lambda s: s.attempt).id, ports))

    def _probe_counts(self) -> dict[tuple[tuple[str, str], ...], int]:
        counts: dict[tuple[tuple[str, str], ...], int] = {}
        for view in self._pods():
            metadata = view.pod["metadata"]
            where = (("namespace", metadata["namespace"]), ("pod", metadata["name"]), ("pod_uid", metadata["uid"]))
            for (container, kind, result), count in view.probe_counts.items():
                counts[("container", container), *where, ("probe_type", kind), ("result", result)] = count
        return counts

    async def _pod_usages(self, details: bool = False) -> list[PodUsage]:
        """Measure all pods. `details` adds the counters of their containers' cgroups and of their networks."""
        by_id = {s.id: s for s in await self._runtime.stats()}
        usages = []
        for view in self._pods():
            ready = max((s for s in view.sandboxes.values() if s.ready), key=lambda s: s.attempt, default=None)
            used = [(c, by_id[i]) for i, c in view.containers.items() if i in by_id]
            usage = PodUsage(view.pod, used, ready.id if ready else "", cgroup(view.pod, self._facts()))
            usages.append(replace(usage, sandbox_image=self.sandbox_image))
        if self.cgroups is None:
            return usages
        return await asyncio.to_thread(_add_cgroup_counters, self.cgroups, usages, details)

    def _node_usage(self, pods: Sequence[PodUsage]) -> NodeUsage:
        """Return the node's usage. A hollow node shares its machine, so it reports the sum of its pods."""
        machine = self._machine()
        facts = self._facts()
        return NodeUsage(
            name=facts.name,
            at=time.time_ns(),
            started_at=int(self._started * 1e9),
            cpus=machine.cpus,
            cpu_ns=read_cpu_ns() if facts.real else sum(pod.cpu_ns for pod in pods),
            memory=machine.memory,
            working_set=machine.memory - machine.memory_available if facts.real else sum(p.working_set for p in pods),
            disk=machine.disk,
            disk_available=machine.disk_available,
            pids=machine.pids,
            pids_max=machine.pids_max,
            rss=machine.memory_rss if facts.real else sum(pod.rss for pod in pods),
            memory_used=machine.memory_used if facts.real else sum(pod.working_set for pod in pods),
            nano_cores=machine.nano_cores if facts.real else sum(pod.nano_cores for pod in pods),
        )


def _add_cgroup_counters(cgroups: Cgroups, pods: list[PodUsage], details: bool) -> list[PodUsage]:
    pods = [replace(pod, cgroup_cpu_ns=cgroups.cpu_ns(pod.cgroup), cgroup_read_at=time.time_ns()) for pod in pods]
    if not details:
        return pods
    return [
        replace(
            pod,
            counters={c.id: cgroups.counters(f"{pod.cgroup}/{c.id}") for c, _ in pod.containers},
            interfaces=()
            if pod.pod["spec"].get("hostNetwork") or not pod.sandbox
            else cgroups.interfaces(f"{pod.cgroup}/{pod.sandbox}"),
        )
        for pod in pods
    ]


def _container_status(pod: v1.Pod, name: str) -> Mapping[str, Any]:
    """The container's entry of the pod's status, or {}."""
    status = pod.get("status") or {}
    return next((entry for field in STATUS_LISTS for entry in status.get(field) or () if entry["name"] == name), {})


def _text_response(code: int, text: str) -> Response:
    return Response(code, "text/plain; charset=utf-8", text.encode())


def _json_response(value: Any) -> Response:
    return Response(200, "application/json", json.dumps(value, separators=(",", ":")).encode())


def _pod_list(items: Sequence[Mapping[str, Any]]) -> Response:
    return _json_response({"kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": items})


def _metrics_response(text: str) -> Response:
    return Response(200, prometheus.CONTENT_TYPE, text.encode())

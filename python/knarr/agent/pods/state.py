"""The agent's in-memory state of one pod. `actions.py` changes this state, and `worker.py` decides when."""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any

from knarr.kits.objects import is_terminating
from knarr.kits.tasks import Backoff, Latch, TaskSet

from ..runtime import Container, ContainerState, Sandbox
from ..volumes import Context, PodVolumes, Token
from . import interrupted
from .env import Sources
from .limits import PodSize
from .observed import CrashBackoff, Failure, Rejection
from .podspec import every_container, pod_dir
from .probing.probes import ContainerProbes
from .redaction import Redactor
from .referenced_objects import ObjectsOfKind, check_node_affinity, volume_of
from .shared import WorkerContext
from .status_reporter import Reporter

if TYPE_CHECKING:
    from . import v1


@dataclass
class ContainerHistory:
    """The state of a container that lasts across its restarts."""

    failure: Failure | None = None
    backoff: CrashBackoff | None = None
    backoff_reported: bool = False
    restarting: bool = False  # The container was killed in order to restart it.


@dataclass
class ContainerRun:
    """The operations in progress for one run of a container."""

    probes: ContainerProbes | None = None
    grace: int | None = None  # the grace period of the current kill, in seconds
    post_start: bool = False  # The container's postStart hook is still running.
    message: str | None = None  # the container's termination message, once it has been read
    may_stop: asyncio.Event | None = None  # A sidecar's kill waits for this event.


class PodState:
    """A pod on this node, with its records in the runtime and its tasks.

    The latch is set whenever the pod, a record or a task changes.
    """

    def __init__(
        self,
        shared: WorkerContext,
        pod: v1.Pod,
        sandboxes: tuple[Sandbox, ...],
        containers: tuple[Container, ...],
    ) -> None:
        self.uid: str = pod["metadata"]["uid"]
        self.namespace: str = pod["metadata"]["namespace"]
        self.name = f"{pod['metadata']['namespace']}/{pod['metadata']['name']}"
        self.pod = pod
        self.finished = False
        self.sandboxes = {s.id: s for s in sandboxes}
        self.containers: dict[str, Container] = {}
        self._shared = shared
        self._latch = Latch()
        self._tasks = TaskSet(f"pod/{pod['metadata']['name']}")
        self._running_actions: dict[tuple[str, str], asyncio.Task[Any]] = {}
        self._histories: dict[str, ContainerHistory] = defaultdict(ContainerHistory)
        self._runs: dict[str, ContainerRun] = defaultdict(ContainerRun)
        self._rejection: Rejection | None = None
        self._sandbox_retry = Backoff(0.5, 10.0)
        self._sandbox_retry_at = 0.0
        self._stopped_sandboxes: set[str] = set()
        self._directory = pod_dir(shared.facts(), pod)
        self._interrupted = interrupted.read(self._directory / interrupted.SHUTDOWN_FILE) if containers else set()
        self._superseded = frozenset(interrupted.read(self._directory / interrupted.RESTART_FILE) if containers else ())
        self._cut_hooks = interrupted.with_unfinished_hooks(self._directory, containers)
        for container_id in self._cut_hooks:
            self._runs[container_id].post_start = True
        self._action_error: BaseException | None = None
        self._cleaned = False
        self._gone = False
        self._size = PodSize(pod)
        self._volumes = PodVolumes(self._context(), shared.pools)
        self._reporter = Reporter(shared.client, pod)
        self._redactors: dict[str, Redactor] = {}  # by container name, with the values of its last start
        for container in containers:
            self._store_container(container)

    def redactor(self, name: str) -> Redactor:
        """The container's Redactor. If an earlier agent started the container, it has the Secrets' current values."""
        if name in self._redactors:
            return self._redactors[name]
        spec = next((each for each in every_container(self.pod) if each["name"] == name), None)
        return Redactor(spec or {"name": name}, self._objects("Secret"))

    def _record_event(self, kind: str, reason: str, message: str, container: str = "") -> None:
        self._shared.recorder.pod(self.pod, kind, reason, message, container)

    def _warn(self, reason: str, message: str, container: str = "") -> None:
        self._record_event("Warning", reason, message, container)

    def _fail_admission(self, reason: str, message: str) -> None:
        self._warn(reason, message)
        self._rejection = self._rejection or Rejection(reason, f"Pod was rejected: {message}")
        self._latch.set()

    def _context(self) -> Context:
        shared = self._shared

        async def token(audience: str, seconds: int) -> Token:
            return await shared.tokens.get(self.pod, audience, seconds)

        async def volume(claim: str) -> Mapping[str, Any]:
            found = await volume_of(shared.client, self.pod, claim)
            if not context.has_started():  # A started pod keeps its volumes even if the node's labels change.
                await check_node_affinity(shared.client, found, shared.facts().name)
            return found

        folder, mounts = pod_dir(shared.facts(), self.pod), shared.mounts
        context = Context(
            pod=self.pod,
            pod_dir=folder,
            sources=self._sources,
            token=token,
            volume_of=volume,
            volumes_dir=None,
            mounts=mounts,
            files=mounts,
            warn=self._warn,
            is_in_use=self._shares_claim,
        )
        return replace(
            context,
            inform=partial(self._record_event, "Normal"),
            csi=shared.csi,
            local=shared.local_volumes,
            images=shared.unpacked_images,
            trust_bundles=shared.trust_bundles,
            certificates=shared.certificates,
            reject=self._fail_admission,
        )

    def image_ids(self) -> list[str]:
        return [*(container.image_ref for container in self.containers.values()), *self._volumes.image_ids()]

    async def volume_statistics(self) -> list[dict[str, Any]]:
        return [] if self._cleaned else await self._volumes.statistics()

    def volume_states(self) -> list[tuple[str, bool]]:
        return [] if self._cleaned else self._volumes.states()

    def writable_claims(self) -> set[str]:
        """The names of the claims that the pod's spec does not declare read-only."""
        volumes = self.pod["spec"].get("volumes") or ()
        claims = filter(None, (volume.get("persistentVolumeClaim") for volume in volumes))
        ephemeral = {f"{self.pod['metadata']['name']}-{volume['name']}" for volume in volumes if "ephemeral" in volume}
        return ephemeral | {claim["claimName"] for claim in claims if not claim.get("readOnly")}

    def _shares_claim(self, claim: str) -> bool:
        """Whether another running pod uses this claim. Terminating pods do not count."""
        return any(
            (volume.get("persistentVolumeClaim") or {}).get("claimName") == claim
            for pod in self._shared.running_pods()
            if pod["metadata"]["namespace"] == self.namespace
            and pod["metadata"]["uid"] != self.uid
            and not is_terminating(pod)
            for volume in pod["spec"].get("volumes") or ()
        )

    def is_running(self) -> bool:
        return not self._gone and any(c.state is ContainerState.RUNNING for c in self.containers.values())

    def _sources(self) -> Sources:
        shared = self._shared
        if self.pod["spec"].get("hostNetwork"):
            ips = shared.host().ips
        else:
            newest = max(self.sandboxes.values(), key=lambda s: s.attempt, default=None)
            ips = newest.ips if newest is not None else ()
        return Sources(
            config_maps=self._objects("ConfigMap"),
            secrets=self._objects("Secret"),
            services=shared.services(),
            allocatable=shared.allocatable(),
            pod_ips=ips,
            host_ips=shared.host().ips,
        )

    def _objects(self, kind: str) -> ObjectsOfKind:
        return ObjectsOfKind(self._shared.objects, self.pod, self._size.references, kind)

    def _address(self) -> str:
        """Return the pod's IP for probes and hooks, or "" if its sandbox has ended."""
        return str(next(iter(self._sources().pod_ips), ""))

    async def _read_objects(self) -> None:
        """Watch the objects that the pod references, and wait until they are cached. Raises TimeoutError."""
        async with self._shared.pools.loop_seconds.computing():
            self._shared.objects.use(self.uid, self.namespace, self._size.references)
        await self._shared.objects.synced(self.uid)

    def on_relist(self, sandboxes: Mapping[str, Sandbox], containers: Mapping[str, Container]) -> None:
        """Replace the pod's sandboxes and containers by the runtime's complete records."""
        if ("sandbox", "") in self._running_actions:
            # Ignore new sandboxes while the creation runs, because that action adds its own sandbox. Docker lists a
            # sandbox before it has an address, so the listed sandbox would look unusable.
            sandboxes = {key: s for key, s in sandboxes.items() if key in self.sandboxes}
        # Keep the known IPs: lists omit them, and containers that outlive their sandbox still use them.
        known = {key: sandbox.ips for key, sandbox in self.sandboxes.items()}
        self.sandboxes = {key: replace(s, ips=s.ips or known.get(key, ())) for key, s in sandboxes.items()}
        for container in containers.values():
            self._store_container(container)
        for gone in self.containers.keys() - containers.keys():
            del self.containers[gone]
        self._latch.set()

    def connected_sandboxes(self) -> list[Sandbox]:
        """Return the sandboxes that can send packets, including dead ones whose containers still run."""
        used = {c.sandbox_id for c in self.containers.values() if c.state is ContainerState.RUNNING}
        return [sandbox for sandbox in self.sandboxes.values() if sandbox.ready or sandbox.id in used]

    def on_container_change(self, container: Container) -> None:
        self._store_container(container)
        self._latch.set()

    def _store_container(self, container: Container) -> None:
        known = self.containers.get(container.id)
        if known is not None:
            container = replace(container, sandbox_id=container.sandbox_id or known.sandbox_id)
        if container.message:
            container = replace(container, message=self.redactor(container.name).start_error(container.message))
        self.containers[container.id] = container

    def _spawn(self, key: tuple[str, str], work: Any) -> None:
        task = self._tasks.spawn(work, "/".join(key))
        self._running_actions[key] = task

        def done(ended: asyncio.Task[Any]) -> None:
            if self._running_actions.get(key) is ended:
                del self._running_actions[key]
            if not ended.cancelled() and (error := ended.exception()) is not None:
                self._action_failed(key, error)
            self._latch.set()

        task.add_done_callback(done)

    def _action_failed(self, key: tuple[str, str], error: BaseException) -> None:
        """Pass the error to the worker's loop, which retries after a back-off."""
        self._action_error = error
        if key[0] == "kill":
            self._runs[key[1]].grace = None

    def _cancel(self, *kinds: str) -> None:
        for (kind, _), task in self._running_actions.items():
            if kind in kinds:
                task.cancel()

    def _spawn_once(self, what: str, which: str, work: Callable[[], Any]) -> None:
        if (what, which) not in self._running_actions:
            self._spawn((what, which), work())

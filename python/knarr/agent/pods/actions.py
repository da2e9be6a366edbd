"""The actions of one pod, one task each. An action that is still running is not started again."""

from __future__ import annotations

import asyncio
import logging
import math
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from knarr.kits.shares import FairSlots
from knarr.kits.tasks import Backoff, Latch, TaskSet

from ..devices.errors import AllocationFailed
from ..runtime import Container, ContainerState, RuntimeCallError, Sandbox
from ..volumes import Context, PodVolumes, Token, in_disk_thread
from . import interrupted
from . import step as steps
from .container_start import ContainerStarter, StartFailed, read_termination_message
from .env import Sources
from .limits import PodSize
from .observed import CrashBackoff, Failure, Rejection, has_run, is_deleting
from .pleg import EXIT_POLL_DELAYS
from .podspec import cgroup, dns_warnings, every_container, pod_dir
from .probing.hooks import HookError, run_hook
from .probing.probes import ContainerProbes
from .referenced_objects import ObjectsOfKind, check_node_affinity, volume_of
from .resize_actions import Resizer
from .resources import init_and_main_containers, pod_huge_pages, pod_limits
from .shared import WorkerContext
from .status_reporter import Reporter

log = logging.getLogger(__name__)


@dataclass
class ContainerHistory:
    """The state of a container that lasts across its restarts."""

    failure: Failure | None = None
    backoff: CrashBackoff | None = None
    backoff_reported: bool = False
    restarting: bool = False  # It was killed in order to restart it.


@dataclass
class ContainerRun:
    """The operations in progress for one run of a container."""

    probes: ContainerProbes | None = None
    grace: int | None = None  # the grace period of the current kill, in seconds
    post_start: bool = False  # Its postStart hook is still running.
    message: str | None = None  # its termination message, once that has been read
    may_stop: asyncio.Event | None = None  # A sidecar's kill waits for this event.


class PodActions:
    """A pod on this node, and all operations on it. `begin` starts an action; the latch is set when it ends."""

    def __init__(
        self,
        shared: WorkerContext,
        pod: dict[str, Any],
        sandboxes: tuple[Sandbox, ...],
        containers: tuple[Container, ...],
    ) -> None:
        self.uid: str = pod["metadata"]["uid"]
        self.namespace: str = pod["metadata"]["namespace"]
        self.name = f"{pod['metadata']['namespace']}/{pod['metadata']['name']}"
        self._resizer = Resizer(shared, pod, self._restart, self._record_event)
        self.pod = pod = self._resizer.update_pod(pod)
        self.finished = False
        self.sandboxes = {s.id: s for s in sandboxes}
        self.containers = {c.id: c for c in containers}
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
        self._action_error: BaseException | None = None
        self._cleaned = False
        self._gone = False
        self._size = PodSize(pod)
        self._volumes = PodVolumes(self._context(), shared.pools)
        self._reporter = Reporter(shared.client, pod)
        self._starter = ContainerStarter(
            shared.runtime, shared.images, self._volumes, shared.pools, shared.devices, shared.user_namespaces
        )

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
            self.pod, folder, self._sources, token, volume, None, mounts, mounts, self._warn, self._shares_claim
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
            and not is_deleting(pod)
            for volume in pod["spec"].get("volumes") or ()
        )

    def is_running(self) -> bool:
        return not self._gone and any(c.state is ContainerState.RUNNING for c in self.containers.values())

    def _sources(self) -> Sources:
        shared = self._shared
        if self.pod["spec"].get("hostNetwork"):
            ips = shared.host.ips
        else:
            newest = max(self.sandboxes.values(), key=lambda s: s.attempt, default=None)
            ips = newest.ips if newest is not None else ()
        return Sources(
            config_maps=ObjectsOfKind(shared.objects, self.pod, self._size.references, "ConfigMap"),
            secrets=ObjectsOfKind(shared.objects, self.pod, self._size.references, "Secret"),
            services=shared.services(),
            allocatable=shared.allocatable(),
            pod_ips=ips,
            host_ips=shared.host.ips,
        )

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
        self.containers[container.id] = container

    def _unread_messages(self) -> list[Container]:
        """The containers that have ended, and whose termination messages have not been read."""
        if not self._shared.mounts:  # Hollow containers write no termination messages.
            return []
        ended = (c for c in self.containers.values() if c.state is ContainerState.EXITED)
        return [c for c in ended if self._runs[c.id].message is None]

    async def _read_messages(self) -> None:
        for container in self._unread_messages():
            read = partial(read_termination_message, self._shared.facts(), self.pod, container)
            self._runs[container.id].message = container.message or await in_disk_thread(read)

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

    def begin(self, action: steps.Action) -> None:
        match action:
            case steps.CreateSandbox(attempt):
                self._spawn_once("sandbox", "", lambda: self._create_sandbox(attempt))
            case steps.StopSandbox(sandbox_id):
                self._spawn_once("stop", sandbox_id, lambda: self._stop_sandbox(sandbox_id))
            case steps.RemoveSandbox(sandbox_id):
                self._spawn_once("remove", sandbox_id, lambda: self._remove_sandbox(sandbox_id))
            case steps.StartContainer() if ("resize", "") in self._running_actions:
                pass  # Wait for the pod's cgroup: the kernel may reject a container with higher limits.
            case steps.StartContainer(name, restarts, backoff):
                self._spawn_once("start", name, lambda: self._start_container(name, restarts, backoff))
            case steps.KillContainer():
                self._kill(action)
            case steps.RemoveContainer(container_id):
                self._spawn_once("remove", container_id, lambda: self._remove_container(container_id))
            case steps.Supersede():
                self._supersede()
            case steps.Cleanup():
                self._spawn_once("cleanup", "", self._cleanup)
            case steps.Forget():
                self._spawn_once("forget", "", self._delete_pod)
            case steps.Reject(rejection):
                self._record_event("Normal", rejection.reason, rejection.message)
                self._rejection = rejection
                self._latch.set()

    def _spawn_once(self, what: str, which: str, work: Callable[[], Any]) -> None:
        if (what, which) not in self._running_actions:
            self._spawn((what, which), work())

    def _supersede(self) -> None:
        if any(kind == "start" for kind, _ in self._running_actions):
            return  # Wait until the ids of these containers are known.
        names = {each["name"] for each in init_and_main_containers(self.pod)}
        self._superseded = frozenset(c.id for c in self.containers.values() if c.name in names)
        if self._shared.mounts:
            self._spawn(("supersede", ""), self._record_superseded())
        self._latch.set()

    async def _record_superseded(self) -> None:
        await in_disk_thread(partial(interrupted.write, self._directory / interrupted.RESTART_FILE, self._superseded))

    async def _create_sandbox(self, attempt: int) -> None:
        shared, facts = self._shared, self._shared.facts()
        if attempt and any(c.state is not ContainerState.CREATED for c in self.containers.values()):
            self._record_event("Normal", "SandboxChanged", "Pod sandbox changed, it will be killed and re-created.")
        if self.pod["spec"].get("resourceClaims"):
            # The scheduler does not bind such pods, so somebody has bound this one manually.
            why = "no device driver is registered on this node"
            self._warn("FailedPrepareDynamicResources", f"Failed to prepare dynamic resources: {why}")
            self._sandbox_retry_at = shared.clock() + self._sandbox_retry.next()
            return
        for warning in dns_warnings(self.pod, facts):
            self._warn("DNSConfigForming", warning)
        try:
            spec = self._starter.sandbox_request(self.pod, facts, attempt)
            if shared.pid_shares is not None:
                shared.pid_shares.check_sandbox_headroom(spec.cgroup_parent)
                await shared.pid_shares.configure_pod(spec.cgroup_parent, pod_limits(self.pod))
            if shared.cgroups is not None:
                await asyncio.to_thread(
                    shared.cgroups.limit_pod_huge_pages, spec.cgroup_parent, pod_huge_pages(self.pod)
                )
            self._starter.prepare_pod(self.pod, facts)
            spec = replace(spec, runtime_handler=await self._runtime_handler())
            if not spec.namespaces.host_network and (problem := shared.check_network()):
                raise RuntimeCallError(f"network is not ready: {problem}")
            sandbox = await shared.runtime.sandbox(await self._starter.run_sandbox(self.pod, spec))
        except (RuntimeCallError, OSError) as error:
            if isinstance(error, AllocationFailed) and not has_run(self.pod):
                self._fail_admission("UnexpectedAdmissionError", f"Allocate failed due to {error}, which is unexpected")
                return
            self._warn("FailedCreatePodSandBox", f"Failed to create pod sandbox: {error}")
            self._sandbox_retry_at = shared.clock() + self._sandbox_retry.next()
            await self._adopt_untracked_sandbox(attempt)
            return
        self._sandbox_retry.reset()
        self.sandboxes[sandbox.id] = sandbox

    async def _runtime_handler(self) -> str:
        """Return the handler of the pod's RuntimeClass, or "". Raises RuntimeCallError if the class is missing."""
        name = self.pod["spec"].get("runtimeClassName")
        if not name:
            return ""
        await self._read_objects()
        found = self._shared.objects.get(self.uid, "RuntimeClass", "", name)
        if found is None:
            raise RuntimeCallError(f'runtimeclass.node.k8s.io "{name}" not found')
        return str(found["handler"])

    async def _adopt_untracked_sandbox(self, attempt: int) -> None:
        """Track a sandbox whose creation response was lost. It blocks its name until it is removed."""
        with suppress(RuntimeCallError):
            for sandbox in await self._shared.runtime.sandboxes({"io.kubernetes.pod.uid": self.uid}):
                if sandbox.attempt == attempt:
                    self.sandboxes.setdefault(sandbox.id, sandbox)

    async def _stop_sandbox(self, sandbox_id: str) -> None:
        if not any(s.ready and s.id != sandbox_id for s in self.sandboxes.values()):
            self._cancel("start", "sandbox")
        try:
            await self._shared.runtime.stop_sandbox(sandbox_id)
        except RuntimeCallError as error:
            self._warn("FailedKillPod", f"error killing pod: {error}")
            await asyncio.sleep(2.0)
            return
        self._stopped_sandboxes.add(sandbox_id)
        if sandbox_id in self.sandboxes:
            self.sandboxes[sandbox_id] = replace(self.sandboxes[sandbox_id], ready=False)
        for container in [c for c in self.containers.values() if c.sandbox_id == sandbox_id]:
            await self._refresh_container(container.id)

    async def _refresh_container(self, container_id: str, sandbox_id: str = "") -> None:
        try:
            container = await self._shared.runtime.container(container_id)
            self._store_container(replace(container, sandbox_id=container.sandbox_id or sandbox_id))
        except RuntimeCallError as error:
            if error.not_found:
                self.containers.pop(container_id, None)

    async def _remove_sandbox(self, sandbox_id: str) -> None:
        members = [c for c in self.containers.values() if c.sandbox_id == sandbox_id]
        try:
            async with self._shared.logs.removing(self.pod, members):
                await self._shared.runtime.remove_sandbox(sandbox_id)
        except RuntimeCallError as error:
            log.warning("could not remove a sandbox", extra={"id": sandbox_id, "error": error})
            await asyncio.sleep(2.0)
            return
        self.sandboxes.pop(sandbox_id, None)
        self._stopped_sandboxes.discard(sandbox_id)

    async def _remove_container(self, container_id: str) -> None:
        known = [c for c in self.containers.values() if c.id == container_id]
        try:
            async with self._shared.logs.removing(self.pod, known):
                await self._shared.runtime.remove_container(container_id)
        except RuntimeCallError as error:
            log.warning("could not remove a container", extra={"id": container_id, "error": error})
            await asyncio.sleep(2.0)
            return
        self.containers.pop(container_id, None)
        if container_id in self._runs and self._runs[container_id].probes is None:
            del self._runs[container_id]

    async def _start_container(self, name: str, restarts: int, backoff: CrashBackoff | None) -> None:
        shared, facts, pod = self._shared, self._shared.facts(), self.pod
        spec = next(c for c in every_container(pod) if c["name"] == name)
        sandbox = max((s for s in self.sandboxes.values() if s.ready), key=lambda s: s.attempt, default=None)
        if sandbox is None:
            return
        await self._read_objects()
        facts = replace(facts, sources=self._sources())
        attempt = max((c.attempt for c in self.containers.values() if c.name == name), default=-1) + 1
        attempt = max(attempt, restarts)
        history = self._histories[name]
        target_name = spec.get("targetContainerName")
        targets = [c for c in self.containers.values() if c.name == target_name and c.state is ContainerState.RUNNING]
        try:
            if shared.secure_pod is not None:
                await shared.secure_pod(self.uid)
            await self._stop_unknown_containers(name)
            await shared.logs.expect(self.pod, name, attempt)
            container = await self._starter.start(
                pod,
                spec,
                sandbox,
                attempt,
                restarts,
                facts,
                partial(self._record_event, container=name),
                targets[0].id if targets else "",
            )
        except StartFailed as failed:
            # On a restart, wait to see whether the sandbox died together with the container.
            if await self._sandbox_died(sandbox, EXIT_POLL_DELAYS if restarts else ()):
                # This is not the container's fault: it is restarted immediately in the next sandbox.
                return
            retry_at = failed.retry_at or shared.clock() + steps.CRASH_BACKOFF_FIRST
            history.failure = Failure(failed.reason, failed.message, retry_at)
            if failed.container_id:
                history.restarting = False  # the restart policy decides about the new container
                history.backoff = backoff or history.backoff
                await self._refresh_container(failed.container_id, sandbox.id)
            return
        self._resizer.started(container.id, pod, spec)
        self._histories[name] = ContainerHistory(backoff=backoff or history.backoff)
        hook = ((spec.get("lifecycle") or {}).get("postStart")) or {}
        if hook:
            self._runs[container.id].post_start = True
        self._store_container(replace(container, sandbox_id=sandbox.id))
        if shared.pleg.exited_during_start(container.id):
            self._tasks.spawn(shared.pleg.await_exit(self, container.id), f"ended/{name}")
        if hook:
            self._latch.set()
            await self._run_post_start_hook(spec, container, hook)

    async def _stop_unknown_containers(self, name: str) -> None:
        """Stop runs of the container whose state is unknown, so that it never runs twice. Raises StartFailed."""
        for container in [c for c in self.containers.values() if c.name == name and c.state is ContainerState.UNKNOWN]:
            self._record_event(
                "Normal", "Killing", 'Container is in "unknown" state, try killing it before restart', name
            )
            try:
                await self._shared.runtime.stop_container(container.id, steps.grace_seconds(self.pod))
            except RuntimeCallError as error:
                raise StartFailed("KillContainerError", str(error)) from None
            await self._refresh_container(container.id)

    async def _sandbox_died(self, sandbox: Sandbox, delays: Sequence[float]) -> bool:
        """Whether the sandbox is gone or unready. Checks now, and again after each delay (in seconds)."""
        for delay in (0.0, *delays):
            await asyncio.sleep(delay)
            try:
                now = await self._shared.runtime.sandbox(sandbox.id)
            except RuntimeCallError as error:
                if error.not_found:
                    self.sandboxes.pop(sandbox.id, None)
                return error.not_found
            if not now.ready:
                self.sandboxes[sandbox.id] = now
                return True
        return False

    async def _run_hook(
        self, pool: FairSlots, hook: Mapping[str, Any], spec: Mapping[str, Any], container_id: str
    ) -> None:
        async with nullcontext() if "sleep" in hook else pool.hold():
            await run_hook(self._shared.runtime, hook, spec, container_id, self._address())

    async def _run_post_start_hook(
        self, spec: Mapping[str, Any], container: Container, hook: Mapping[str, Any]
    ) -> None:
        try:
            await self._run_hook(self._shared.pools.post_start_hooks, hook, spec, container.id)
        except HookError as error:
            log.info("postStart failed", extra={"container": spec["name"], "error": error})
            self._warn("FailedPostStartHook", "PostStartHook failed", spec["name"])
            grace = steps.grace_seconds(self.pod)
            self._kill(steps.KillContainer(container.id, spec["name"], grace, "FailedPostStartHook"))
        else:
            # Clear the flag only on success: after a failed or cancelled hook, the container must not count as running.
            self._runs[container.id].post_start = False

    def _restart(self, container: Container, message: str) -> None:
        self._histories[container.name].restarting = True
        self._kill(steps.KillContainer(container.id, container.name, steps.grace_seconds(self.pod), message))

    def _kill(self, action: steps.KillContainer) -> None:
        """Start the kill, or repeat it with a shorter grace period."""
        run = self._runs[action.id]
        current_grace = run.grace
        if current_grace is not None and current_grace <= action.grace:
            return
        key = ("kill", action.id)
        if key in self._running_actions:
            self._running_actions[key].cancel()
        if (is_deleting(self.pod) or self._gone) and (start := self._running_actions.get(("start", action.name))):
            start.cancel()
        if action.message.endswith("will be restarted"):
            self._histories[action.name].restarting = True
        if action.held and current_grace is None:
            run.may_stop = asyncio.Event()
        run.grace = action.grace
        self._spawn(key, self._kill_container(action, first=current_grace is None))

    def _unblock_sidecar_kills(self, actions: Sequence[steps.Action]) -> None:
        """Unblock the kill of each sidecar that no longer has to wait for other containers."""
        held = {action.id for action in actions if isinstance(action, steps.KillContainer) and action.held}
        for container_id, run in self._runs.items():
            if run.may_stop is not None and container_id not in held:
                run.may_stop.set()

    async def _kill_container(self, action: steps.KillContainer, first: bool) -> None:
        shared = self._shared
        spec = next((c for c in every_container(self.pod) if c["name"] == action.name), None)
        deadline = shared.clock() + action.grace
        if first:
            self._record_event("Normal", "Killing", action.message, action.name)
            hook = ((spec or {}).get("lifecycle") or {}).get("preStop")
            if spec is not None and hook and action.grace > 0:
                await self._run_pre_stop_hook(spec, action.id, hook, action.grace)
        if (may_stop := self._runs[action.id].may_stop) is not None:
            with suppress(TimeoutError):
                async with asyncio.timeout(deadline - shared.clock()):
                    await may_stop.wait()
        seconds = max(math.ceil(min(deadline - shared.clock(), action.grace)), steps.GRACE_SECONDS_MIN)
        try:
            await shared.runtime.stop_container(action.id, seconds)
        except RuntimeCallError as error:
            self._runs[action.id].grace = None
            self._warn("FailedKillPod", f"error killing pod: {error}")
            await asyncio.sleep(1.0)
            return
        await self._refresh_container(action.id)

    async def _run_pre_stop_hook(
        self, spec: Mapping[str, Any], container_id: str, hook: Mapping[str, Any], grace: float
    ) -> None:
        try:
            async with asyncio.timeout(grace):
                await self._run_hook(self._shared.pools.pre_stop_hooks, hook, spec, container_id)
        except (HookError, TimeoutError) as error:
            log.info(
                "preStop failed", extra={"container": spec["name"], "error": str(error) or "the grace period is over"}
            )
            self._warn("FailedPreStopHook", "PreStopHook failed", spec["name"])

    async def _cleanup(self) -> None:
        shared, facts = self._shared, self._shared.facts()
        self._cancel("start", "sandbox", "volumes", "usage")
        shared.pod_stopped(self.uid)
        try:
            if facts.real:
                await self._volumes.teardown()
        except OSError as error:
            log.warning("could not remove volumes", extra={"pod": self.pod["metadata"]["name"], "error": error})
            await asyncio.sleep(2.0)
            return
        if shared.cgroups is not None:
            await asyncio.to_thread(shared.cgroups.remove, cgroup(self.pod, facts), True)
        self._release_shares()
        self._cleaned = True

    def _release_shares(self) -> None:
        """Release the pod's cached objects and quotas without waiting for its deletion, which may never come."""
        self._shared.objects.forget(self.uid)
        self._shared.tokens.forget(self.uid)
        self._shared.images.forget(self.uid)
        self._size.release(self._shared.pools)
        self._volumes.release()

    async def _delete_pod(self) -> None:
        if not self._gone:
            await self._reporter.flush()
            await self._reporter.delete()
        for sandbox_id in list(self.sandboxes):
            await self._remove_sandbox(sandbox_id)
        await self._shared.logs.remove_pod(self.uid)
        self._release_shares()
        self.finished = True

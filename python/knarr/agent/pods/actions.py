"""The actions of one pod, one task each. An action that is still running is not started again."""

import asyncio
import logging
import math
from collections.abc import Sequence
from contextlib import nullcontext, suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from knarr.kits.objects import is_terminating
from knarr.kits.shares import FairSlots

from ..devices.errors import AllocationFailed, ClaimError
from ..runtime import Container, ContainerState, RuntimeCallError, Sandbox
from ..volumes import in_disk_thread
from ..volumes.handover import hand_over
from . import interrupted
from . import step as steps
from .container_start import ContainerStarter, SandboxUnusable, StartFailed, read_termination_message
from .observed import CrashBackoff, Failure, has_run
from .pleg import EXIT_POLL_DELAYS
from .podspec import cgroup, dns_warnings, every_container, target_of
from .probing.hooks import HookError, run_hook
from .redaction import Redactor
from .resize_actions import Resizer
from .resources import init_and_main_containers, pod_huge_pages, pod_limits
from .shared import WorkerContext
from .state import ContainerHistory, PodState

if TYPE_CHECKING:
    from . import v1

log = logging.getLogger(__name__)


def _post_start_hook(spec: v1.Container) -> v1.LifecycleHandler:
    return (spec.get("lifecycle") or {}).get("postStart") or {}


class PodActions(PodState):
    """All operations on a pod. `begin` starts an action. When the action ends, the latch is set."""

    def __init__(
        self,
        shared: WorkerContext,
        pod: v1.Pod,
        sandboxes: tuple[Sandbox, ...],
        containers: tuple[Container, ...],
    ) -> None:
        self._resizer = Resizer(shared, pod, self._restart, self._record_event)
        super().__init__(shared, self._resizer.update_pod(pod), sandboxes, containers)
        self._starter = ContainerStarter(
            shared.runtime,
            shared.images,
            self._volumes,
            shared.pools,
            shared.devices,
            shared.user_namespaces,
            shared.claims,
        )

    def begin(self, action: steps.Action) -> None:
        match action:
            case steps.CreateSandbox(attempt):
                self._spawn_once("sandbox", "", lambda: self._create_sandbox(attempt))
            case steps.StopSandbox(sandbox_id):
                self._spawn_once("stop", sandbox_id, lambda: self._stop_sandbox(sandbox_id))
            case steps.RemoveSandbox(sandbox_id):
                self._spawn_once("remove", sandbox_id, lambda: self._remove_sandbox(sandbox_id))
            case steps.StartContainer() if ("resize", "") in self._running_actions:
                pass  # Wait for the resize: the kernel may reject container limits above the pod cgroup's limits.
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

    def _supersede(self) -> None:
        if any(kind == "start" for kind, _ in self._running_actions):
            return  # Wait until the ids of the starting containers are known.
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
        try:
            if shared.claims and (claims := shared.claims.for_pod(self.pod)):
                await claims.prepare_pod(self.pod)
        except ClaimError as error:
            why = f"prepare dynamic resources: {error}"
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
        """Track a sandbox whose creation response was lost. Its name cannot be reused until the sandbox is removed."""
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
        self._redactors[name] = Redactor(spec, facts.sources.secrets)
        attempt = max((c.attempt for c in self.containers.values() if c.name == name), default=-1) + 1
        attempt = max(attempt, restarts)
        history = self._histories[name]
        target_name = target_of(pod, name)
        targets = [c for c in self.containers.values() if c.name == target_name and c.state is ContainerState.RUNNING]
        hook = _post_start_hook(spec)
        if hook and shared.mounts:
            await in_disk_thread(
                partial(interrupted.write, interrupted.hook_file(self._directory, name), [str(attempt)])
            )
        try:
            if shared.secure_pod is not None:
                await shared.secure_pod(self.uid)
            await self._stop_unknown_containers(name)
            await shared.logs.expect(self.pod, name, attempt)
            container = await self._starter.start(
                pod,
                spec,
                sandbox,
                attempt=attempt,
                restarts=restarts,
                facts=facts,
                record_event=partial(self._record_event, container=name),
                target=targets[0].id if targets else "",
            )
        except StartFailed as failed:
            if isinstance(failed, SandboxUnusable):
                await self._give_up_sandbox(sandbox)
            # On a restart, wait to see whether the sandbox died together with the container.
            if await self._sandbox_died(sandbox, EXIT_POLL_DELAYS if restarts else ()):
                # The failure is not the container's fault, so the container restarts at once in the next sandbox.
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
        if hook:
            self._runs[container.id].post_start = True
        self._store_container(replace(container, sandbox_id=sandbox.id))
        if shared.pleg.exited_during_start(container.id):
            self._tasks.spawn(shared.pleg.await_exit(self, container.id), f"ended/{name}")
        if hook:
            self._latch.set()
            await self._run_post_start_hook(spec, container, hook)

    async def _stop_unknown_containers(self, name: str) -> None:
        """Stop this container's runs in state unknown, so that two runs never overlap. Raises StartFailed."""
        for container in [c for c in self.containers.values() if c.name == name and c.state is ContainerState.UNKNOWN]:
            self._record_event(
                "Normal", "Killing", 'Container is in "unknown" state, try killing it before restart', name
            )
            try:
                await self._shared.runtime.stop_container(container.id, steps.grace_seconds(self.pod))
            except RuntimeCallError as error:
                raise StartFailed("KillContainerError", str(error)) from None
            await self._refresh_container(container.id)

    async def _give_up_sandbox(self, sandbox: Sandbox) -> None:
        """Stop a sandbox so that it is replaced.

        The sandbox is kept if a container has not exited, because the stop would kill that container. The sandbox is
        also kept if it never had a container, because a new sandbox would fail in the same way.
        """
        states = {each.state for each in self.containers.values() if each.sandbox_id == sandbox.id}
        if states == {ContainerState.EXITED}:
            with suppress(RuntimeCallError):  # The next start tries again.
                await self._shared.runtime.stop_sandbox(sandbox.id)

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
        self, pool: FairSlots, hook: v1.LifecycleHandler, spec: v1.Container, container_id: str
    ) -> None:
        async with nullcontext() if "sleep" in hook else pool.hold():
            try:
                await run_hook(self._shared.runtime, hook, spec, container_id, self._address())
            except HookError as error:
                raise HookError(self.redactor(spec["name"]).output(str(error))) from None

    async def _run_post_start_hook(self, spec: v1.Container, container: Container, hook: v1.LifecycleHandler) -> None:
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
            if self._shared.mounts:
                with suppress(OSError):  # At worst, the next agent runs the hook again.
                    await in_disk_thread(interrupted.hook_file(self._directory, spec["name"]).unlink)

    def _resume_post_start_hooks(self) -> None:
        """Rerun the postStart hooks that were interrupted when an earlier agent exited."""
        if not self._cut_hooks or self._gone or is_terminating(self.pod):
            return
        specs = {each["name"]: each for each in every_container(self.pod)}
        for container in self.containers.values():
            if container.id in self._cut_hooks and container.state is ContainerState.RUNNING:
                self._cut_hooks.remove(container.id)
                spec = specs[container.name]
                run = partial(self._run_post_start_hook, spec, container, _post_start_hook(spec))
                self._spawn_once("start", container.name, run)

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
        if (is_terminating(self.pod) or self._gone) and (start := self._running_actions.get(("start", action.name))):
            start.cancel()
        if action.restarts:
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
            hook = None if spec is None else (spec.get("lifecycle") or {}).get("preStop")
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
            self._warn("FailedKillPod", f"error killing pod: {error}")
            await asyncio.sleep(1.0)
            # Reset this only after the sleep. Otherwise the worker's next decision would retry the kill at once.
            self._runs[action.id].grace = None
            return
        await self._refresh_container(action.id)

    async def _run_pre_stop_hook(
        self, spec: v1.Container, container_id: str, hook: v1.LifecycleHandler, grace: float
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
            if facts.real and shared.open_store is not None:
                await hand_over(self.pod, self.containers.values(), facts.pods_dir, shared.open_store)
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

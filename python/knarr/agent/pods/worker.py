"""Runs one pod in one task: observes it, asks `step` what to do, starts the actions, and reports the status.

The worker decides nothing itself. Whenever an action ends, it calls `step` again.
"""

import asyncio
import math
import time
from collections import Counter
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from knarr.conventions.pod_claims import claim_names
from knarr.kits.objects import has_ended, is_terminating
from knarr.kits.shares import TENANT
from knarr.kits.tasks import Backoff, describe_error, supervise

from .. import metrics
from ..node.pressure import EMPTY_DIR_LIMIT, is_critical
from ..runtime import Container, ContainerState, Sandbox
from ..volumes import unused_volumes
from ..volumes.disk_queue import SCAN_THREADS, in_disk_thread
from ..volumes.source import VolumeSource
from . import interrupted, limits
from . import step as steps
from .admission import demands
from .observed import ObservedState, ProbeState, Rejection, log_name, reported_statuses
from .podspec import every_container
from .probing.probes import PROBE_FIELDS, ContainerProbes, Target
from .release_gate import ReleaseActions
from .resize import DeferredResize, conditions
from .restarts import restart_policy
from .shared import WorkerContext
from .state import ContainerHistory
from .status import OWNED_CONDITIONS, StatusList, claim_fields, pod_status

if TYPE_CHECKING:
    from . import v1

USAGE_PERIOD_SECONDS = 10.0
BATCH_ACTIONS, BATCH_SECONDS_PER_ACTION = 8, 0.004
"""Above this many running actions, completions are batched, because each decision reads all containers."""
SHARE_RETRY_SECONDS = 5.0
EVICTION_GRACE_SECONDS = 1
VOLUME_RETRY_FIRST, VOLUME_RETRY_LAST = 0.5, 30.0
CONTAINER_TYPES: dict[StatusList, str] = {
    "initContainerStatuses": "init_container",
    "containerStatuses": "container",
    "ephemeralContainerStatuses": "ephemeral_container",
}


def _count_terminations(old: v1.PodStatus, new: v1.PodStatus) -> None:
    def ends(entries: list[v1.ContainerStatus] | None) -> dict[str, v1.ContainerStateTerminated]:
        return {
            end.get("containerID", each["name"]): end
            for each in entries or ()
            for state in (each.get("lastState"), each.get("state"))
            if state and (end := state.get("terminated"))
        }

    for field, kind in CONTAINER_TYPES.items():
        if ended := ends(new.get(field)):
            for key in ended.keys() - ends(old.get(field)).keys():
                metrics.TERMINATIONS.increment(kind, str(ended[key]["exitCode"]), ended[key].get("reason", ""))


class PodWorker(ReleaseActions):
    """The worker of one pod. `update` and the `on_*` methods pass in changes. `run` works until the pod is gone."""

    def __init__(
        self,
        shared: WorkerContext,
        pod: v1.Pod,
        sandboxes: tuple[Sandbox, ...] = (),
        containers: tuple[Container, ...] = (),
    ) -> None:
        super().__init__(shared, pod, sandboxes, containers)
        self._volume_errors: dict[str, str] | None = None
        self._volumes_due = 0.0
        self._outdated_volumes: set[str] = set()
        self._volume_retry = Backoff(VOLUME_RETRY_FIRST, VOLUME_RETRY_LAST)
        self._usage_due = 0.0
        self._beyond_limit = self._size.excess if self.ended or is_terminating(pod) else ""
        self.demands = demands(self.pod)  # A pending resize is not included.
        self.probe_counts: Counter[tuple[str, str, str]] = Counter()
        self._status: v1.PodStatus = (pod.get("status") or {}).copy()
        self._shutdown_grace: int | None = None
        self._stopped = asyncio.Event()
        is_pending = self._status.get("phase", "Pending") == "Pending"
        self._pending_since = time.monotonic() if is_pending else None
        # The current operation and its start time, for kubelet's metric of pod workers.
        self._operation: tuple[str, float] | None = ("create", time.monotonic())

    @property
    def ended(self) -> bool:
        """Whether the pod has finished or is gone from the API. The scheduler then reuses its resources, even if its
        containers are still stopping."""
        return self._gone or has_ended(self.pod)

    @property
    def is_finished_and_idle(self) -> bool:
        """Whether the pod has finished, and there is nothing to do until it is deleted."""
        has_work = self._running_actions or self._gone or is_terminating(self.pod)
        return self._cleaned and self._reporter.is_idle and not has_work

    @property
    def deferred_resize(self) -> DeferredResize | None:
        return None if self._is_ending() else self._resizer.deferred

    # Inputs

    def update(self, pod: v1.Pod) -> None:
        """Accept a new revision of the pod."""
        self._reporter.on_update(pod)
        before, self.pod = self.pod, (pod := self._resizer.update_pod(pod))
        others = [c for c in (pod.get("status") or {}).get("conditions") or () if c["type"] not in OWNED_CONDITIONS]
        ours = [c for c in self._status.get("conditions") or () if c["type"] in OWNED_CONDITIONS]
        self._status["conditions"] = [*ours, *others]
        self._status.update(claim_fields(pod.get("status") or {}))
        old, new = before["metadata"], pod["metadata"]
        changed = old.get("labels") != new.get("labels") or old.get("annotations") != new.get("annotations")
        if before["spec"] != pod["spec"] or changed:
            self._spec_changed()
            self._reset_backoffs(before)
            self._operation = self._operation or ("update", time.monotonic())
        self._latch.set()

    def _reset_backoffs(self, before: v1.Pod) -> None:
        """Reset the back-off of each container whose image or resources have changed."""
        keys = {c["name"]: (c.get("image"), c.get("resources")) for c in every_container(before)}
        for container in every_container(self.pod):
            if (container.get("image"), container.get("resources")) != keys.get(name := container["name"]):
                self._histories[name] = ContainerHistory(restarting=self._histories[name].restarting)

    def _spec_changed(self) -> None:
        self._size = limits.PodSize(self.pod)
        self.demands = demands(self.pod)
        self._volumes.update(self._context())
        self._volumes_due = 0.0

    def on_deleted(self) -> None:
        """Record that the Pod object was deleted from the API."""
        self._gone = True
        self._latch.set()

    def reject(self, rejection: Rejection) -> None:
        self._rejection = rejection
        self._latch.set()

    def evict(self, signal: str, message: str, disruption: bool = False) -> None:
        """Terminate the pod at once, unless it is critical. `signal` names the resource that the pod overused."""
        if not is_critical(self.pod):
            self.evict_gracefully(signal, message, disruption)
            self.end_grace_period()

    def evict_gracefully(self, signal: str, message: str, disruption: bool) -> None:
        """Terminate the pod with its own grace period, even if it is critical."""
        if self._rejection is None:
            metrics.EVICTIONS.increment(signal)
            self._warn("Evicted", message)
            self.reject(Rejection("Evicted", message, disruption=disruption))

    def end_grace_period(self) -> None:
        """Cut the grace period short, if the node is already terminating the pod."""
        if self._rejection is not None and self._rejection.grace != EVICTION_GRACE_SECONDS:
            self.reject(replace(self._rejection, grace=EVICTION_GRACE_SECONDS))

    async def shut_down(self, grace_max: int) -> None:
        """Stop the pod for the host's shutdown, and wait until it has stopped. Its volumes and records stay."""
        running = {c.id for c in self.containers.values() if c.state is ContainerState.RUNNING}
        # Record which containers the shutdown interrupts, so that their exit code 0 does not count as success. With
        # restartPolicy Always no record is needed, because that policy ignores exit codes.
        if running and any(restart_policy(self.pod, each) != "Always" for each in every_container(self.pod)):
            self._interrupted |= running
            await asyncio.to_thread(interrupted.write, self._directory / interrupted.SHUTDOWN_FILE, self._interrupted)
        self._shutdown_grace = grace_max
        self._cancel("start", "sandbox")
        self._latch.set()
        await self._stopped.wait()

    async def flush_status(self) -> None:
        """Wait until the API server has the pod's status."""
        await self._reporter.flush()

    async def remove_dead(self) -> None:
        """Remove the containers of a finished pod, to free disk space."""
        if has_ended(self.pod):
            for container in [c for c in self.containers.values() if c.state is ContainerState.EXITED]:
                await self._remove_container(container.id)

    def objects_changed(self) -> None:
        """Handle the creation, change or deletion of a ConfigMap or Secret that the pod uses."""
        self._volumes_due = 0.0
        for history in self._histories.values():
            if history.failure is not None and history.failure.reason == "CreateContainerConfigError":
                history.failure = None
        self._latch.set()

    # The loop

    async def run(self) -> None:
        """Run until the pod is gone from the API and the node. Cancelling this leaves the containers running."""
        TENANT.set(self.namespace)
        if self.has_started() and not self.ended:
            self._size.adopt(self._shared.pools)
        self._tasks.supervise(f"pod/{self.name}/status", self._reporter.run, critical=False)
        try:
            await supervise(f"pod/{self.name}", self._loop, critical=False)
        finally:
            self._stopped.set()
            for _, probes in self._probes():
                await probes.close()
            await self._tasks.close()

    async def _loop(self) -> None:
        clock = self._shared.clock
        try:
            while True:
                self._operation = self._operation or ("sync", time.monotonic())
                async with self._shared.pools.loop_seconds.computing():
                    self._latch.clear()
                    error, self._action_error = self._action_error, None
                    if error is not None:
                        raise error
                    if self.finished:
                        break
                    wake = self._sync(clock())
                if not self._running_actions:
                    self._end_operation()
                await self._latch.wait(None if wake == math.inf else max(wake - clock(), 0.0) + 0.001)
                if len(self._running_actions) > BATCH_ACTIONS:
                    await asyncio.sleep(len(self._running_actions) * BATCH_SECONDS_PER_ACTION)
            self._end_operation()
        except Exception as failure:
            self._warn("FailedSync", f"error syncing pod: {describe_error(failure)}")
            raise

    def _end_operation(self) -> None:
        if self._operation is not None:
            (kind, began), self._operation = self._operation, None
            kind = "kill" if self._gone or is_terminating(self.pod) else kind
            metrics.POD_WORKER.observe(time.monotonic() - began, kind)

    def _sync(self, now: float) -> float:
        """Decide, report and start the actions. Returns the Unix time of the next sync."""
        self._shared.logs.observe(self.pod, self.containers.values())
        if self._unread_messages():
            # Read termination messages first: an exit is reported only once, and the cleanup removes the files.
            self._spawn_once("messages", "", self._read_messages)
            return math.inf
        if ("supersede", "") in self._running_actions:
            return math.inf  # The pod's restart must be recorded on disk before the first container is killed.
        wake = min(self._sync_limits(now), self._sync_resize(now), self._sync_volumes(now))
        self._read_gate()
        self._resume_post_start_hooks()
        if self._is_draining():
            self._spawn_once("drain", "", self._drain)
        decision = steps.step(self.pod, self._observe(), now)
        self._sync_probes()
        self._report_status(decision, now)
        self._sync_gate()
        self._unblock_sidecar_kills(decision.actions)
        for action in decision.actions:
            self.begin(action)
        if self._shutdown_grace is not None and not any(kind in ("kill", "stop") for kind, _ in self._running_actions):
            self._stopped.set()
        return min(wake, decision.wake_at, self._schedule_empty_dir_check(now))

    def _action_failed(self, key: tuple[str, str], error: BaseException) -> None:
        super()._action_failed(key, error)
        if key[0] == "volumes":
            self._volumes_due = 0.0

    def _dead_sandboxes(self) -> frozenset[str]:
        if ("sandbox", "") in self._running_actions:
            return frozenset()  # The runtime may list the new sandbox before it is ready.
        return frozenset(s.id for s in self.sandboxes.values() if not s.ready) - self._stopped_sandboxes

    def _probe_states(self) -> dict[str, ProbeState]:
        if self._shutdown_grace is not None:
            # Report not ready, so that Services stop sending new connections during the grace period.
            return dict.fromkeys(self.containers, ProbeState(ready=False))
        return {cid: probes.state for cid, probes in self._probes()}

    def _observe(self) -> ObservedState:
        by_name: dict[str, list[Container]] = {}
        for container in self.containers.values():
            shown = interrupted.as_failed(container) if container.id in self._interrupted else container
            if container.id in self._runs and (message := self._runs[container.id].message):
                shown = replace(shown, message=message)
            by_name.setdefault(container.name, []).append(shown)
        for found in by_name.values():
            found.sort(key=lambda c: (c.attempt, c.created_at), reverse=True)
        return ObservedState(
            sandboxes=tuple(sorted(self.sandboxes.values(), key=lambda s: (s.attempt, s.created_at), reverse=True)),
            containers={name: tuple(found) for name, found in by_name.items()},
            probes=self._probe_states(),
            failures={name: one.failure for name, one in self._histories.items() if one.failure},
            backoffs={name: one.backoff for name, one in self._histories.items() if one.backoff},
            rejection=self._rejection,
            sandbox_retry_at=self._sandbox_retry_at,
            volumes_ready=self._volume_errors == {} and not self._is_blocked_by_limit(),
            volumes_failed=bool(self._volume_errors or self._is_blocked_by_limit()),
            beyond_limit=bool(self._beyond_limit),
            cleaned=self._cleaned,
            holds_claims=self.uid in self._shared.claim_holders(),
            gone=self._gone,
            restarting=frozenset(name for name, one in self._histories.items() if one.restarting),
            hooks=frozenset(cid for cid, run in self._runs.items() if run.post_start),
            resources=self._resizer.applied,
            resize=tuple(conditions(self._resizer.pending, self._resizer.progress)),
            dead=self._dead_sandboxes(),
            shutdown_grace=self._shutdown_grace,
            superseded=self._superseded,
            totals=self._resizer.totals,
            backoff_max=self._shared.backoff_max,
            hold=self._hold,
            has_answered=self._has_answered,
            is_draining=self._shutdown_grace is None and self._is_draining(),
        )

    def _report_status(self, decision: steps.Decision, now: float) -> None:
        """Compute and report the status, and record an Event for each new back-off."""
        for name in decision.waiting:
            if not self._histories[name].backoff_reported:
                self._histories[name].backoff_reported = True
                text = f"Back-off restarting failed container {name} in pod {log_name(self.pod)}"
                self._warn("BackOff", text, name)
        observed = self._observe()
        observed = replace(observed, failures={**observed.failures, **decision.waiting})
        pod: v1.Pod = {**self.pod, "status": self._status}
        if self._is_blocked_by_limit():
            # Omit the container statuses, which might not fit into the object.
            phase = "Failed" if self._is_ending() else "Pending"
            self._status = {**self._status, "phase": phase, "reason": limits.REASON, "message": self._beyond_limit}
        else:
            self._status = pod_status(pod, observed, self._shared.host(), now)
            if self._shared.devices is not None:
                self._shared.devices.add_health(pod, self._status)
            if self._shared.claims and (claims := self._shared.claims.for_pod(pod)):
                claims.add_health(pod, self._status)
            _count_terminations(pod["status"], self._status)
        self.pod = {**self.pod, "status": self._status}
        if self._pending_since is not None and self._status.get("phase") == "Running":
            metrics.POD_START.observe(time.monotonic() - self._pending_since)
            self._pending_since = None
        if not self._gone:
            self._reporter.offer(self._status)

    def has_started(self) -> bool:
        return bool(self.sandboxes or self._status.get("startTime"))

    def _is_blocked_by_limit(self) -> bool:
        """Whether a limit blocks the whole pod. In a started pod, limits block only new ephemeral containers."""
        return bool(self._beyond_limit) and not self.has_started()

    def _is_ending(self) -> bool:
        ended = self._gone or is_terminating(self.pod) or self._rejection is not None or self._cleaned
        return ended or self._status.get("phase") in ("Succeeded", "Failed")

    # Resources

    def _sync_limits(self, now: float) -> float:
        """Check the node's limits, and reserve room in the namespace's shares. Returns the time of the next retry."""
        if self._is_ending():
            return math.inf
        no_disk = "" if self.has_started() or self._size.excess else self._shared.check_disk_share(self.pod)
        before, self._beyond_limit = self._beyond_limit, no_disk or self._size.reserve(self._shared.pools)
        # Record an Event only if the message's first sentence changes, because the figures after it change often.
        if self._beyond_limit.partition(". ")[0] not in ("", before.partition(". ")[0]):
            what = "container" if self._is_blocked_by_limit() else "ephemeral container"
            self._warn(limits.REASON, f"No {what} can start: {self._beyond_limit}")
        return now + SHARE_RETRY_SECONDS if self._beyond_limit and not self._size.excess else math.inf

    def _sync_resize(self, now: float) -> float:
        """Allocate and apply a pending resize. Returns when to check again."""
        resizer = self._resizer
        if self.ended or is_terminating(self.pod) or self._rejection is not None:
            return math.inf
        pod = resizer.allocate(self.pod, now)
        if pod is not self.pod:
            before, self.pod = self.pod, pod
            self._spec_changed()
            self._reset_backoffs(before)
        outdated = resizer.outdated_containers(self.pod, self.containers)
        is_killing = any(("kill", container.id) in self._running_actions for _, container in outdated)
        if resizer.progress is not None and now >= resizer.apply_at and not is_killing:
            self._spawn_once("resize", "", partial(resizer.advance, self.pod, outdated, resizer.progress))
        return resizer.wake_at(now)

    # Volumes

    def _sync_volumes(self, now: float) -> float:
        """Set up or refresh the volumes if that is due. Returns when to check again."""
        if self._is_ending() or self._is_blocked_by_limit():
            return math.inf
        if ("volumes", "") in self._running_actions:
            return math.inf  # The running setup wakes the worker when it ends.
        if now < self._volumes_due:
            return self._volumes_due
        self._volumes_due = math.inf
        self._spawn(("volumes", ""), self._setup_volumes())
        return math.inf

    def names_claim(self, claim: str) -> bool:
        """Whether the pod's spec refers to `claim`, which has the form NAMESPACE/NAME."""
        namespace, _, name = claim.partition("/")
        return namespace == self.namespace and name in claim_names(self.pod)

    def uses_volume(self, volume: str, claim: str) -> bool:
        """Whether a container uses this local volume, or could be starting with it.

        After an agent restart, a running pod's volumes are unknown until they are set up again. Meanwhile, this checks
        whether the pod's spec refers to `claim`.
        """
        is_running = any(each.state is ContainerState.RUNNING for each in self.containers.values())
        if self._volumes.has_set_up(volume):
            return is_running or not (self._cleaned or self.ended)
        return is_running and self._shared.mounts and self.names_claim(claim)

    def has_refreshed(self, volume: str) -> bool:
        """Whether the volume has all changes that this worker has received."""
        is_pending = self._volumes_due <= 0 or ("volumes", "") in self._running_actions
        return not is_pending and volume not in self._outdated_volumes

    def writable_host_directories(self) -> list[Path]:
        return [] if self.ended else self._volumes.writable_host_directories()

    def volume_sources(self) -> dict[str, VolumeSource]:
        return self._volumes.sources()

    async def _setup_volumes(self) -> None:
        shared = self._shared
        await self._read_objects()
        errors = await self._volumes.setup(unused_volumes(self.pod))
        self._outdated_volumes = set(errors)
        if not errors:
            # Schedule the renewal only on success. After an error, an overdue renewal would bypass the back-off.
            self._volumes_due = min(self._volumes_due, self._volumes.renew_at())
        for name, message in errors.items():
            if self._volume_errors is None or self._volume_errors.get(name) != message:
                self._warn("FailedMount", f'MountVolume.SetUp failed for volume "{name}" : {message}')
        if errors and (self._volume_errors == {} or all(map(self._volumes.is_ready, errors))):
            # Mounted volumes stay as they are while a source is missing: containers go on with the old content.
            errors = {}
            self._volumes_due = min(self._volumes_due, shared.clock() + VOLUME_RETRY_LAST)
        elif errors:
            self._volumes_due = min(self._volumes_due, shared.clock() + self._volume_retry.next())
        else:
            self._volume_retry.reset()
        self._volume_errors = errors

    def _schedule_empty_dir_check(self, now: float) -> float:
        if self._rejection is not None or self._gone or not self._volumes.limited():
            return math.inf
        if now >= self._usage_due:
            self._usage_due = now + USAGE_PERIOD_SECONDS
            self._spawn_once("usage", "", self._enforce_empty_dir_limits)
        return self._usage_due

    async def _enforce_empty_dir_limits(self) -> None:
        over = await in_disk_thread(self._volumes.over_limit, SCAN_THREADS)
        if over is not None:
            text = f'Usage of EmptyDir volume "{over[0]}" exceeds the limit "{over[1]}". '
            self.evict(EMPTY_DIR_LIMIT, text)

    # Probes

    def _probes(self) -> list[tuple[str, ContainerProbes]]:
        """Return the running probes with their container ids."""
        return [(cid, run.probes) for cid, run in self._runs.items() if run.probes is not None]

    def _sync_probes(self) -> None:
        wanted: dict[str, tuple[Container, v1.Container]] = {}
        if not self._gone and self._shutdown_grace is None:
            specs = {c["name"]: c for c in every_container(self.pod)}
            for container in self.containers.values():
                spec = specs.get(container.name)
                if spec is None or container.state is not ContainerState.RUNNING or self._runs[container.id].post_start:
                    continue
                if any(field in spec for field in PROBE_FIELDS.values()):
                    wanted[container.id] = (container, spec)
        for cid, probes in self._probes():
            if cid not in wanted:
                self._runs[cid].probes = None
                self._tasks.spawn(probes.close(), "probes-end")
        for cid, (container, spec) in wanted.items():
            if self._runs[cid].probes is None:
                self._runs[cid].probes = self._start_probes(container, spec)
        if is_terminating(self.pod) or self._rejection is not None:
            for _, probes in self._probes():
                probes.stop_liveness_probes()

    def _start_probes(self, container: Container, spec: v1.Container) -> ContainerProbes:
        entries = reported_statuses(self._status)
        own = (each for each in entries if each.get("containerID", "").endswith(f"://{container.id}"))
        before = next(own, None) or {}
        return ContainerProbes(
            self._shared.runtime,
            Target(container.id, self._address(), spec),
            container.started_at / 1e9,
            self._shared.clock,
            self._latch.set,
            lambda reason, text: self._warn(reason, self.redactor(container.name).output(text), container.name),
            started=bool(before.get("started")),
            ready=bool(before.get("ready")),
            counts=self.probe_counts,
            pools=self._shared.pools,
            pause=self.probe_pause,
        )

"""Decides what to do next for one pod. Pure: `step(pod, observed, now) -> Decision`.

       no sandbox ----CreateSandbox----> sandbox ready ----StartContainer (init, in order)----> initialized
            ^                                 |                                                      |
            | CreateSandbox(attempt + 1)      | died: StopSandbox                     StartContainer (all at once)
            +---------------------------------+                                                      |
                                                   KillContainer (probe failed, definition changed) <+-> restarts
       deleted, rejected, or all containers done:
            KillContainer (all at once; sidecars wait for their turn) -> StopSandbox -> Cleanup -> Forget
       an exit matches a rule RestartAllContainers: Supersede -> KillContainer (all at once) -> sandbox ready
       the host shuts down: like a deletion, but only up to StopSandbox

A decision lists every action that can start now. The worker starts those that are not already running, and calls
`step` again when anything changes. Repeating a decision for the same input is harmless. `wake_at` is the time at
which the decision changes by itself.

Source: Kubernetes, kuberuntime_manager.go (computePodActions, doBackOff), pkg/kubelet/pod_workers.go.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from knarr.kits.objects import is_terminating
from knarr.kits.text.gofmt import format_go_duration
from knarr.kits.text.timestamps import seconds_or_zero

from ..runtime import Container, ContainerState, Sandbox
from .observed import CrashBackoff, Failure, ObservedState, Rejection, log_name
from .podspec import CONTAINER_HASH, container_hash, role
from .resources import is_sidecar
from .restarts import (
    has_init_failed,
    init_failed_permanently,
    must_restart_all,
    restart_policy,
    restarts_after,
    runs_once,
    should_restart,
)
from .status import next_restart_count, restart_count

if TYPE_CHECKING:
    from . import v1

CRASH_BACKOFF_FIRST = 10.0
CRASH_BACKOFF_RESET = 600.0
GRACE_SECONDS_MIN = 2
DEADLINE = Rejection("DeadlineExceeded", "Pod was active on the node longer than the specified deadline")
SANDBOX_LOST = Rejection("Terminated", "Pod sandbox ended before all containers had run, and restartPolicy is Never")


@dataclass(frozen=True)
class CreateSandbox:
    attempt: int


@dataclass(frozen=True)
class StopSandbox:
    """Stop a sandbox and its running containers."""

    id: str


@dataclass(frozen=True)
class RemoveSandbox:
    id: str


@dataclass(frozen=True)
class StartContainer:
    name: str
    restarts: int  # the restart count to report
    backoff: CrashBackoff | None = None  # the back-off to record once the container has started


@dataclass(frozen=True)
class KillContainer:
    id: str
    name: str
    grace: int  # seconds, including the preStop hook
    message: str  # for the Event `Killing`
    reason: str = ""
    held: bool = False  # Delay SIGTERM until other containers have stopped, at most for the grace period.
    restarts: bool = False  # The container starts again afterwards, whatever its exit code.


@dataclass(frozen=True)
class RemoveContainer:
    id: str


@dataclass(frozen=True)
class Supersede:
    """Begin a restart of the whole pod: record that the runs of its init and main containers no longer count."""


@dataclass(frozen=True)
class Cleanup:
    """Release devices and claims, unmount the volumes, remove cgroups."""


@dataclass(frozen=True)
class Forget:
    """Report the final status, delete the Pod object, and remove its sandboxes and logs."""


@dataclass(frozen=True)
class Reject:
    rejection: Rejection


Action = (
    CreateSandbox
    | StopSandbox
    | RemoveSandbox
    | StartContainer
    | KillContainer
    | RemoveContainer
    | Supersede
    | Cleanup
    | Forget
    | Reject
)


@dataclass(frozen=True)
class Decision:
    actions: tuple[Action, ...] = ()
    waiting: Mapping[str, Failure] = field(default_factory=dict)  # the states of containers in back-off
    wake_at: float = math.inf  # Unix time


@dataclass
class _DecisionBuilder:
    """A Decision that is being built."""

    actions: list[Action]
    waiting: dict[str, Failure]
    wake_at: float


def grace_seconds(pod: v1.Pod) -> int:
    metadata = pod["metadata"]
    value = metadata.get("deletionGracePeriodSeconds") if is_terminating(pod) else None
    if value is None:
        value = pod["spec"].get("terminationGracePeriodSeconds")
    return 30 if value is None else int(value)


def step(pod: v1.Pod, observed: ObservedState, now: float) -> Decision:
    """Decide the pod's next actions. `now` is the Unix time."""
    if observed.is_draining:
        return Decision()
    if is_terminating(pod) or observed.gone or observed.rejection is not None:
        return _decide_termination(pod, observed)
    status = pod.get("status") or {}
    if status.get("phase") in ("Succeeded", "Failed") or observed.cleaned:
        # The deadline does not apply to a pod that has already ended.
        return _decide_termination(pod, observed)
    if observed.shutdown_grace is not None:
        return Decision(_decide_stop(pod, observed))
    wake = math.inf
    deadline = pod["spec"].get("activeDeadlineSeconds")
    if deadline is not None and (began := seconds_or_zero(status.get("startTime"))):
        if now >= began + deadline:
            return Decision((Reject(DEADLINE),))
        wake = began + deadline
    if superseded := observed.running_superseded():
        return Decision(tuple(KillContainer(c.id, c.name, 0, "killing") for c in superseded), wake_at=wake)
    if must_restart_all(pod, observed):
        return Decision((Supersede(),), wake_at=wake)
    return _decide_running_pod(pod, observed, now, wake)


def _decide_kills(pod: v1.Pod, alive: Sequence[tuple[str, Container]], grace: int) -> tuple[KillContainer, ...]:
    """Plan kills with one shared grace period. A sidecar's kill waits for main containers and later sidecars."""
    if not alive:
        return ()
    sidecars = [c["name"] for c in pod["spec"].get("initContainers", ()) if is_sidecar(c)]
    order = [*sidecars, *(c["name"] for c in pod["spec"]["containers"])]
    running = {name for name, _ in alive}
    held = sidecars[: max((index for index, name in enumerate(order) if name in running), default=0)]
    return tuple(KillContainer(c.id, n, grace, f"Stopping container {n}", held=n in held) for n, c in alive)


def _decide_stop(pod: v1.Pod, observed: ObservedState) -> tuple[Action, ...]:
    """Stop the containers first, and then the sandboxes. Returns nothing when all have stopped."""
    grace = 1 if observed.gone and not is_terminating(pod) else grace_seconds(pod)
    if observed.rejection is not None and observed.rejection.grace is not None:
        grace = min(grace, observed.rejection.grace)
    if observed.shutdown_grace is not None:
        grace = min(grace, observed.shutdown_grace)
    kills = _decide_kills(pod, observed.all_running(), max(grace, 1))  # At least 1 s, so that preStop hooks start.
    return kills or tuple(StopSandbox(s.id) for s in observed.sandboxes if s.ready or s.id in observed.dead)


def _decide_termination(pod: v1.Pod, observed: ObservedState) -> Decision:
    if stops := _decide_stop(pod, observed):
        return Decision(stops)
    if not observed.cleaned:
        return Decision((Cleanup(),))
    if observed.gone or (is_terminating(pod) and not observed.holds_claims):
        return Decision((Forget(),))
    return Decision()


def _decide_running_pod(pod: v1.Pod, observed: ObservedState, now: float, wake: float) -> Decision:
    spec = pod["spec"]
    newest = observed.sandboxes[0] if observed.sandboxes else None
    usable = newest is not None and newest.ready and (bool(newest.ips) or bool(spec.get("hostNetwork")))
    # Kill containers that have outlived their sandbox: their address is no longer the pod's.
    strays = [
        (n, c) for n, c in observed.all_running() if newest is None or not usable or not _is_in_sandbox(newest, c)
    ]
    if kills := _decide_kills(pod, strays, grace_seconds(pod)):
        return Decision(kills, wake_at=wake)
    stale = [s for s in observed.sandboxes if s.ready and (s is not newest or not usable)]
    if not usable:
        # Stop dead sandboxes too, or their host ports would shadow those of the next sandbox.
        stale += [s for s in observed.sandboxes if s.id in observed.dead]
    if stale:
        return Decision(tuple(StopSandbox(s.id) for s in stale), wake_at=wake)
    if not usable:
        return _decide_new_sandbox(pod, observed, now, wake)
    builder = _DecisionBuilder(_decide_pruning(observed), {}, wake)
    initialized = _decide_init_containers(pod, observed, now, builder)
    if not initialized and init_failed_permanently(pod, observed):
        actions = *_decide_pruning(observed), *_decide_termination(pod, observed).actions
        return Decision(actions, builder.waiting, builder.wake_at)
    # Ephemeral containers do not wait for init containers, because somebody may want to debug an init container.
    # An ephemeral container runs only once, even if the runtime has lost its record.
    reported = (pod.get("status") or {}).get("ephemeralContainerStatuses") or ()
    ran = {each["name"] for each in reported if {"running", "terminated"} & set(each.get("state") or ())}
    for ephemeral in spec.get("ephemeralContainers") or ():
        if observed.newest(ephemeral["name"]) is None and ephemeral["name"] not in ran and not observed.beyond_limit:
            _decide_start(pod, ephemeral, observed, now, builder)
    if not initialized:
        return Decision(tuple(builder.actions), builder.waiting, builder.wake_at)
    kept = 0
    held = False
    for container in spec["containers"]:
        name = container["name"]
        current = observed.current(name)
        if current is not None and current.state is ContainerState.RUNNING:
            kill = _kill_if_needed(pod, container, current, observed)
            kept += 1
            held = held or current.id in observed.hooks
            if kill is not None:
                builder.actions.append(kill)
            continue
        if should_restart(pod, container, current) or name in observed.restarting:
            kept += 1
            if held:
                continue
            starts = _decide_start(pod, container, observed, now, builder)
            # Hold back the later containers, because they may need this container's postStart hook to finish first.
            held = starts and bool((container.get("lifecycle") or {}).get("postStart"))
    if kept == 0:
        # All containers are done, so sidecars and the sandbox are not needed any more.
        return Decision((*_decide_pruning(observed), *_decide_termination(pod, observed).actions), {}, builder.wake_at)
    return Decision(tuple(builder.actions), builder.waiting, builder.wake_at)


def _decide_new_sandbox(pod: v1.Pod, observed: ObservedState, now: float, wake: float) -> Decision:
    spec = pod["spec"]
    attempt = max((s.attempt for s in observed.sandboxes), default=-1) + 1
    if observed.containers and attempt:
        is_done = not any(should_restart(pod, c, observed.current(c["name"])) for c in spec["containers"])
        if is_done or init_failed_permanently(pod, observed):
            return Decision(_decide_termination(pod, observed).actions, wake_at=wake)
        if runs_once(pod):
            return Decision((Reject(SANDBOX_LOST),))
    if observed.volumes_failed:
        return Decision(wake_at=wake)
    if now < observed.sandbox_retry_at:
        return Decision(wake_at=min(wake, observed.sandbox_retry_at))
    return Decision((CreateSandbox(attempt),), wake_at=wake)


def _is_in_sandbox(sandbox: Sandbox, container: Container) -> bool:
    return container.sandbox_id in ("", sandbox.id)


def _decide_init_containers(pod: v1.Pod, observed: ObservedState, now: float, builder: _DecisionBuilder) -> bool:
    """Plan the init containers in order. Returns whether the main containers may start."""
    spec = pod["spec"]
    main_began = any(
        (c := observed.current(m["name"])) is not None and _is_in_sandbox(observed.sandboxes[0], c)
        for m in spec["containers"]
    )
    for container in spec.get("initContainers") or ():
        name = container["name"]
        current = observed.current(name)
        if current is not None and not _is_in_sandbox(observed.sandboxes[0], current):
            current = None  # Init containers run again in each sandbox.
        if is_sidecar(container):
            if current is not None and current.state is ContainerState.RUNNING:
                if kill := _kill_if_needed(pod, container, current, observed):
                    builder.actions.append(kill)
                probe = observed.probes.get(current.id)
                started = probe.started if probe is not None else "startupProbe" not in container
                if (started and current.id not in observed.hooks) or main_began:
                    continue
                return False
            _decide_start(pod, container, observed, now, builder)
            if main_began:
                continue
            return False
        if main_began:
            continue
        if current is not None and current.state is ContainerState.RUNNING:
            return False
        if current is not None and current.state is ContainerState.EXITED and name not in observed.restarting:
            if not has_init_failed(pod, name, observed):
                continue
            if not restarts_after(pod, container, current.exit_code, failed=True):
                return False
        _decide_start(pod, container, observed, now, builder)
        return False
    return True


def _kill_if_needed(
    pod: v1.Pod, container: v1.Container, current: Container, observed: ObservedState
) -> KillContainer | None:
    name = container["name"]
    probe = observed.probes.get(current.id)
    grace, reason = grace_seconds(pod), ""
    is_init = is_sidecar(container) and role(pod, container) == "sidecar"
    title, restarts = "Init container" if is_init else "Container", restart_policy(pod, container) != "Never"
    if current.annotations.get(CONTAINER_HASH, container_hash(container)) != container_hash(container):
        message, restarts = f"{title} {name} definition changed", True
    elif probe is not None and probe.failed:
        message, reason = f"{title} {name} failed {probe.failed} probe", probe.failed
        failed = container.get("startupProbe") if probe.failed == "startup" else container.get("livenessProbe")
        own = (failed or {}).get("terminationGracePeriodSeconds")
        grace = grace if own is None else int(own)
    else:
        return None
    restarts = restarts and not is_init  # A sidecar always restarts, so it does not need this flag.
    if restarts:
        message += ", will be restarted"
    return KillContainer(current.id, name, grace, message, reason, restarts=restarts)


def _decide_start(
    pod: v1.Pod, container: v1.Container, observed: ObservedState, now: float, builder: _DecisionBuilder
) -> bool:
    """Plan the container's start, or the time to try again. Returns whether it starts now."""
    name = container["name"]
    if not observed.volumes_ready:
        # Sandbox and volumes are created concurrently; a container needs both.
        return False
    failure = observed.failures.get(name)
    if failure is not None and now < failure.retry_at:
        builder.wake_at = min(builder.wake_at, failure.retry_at)
        return False
    newest = observed.newest(name)
    if newest is None:
        builder.actions.append(StartContainer(name, next_restart_count(pod, name)))
        return True
    held = observed.backoffs.get(name)
    # If its start was interrupted, a container has no finish time. Its back-off then counts from that start.
    last_start = now if held is None else held.updated
    finished = newest.finished_at / 1e9 if newest.finished_at else last_start
    if held is None or finished - held.updated > CRASH_BACKOFF_RESET:
        backoff = CrashBackoff(min(CRASH_BACKOFF_FIRST, observed.backoff_max), now)
    elif now < finished + held.delay:
        text = f"back-off {format_go_duration(int(held.delay))} restarting failed container={name} pod={log_name(pod)}"
        until = finished + held.delay
        builder.waiting[name] = Failure("CrashLoopBackOff", text, until)
        builder.wake_at = min(builder.wake_at, until)
        return False
    else:
        backoff = CrashBackoff(min(held.delay * 2, observed.backoff_max), now)
    builder.actions.append(StartContainer(name, restart_count(newest) + 1, backoff))
    return True


def _decide_pruning(observed: ObservedState) -> list[Action]:
    """Plan the removal of all but the newest two runs of each container, and of old sandboxes without containers."""
    actions: list[Action] = []
    used: set[str] = set()
    for found in observed.containers.values():
        for index, container in enumerate(found):
            if index >= 2 and container.state is not ContainerState.RUNNING:
                actions.append(RemoveContainer(container.id))
            else:
                used.add(container.sandbox_id)
    for sandbox in observed.sandboxes[1:]:
        if sandbox.id in observed.dead:
            actions.append(StopSandbox(sandbox.id))
        elif not sandbox.ready and sandbox.id not in used:
            actions.append(RemoveSandbox(sandbox.id))
    return actions

"""The PodStatus a kubelet would report. Pure: `pod_status(pod, observed, host, now)`.

Source: Kubernetes, pkg/kubelet/kubelet_pods.go (getPhase, convertToAPIContainerStatuses, generateAPIPodStatus) and
pkg/kubelet/status/generate.go (conditions).
"""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal

from knarr.conventions.docker_habits import HAND_OVER
from knarr.conventions.release_gate import ANSWERING
from knarr.kits.objects import annotations_of, is_condition_true, is_terminating

from ..runtime import Container, ContainerState
from .gate_conditions import with_gate_conditions
from .isolation import RECURSIVE_MOUNTS
from .observed import ObservedState, reported_statuses, timestamp
from .podspec import RESTART_COUNT, every_container
from .resources import is_sidecar, qos_class
from .restarts import OOM_KILLED, can_restart_all, has_init_failed, must_restart_all, restarts_after, should_restart

if TYPE_CHECKING:
    from . import v1

CREATING, INITIALIZING = "ContainerCreating", "PodInitializing"
STATUS_UNKNOWN = "ContainerStatusUnknown"
RESTARTING_ALL: v1.ContainerStateWaiting = {
    "reason": "RestartingAllContainers",
    "message": "The container is removed because RestartAllContainers in place",
}
RESTARTING_CONDITION = "AllContainersRestarting"
FINAL_PHASES = ("Succeeded", "Failed")
EPOCH = "1970-01-01T00:00:00Z"
MESSAGES_BYTES_MAX = 12 << 10
"""The size limit of a pod's termination messages together. Each container gets an equal share."""

StatusList = Literal["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"]
STATUS_LISTS: tuple[StatusList, ...] = ("initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses")


@dataclass(frozen=True)
class Host:
    """The facts about the node that appear in pod statuses."""

    ips: tuple[str, ...]
    runtime: str = "containerd"  # the prefix of container ids


def restart_count(container: Container) -> int:
    text = container.annotations.get(RESTART_COUNT, "")
    return int(text) if text.isdecimal() else container.attempt


def next_restart_count(pod: v1.Pod, name: str) -> int:
    """Continue the restart count from the pod's status, for a container that the runtime has no record of."""
    entry = next((each for each in reported_statuses(pod.get("status") or {}) if each["name"] == name), None) or {}
    last = (entry.get("lastState") or {}).get("terminated") or {}
    # If an earlier status reported the container as lost, the restart is already counted. Do not count it again.
    uncounted = _is_running_or_terminated(entry) or (
        bool(last) and last.get("reason") not in (STATUS_UNKNOWN, RESTARTING_ALL["reason"])
    )
    return int(entry.get("restartCount", 0)) + uncounted


def _is_running_or_terminated(status: v1.ContainerStatus) -> bool:
    state = status.get("state") or {}
    return "running" in state or "terminated" in state


def _container_state(pod: v1.Pod, container: Container, prefix: str) -> v1.ContainerState:
    if container.state is ContainerState.RUNNING:
        return {"running": {"startedAt": timestamp(container.started_at)}}
    if container.state is ContainerState.EXITED:
        ended: v1.ContainerStateTerminated = {
            "exitCode": container.exit_code,
            "reason": container.reason or ("Completed" if container.exit_code == 0 else "Error"),
            # A container that never ran has the epoch as its start, as in kubelet.
            "startedAt": timestamp(container.started_at) or EPOCH,
            "finishedAt": timestamp(container.finished_at) or EPOCH,
            "containerID": f"{prefix}://{container.id}",
        }
        if container.message:
            share = MESSAGES_BYTES_MAX // len(every_container(pod))
            ended["message"] = container.message.encode()[:share].decode(errors="ignore")
        return {"terminated": ended}
    return {"waiting": {}}


def _superseded_state() -> v1.ContainerState:
    reason, message = RESTARTING_ALL["reason"], RESTARTING_ALL["message"]
    return {
        "terminated": {"exitCode": 137, "reason": reason, "message": message, "startedAt": None, "finishedAt": None}
    }


def _without_record(pod: v1.Pod, old: v1.ContainerStatus) -> v1.ContainerStatus:
    """Status fields for a container that the runtime does not know, derived from its last reported entry."""
    state, count = old.get("state") or {}, old.get("restartCount", 0)
    if state.get("terminated"):
        kept: v1.ContainerStatus = {"state": state, "lastState": old.get("lastState") or {}, "restartCount": count}
        kept["imageID"] = old.get("imageID", "")
        return {**kept, "containerID": old["containerID"]} if "containerID" in old else kept
    if state.get("running"):
        lost = "The container could not be located when the pod was deleted.  The container used to be Running"
        last: v1.ContainerState = {"terminated": {"exitCode": 137, "reason": STATUS_UNKNOWN, "message": lost}}
        return {"restartCount": count + (not is_terminating(pod)), "lastState": last}
    return {"restartCount": count, "lastState": old.get("lastState") or {}}


def container_status(
    pod: v1.Pod,
    container: v1.Container,
    observed: ObservedState,
    old: v1.ContainerStatus | None,
    host: Host,
    init: bool,
) -> v1.ContainerStatus:
    """One entry of containerStatuses. old: the last reported entry, for containers that the runtime no longer knows."""
    name, spec = container["name"], pod["spec"]
    found = observed.containers.get(name, ())
    is_in_post_start = bool(found) and found[0].id in observed.hooks and found[0].state is ContainerState.RUNNING
    if is_in_post_start:
        # Show the previous state until the postStart hook has finished.
        found = found[1:]
    newest = found[0] if found else None
    status: v1.ContainerStatus = {
        "name": name,
        "image": container.get("image", ""),
        "imageID": "",
        "state": {"waiting": {"reason": INITIALIZING if spec.get("initContainers") else CREATING}},
        "lastState": {},
        "ready": False,
        "restartCount": 0,
        "started": False,
    }
    if newest is None:
        status |= _without_record(pod, old or {})
        is_due = init and not is_sidecar(container) and "waiting" in status["state"]
        if is_due and any(observed.current(each["name"]) for each in spec["containers"]):
            lost = "Unable to get init container status from container runtime and pod has been initialized"
            message = f"{lost}, treat it as exited normally"
            status["state"] = {"terminated": {"exitCode": 0, "reason": "Completed", "message": message}}
    elif newest.id in observed.superseded and newest.state is not ContainerState.RUNNING:
        status |= {"lastState": _superseded_state(), "restartCount": restart_count(newest) + 1}
        if observed.running_superseded():
            status["state"] = {"waiting": RESTARTING_ALL.copy()}
        newest = None
    if newest is not None:
        status["image"] = newest.image or status["image"]
        status["imageID"] = newest.image_ref
        status["containerID"] = f"{host.runtime}://{newest.id}"
        status["restartCount"] = restart_count(newest)
        status["state"] = _container_state(pod, newest, host.runtime)
        before = ((old or {}).get("state") or {}).get("terminated") or {}
        if newest.state is ContainerState.EXITED and before.get("containerID") == status["containerID"]:
            # Keep the reported message, because its file may be gone by now.
            status["state"] = {"terminated": before.copy()}
            if newest.reason == OOM_KILLED:  # containerd may report an OOM kill only after the exit
                status["state"]["terminated"]["reason"] = newest.reason
        last = (old or {}).get("lastState") or {}
        if (last.get("terminated") or {}).get("containerID") == status["containerID"]:
            status["lastState"] = last  # A back-off has ended. Do not go back to an older run.
        elif len(found) > 1 and found[1].id in observed.superseded:
            status["lastState"] = _superseded_state()
        elif len(found) > 1:
            status["lastState"] = _container_state(pod, found[1], host.runtime)
        elif old is not None and old.get("restartCount", 0) >= status["restartCount"]:
            status["lastState"] = last
        elif before:
            status["lastState"] = {"terminated": before.copy()}
        if newest.user is not None:
            uid, gid, groups = newest.user
            status["user"] = {"linux": {"uid": uid, "gid": gid, "supplementalGroups": list(groups)}}
    failure = observed.failures.get(name)
    ended = (pod.get("status") or {}).get("phase") in FINAL_PHASES
    restarts = should_restart(pod, container, newest)
    has_failed = init and "terminated" in status["state"] and has_init_failed(pod, name, observed)
    if has_failed and not is_terminating(pod):
        restarts = restarts_after(pod, container, status["state"]["terminated"]["exitCode"], failed=True)
    # Show a container as waiting if it restarts despite its policy. Once it is reported as `terminated`, the API does
    # not allow another state.
    is_replaced = (
        not restarts and "terminated" in status["state"] and (is_in_post_start or _is_restarting(pod, name, observed))
    )
    if not ended and (is_replaced or (restarts and failure is not None)):
        if "terminated" in status["state"]:
            status["lastState"] = status["state"]
        status["state"] = {
            "waiting": {"reason": failure.reason, "message": failure.message} if failure else {"reason": CREATING}
        }
    if not has_failed:
        _set_readiness(container, status, newest, observed, init)
    if mounts := container.get("volumeMounts"):
        recursive = set(json.loads(newest.annotations.get(RECURSIVE_MOUNTS, "[]")) if newest is not None else ())
        status["volumeMounts"] = [_mount_status(m, m["mountPath"] in recursive) for m in mounts]
    resources = container.get("resources") or {}
    if "containerID" in status:
        applied = observed.resources.get(newest.id) if newest is not None and "running" in status["state"] else None
        # If the container has no limits of its own, hide the limits that it inherits from the pod.
        if applied is not None and not resources.get("limits"):
            applied = applied.copy()
            applied.pop("limits", None)
        status["resources"] = resources if applied is None else applied
        if resources.get("requests"):
            status["allocatedResources"] = resources["requests"]
    return status


def _is_restarting(pod: v1.Pod, name: str, observed: ObservedState) -> bool:
    """Whether the container was killed in order to restart it, and that restart is still possible."""
    return name in observed.restarting and not (
        is_terminating(pod) or observed.rejection is not None or observed.cleaned
    )


def _mount_status(mount: v1.VolumeMount, recursive: bool) -> v1.VolumeMountStatus:
    status: v1.VolumeMountStatus = {"name": mount["name"], "mountPath": mount["mountPath"]}
    if mount.get("readOnly"):
        status |= {"readOnly": True, "recursiveReadOnly": "Enabled" if recursive else "Disabled"}
    return status


def _set_readiness(
    container: v1.Container, status: v1.ContainerStatus, newest: Container | None, observed: ObservedState, init: bool
) -> None:
    running = newest is not None and "running" in status["state"]
    if running and newest is not None:
        probe = observed.probes.get(newest.id)
        has_startup, has_readiness = "startupProbe" in container, "readinessProbe" in container
        if init and not is_sidecar(container):
            status["started"] = True
            return
        started = probe.started if probe is not None else not has_startup
        ready = probe.ready if probe is not None else not has_readiness
        status["started"], status["ready"] = started, started and ready
    elif init and not is_sidecar(container):
        status["ready"] = (status["state"].get("terminated") or {}).get("exitCode") == 0


def _runs_again(pod: v1.Pod, container: v1.Container, status: v1.ContainerStatus, init: bool) -> bool:
    """Whether a stopped main container, or a failed init container, is restarted."""
    ended = status["state"].get("terminated") or status["lastState"]["terminated"]
    failed = init or "waiting" in status["state"]
    return ended.get("reason") == RESTARTING_ALL["reason"] or restarts_after(pod, container, ended["exitCode"], failed)


def phase(pod: v1.Pod, init: Sequence[v1.ContainerStatus], main: Sequence[v1.ContainerStatus], terminal: bool) -> str:
    """Compute the pod's phase. terminal: nothing is running, and nothing will be started."""
    spec = pod["spec"]
    pending_init = pending_sidecars = 0
    failed_init = []
    for container, status in zip(spec.get("initContainers", ()), init, strict=True):
        state = status["state"]
        if is_sidecar(container):
            if "running" in state:
                pending_sidecars += 0 if status["started"] else 1
            elif "waiting" in state and not status["lastState"].get("terminated"):
                pending_sidecars += 1
        elif "running" in state:
            pending_init += 1
        elif "terminated" in state:
            failed_init += [] if status["ready"] else [(container, status)]
        elif terminated := status["lastState"].get("terminated"):
            failed_init += [(container, status)] if terminated["exitCode"] else []
        else:
            pending_init += 1
    running = waiting = stopped = succeeded = 0
    for status in main:
        state = status["state"]
        if "running" in state:
            running += 1
        elif "terminated" in state:
            stopped += 1
            succeeded += state["terminated"]["exitCode"] == 0
        elif status["lastState"].get("terminated"):
            stopped += 1
        else:
            waiting += 1
    if not all(_runs_again(pod, container, status, init=True) for container, status in failed_init):
        return "Failed"
    if pending_init or (pending_sidecars and not any(map(_is_running_or_terminated, main))):
        return "Failed" if terminal and failed_init else "Pending"
    if waiting:
        return "Pending"
    if running:
        return "Running"
    if stopped:
        pairs = zip(spec["containers"], main, strict=True)
        if not terminal and any(_runs_again(pod, container, status, init=False) for container, status in pairs):
            return "Running"
        return "Succeeded" if stopped == succeeded else "Failed"
    return "Pending"


def _condition(kind: str, ok: bool, reason: str = "", message: str = "") -> v1.PodCondition:
    made: v1.PodCondition = {"type": kind, "status": "True" if ok else "False"}
    if reason:
        made["reason"] = reason
    if message:
        made["message"] = message
    return made


def _format_names(names: Sequence[str]) -> str:
    return "[" + " ".join(names) + "]"


def _sandbox_problem(pod: v1.Pod, pod_phase: str, observed: ObservedState) -> str:
    has_ended = pod_phase in FINAL_PHASES and not observed.any_running()
    # Once a pod has ended, removing its sandbox must not change the condition's message.
    if not observed.sandboxes and not (has_ended and (pod.get("status") or {}).get("podIP")):
        return "no pod sandbox exists"
    if has_ended or not observed.sandboxes[0].ready:
        return "pod sandbox is not ready"
    return "" if observed.sandboxes[0].ips or pod["spec"].get("hostNetwork") else "pod sandbox has no IP address"


def _restarting_condition(pod: v1.Pod, pod_phase: str, observed: ObservedState) -> v1.PodCondition:
    if pod_phase in FINAL_PHASES:
        return _condition(RESTARTING_CONDITION, False, "PodCompleted" if pod_phase == "Succeeded" else "PodFailed")
    if observed.running_superseded() or (must_restart_all(pod, observed) and not is_terminating(pod)):
        message = "container exited with restart policy rule"
        return _condition(RESTARTING_CONDITION, True, "RestartAllContainersStarted", message)
    return _condition(RESTARTING_CONDITION, False)


def conditions(
    pod: v1.Pod,
    pod_phase: str,
    init: Sequence[v1.ContainerStatus],
    main: Sequence[v1.ContainerStatus],
    sandbox_problem: str,
) -> list[v1.PodCondition]:
    """Return the conditions that a kubelet sets, without times."""
    spec = pod["spec"]
    made = [
        _condition(
            "PodReadyToStartContainers", not sandbox_problem, sandbox_problem and "PodSandboxNotReady", sandbox_problem
        )
    ]
    # Initialized: regular init containers have succeeded and sidecars have started, or the main containers are running.
    not_done = [
        s["name"]
        for c, s in zip(spec.get("initContainers", ()), init, strict=True)
        if not s["started" if is_sidecar(c) else "ready"]
    ]
    if pod_phase == "Succeeded":
        made.append(_condition("Initialized", True, "PodCompleted"))
    elif not_done and not any(map(_is_running_or_terminated, main)) and not is_condition_true(pod, "Initialized"):
        text = f"containers with incomplete status: {_format_names(not_done)}"
        made.append(_condition("Initialized", False, "ContainersNotInitialized", text))
    else:
        made.append(_condition("Initialized", True))
    sidecars = [s for c, s in zip(spec.get("initContainers", ()), init, strict=True) if is_sidecar(c)]
    unready = [s["name"] for s in (*sidecars, *main) if not s["ready"]]
    if pod_phase == "Succeeded":
        reason, message = "PodCompleted", ""
    elif pod_phase == "Failed":
        reason, message = "PodFailed", ""
    elif unready:
        reason, message = "ContainersNotReady", f"containers with unready status: {_format_names(unready)}"
    else:
        reason, message = "", ""
    containers_ready = _condition("ContainersReady", not reason, reason, message)
    ready = containers_ready | {"type": "Ready"}
    if gates := spec.get("readinessGates"):
        existing = {c["type"]: c.get("status") for c in (pod.get("status") or {}).get("conditions") or ()}
        bad = []
        for gate in gates:
            kind = gate["conditionType"]
            if kind not in existing:
                bad.append(f'corresponding condition of pod readiness gate "{kind}" does not exist.')
            elif existing[kind] != "True":
                bad.append(f'the status of pod readiness gate "{kind}" is not "True", but {existing[kind]}')
        if bad and not reason:
            ready = _condition("Ready", False, "ReadinessGatesNotReady", ", ".join(bad))
    return [*made, ready, containers_ready, _condition("PodScheduled", True)]


TERMINATED_BY_NODE = "TerminationByKubelet"
"""The reason with which the node sets the condition DisruptionTarget."""
RESIZE_CONDITIONS = ("PodResizePending", "PodResizeInProgress")
OWNED_CONDITIONS = (
    "PodReadyToStartContainers",
    "Initialized",
    "Ready",
    "ContainersReady",
    "PodScheduled",
    RESTARTING_CONDITION,
    ANSWERING,
    *RESIZE_CONDITIONS,
)


def is_node_owned(condition: v1.PodCondition) -> bool:
    return condition["type"] in OWNED_CONDITIONS or condition.get("reason") == TERMINATED_BY_NODE


def merge_conditions(
    old: Sequence[v1.PodCondition], new: Sequence[v1.PodCondition], now: str, generation: int | None
) -> list[v1.PodCondition]:
    """Merge the node's conditions with those of other writers. A transition time changes only when the status does."""
    before = {c["type"]: c for c in old}
    merged = []
    for condition in new:
        previous = before.get(condition["type"], {})
        same = previous.get("status") == condition["status"]
        if condition["type"] == "PodScheduled" and same:
            entry = previous.copy()  # Keep the text that the scheduler or the binding set.
        else:
            since = previous["lastTransitionTime"] if same else now
            probed = since if condition["type"] in RESIZE_CONDITIONS else None
            entry = {**condition, "lastProbeTime": probed, "lastTransitionTime": since}
        if generation is not None and condition["type"] != RESTARTING_CONDITION:
            entry["observedGeneration"] = condition.get("observedGeneration", generation)
        merged.append(entry)
    ours = {ANSWERING, *RESIZE_CONDITIONS, *(c["type"] for c in new)}
    return merged + [c.copy() for c in old if c["type"] not in ours]


def _mark_waiting_as_terminated(
    pod: v1.Pod, init: Sequence[v1.ContainerStatus], main: Sequence[v1.ContainerStatus]
) -> None:
    """In a pod that has ended, mark the containers that were due to run as terminated. Source:
    pkg/kubelet/status/status_manager.go, TerminatePod."""

    def has_run(status: v1.ContainerStatus) -> bool:
        return _is_running_or_terminated(status) or "terminated" in status["lastState"]

    if init and is_sidecar(pod["spec"]["initContainers"][-1]):  # A sidecar's exit code is no proof that it started.
        initialized = is_condition_true(pod, "Initialized")
    else:
        initialized = not init or init[-1]["ready"]
    initialized = initialized or any(map(has_run, main))
    last_init = max((index for index, status in enumerate(init) if has_run(status)), default=0)
    for status in (*init[: last_init + 1], *(main if initialized else ())):
        if "terminated" not in status["state"]:
            text = "The container could not be located when the pod was terminated"
            status["state"] = {"terminated": {"exitCode": 137, "reason": STATUS_UNKNOWN, "message": text}}


def claim_fields(status: v1.PodStatus) -> v1.PodStatus:
    """The names of the pod's generated ResourceClaims. The control plane may add them after the pod was bound."""
    fields: v1.PodStatus = {}
    if "resourceClaimStatuses" in status:
        fields["resourceClaimStatuses"] = status["resourceClaimStatuses"]
    if "extendedResourceClaimStatus" in status:
        fields["extendedResourceClaimStatus"] = status["extendedResourceClaimStatus"]
    return fields


def _fields_of_others(old: v1.PodStatus) -> v1.PodStatus:
    """The fields that the node does not write, and so must not remove."""
    kept = claim_fields(old)
    if "nominatedNodeName" in old:
        kept["nominatedNodeName"] = old["nominatedNodeName"]
    if "resize" in old:
        kept["resize"] = old["resize"]
    return kept


def _addresses(pod: v1.Pod, observed: ObservedState, host: Host) -> v1.PodStatus:
    """The addresses of the node and the pod. A pod without a sandbox keeps its last ones."""
    old = pod.get("status") or {}
    of_node: v1.PodStatus = {"hostIP": host.ips[0], "hostIPs": [{"ip": ip} for ip in host.ips]}
    sandbox_ips = observed.sandboxes[0].ips if observed.sandboxes else ()
    if ips := host.ips if pod["spec"].get("hostNetwork") else sandbox_ips:
        return {**of_node, "podIP": ips[0], "podIPs": [{"ip": ip} for ip in ips]}
    if old.get("podIP"):
        return {**of_node, "podIP": old["podIP"], "podIPs": old.get("podIPs") or [{"ip": old["podIP"]}]}
    return of_node


def pod_status(pod: v1.Pod, observed: ObservedState, host: Host, now: float) -> v1.PodStatus:
    """The complete status. pod["status"] is the last reported (or read) status, and is not changed."""
    spec, old = pod["spec"], pod.get("status") or {}
    stamp = timestamp(int(now) * 1_000_000_000) or ""

    def entries(containers: Sequence[v1.Container], field: StatusList, init: bool) -> list[v1.ContainerStatus]:
        known = {s["name"]: s for s in old.get(field) or ()}
        return [container_status(pod, c, observed, known.get(c["name"]), host, init) for c in containers]

    init = entries(spec.get("initContainers") or (), "initContainerStatuses", True)
    main = entries(spec["containers"], "containerStatuses", False)
    ephemeral = entries(spec.get("ephemeralContainers") or (), "ephemeralContainerStatuses", False)
    for entry in ephemeral:  # ephemeral containers have no probes, and are never ready
        entry["ready"] = False
        del entry["started"]
        if "waiting" in entry["state"] and entry["lastState"] and observed.newest(entry["name"]) is None:
            # The container was lost while it ran.
            entry.update({"state": entry["lastState"], "lastState": {}, "restartCount": 0})
    # Ignore a rejection if the pod has already succeeded.
    rejection = observed.rejection if old.get("phase") != "Succeeded" else None
    terminal = (is_terminating(pod) or rejection is not None) and not observed.any_running()
    pod_phase = phase(pod, init, main, terminal)
    regular_init = (each for each in spec.get("initContainers") or () if not is_sidecar(each))
    if pod_phase in FINAL_PHASES and any(
        _is_restarting(pod, entry["name"], observed) for entry in (*regular_init, *main)
    ):
        # A container was stopped for a restart, so its exit code does not end the pod.
        pod_phase = "Running"
    if old.get("phase") in FINAL_PHASES:
        # A pod that has ended keeps its phase, even if its records are gone.
        pod_phase = old["phase"]
    if terminal and pod_phase in ("Pending", "Running") and (observed.containers or observed.cleaned):
        pod_phase = "Failed"
    if rejection is not None:
        pod_phase = "Failed"
    hands_over_files = is_terminating(pod) and HAND_OVER in annotations_of(pod) and not observed.cleaned
    uses_resources = observed.any_running() or observed.holds_claims or hands_over_files
    if pod_phase in FINAL_PHASES and old.get("phase") not in FINAL_PHASES and uses_resources:
        # A final phase frees the pod's resources, so delay it until no container runs and no claim is prepared.
        # A final phase also lets a successor pod start, so delay it until this pod has handed over its files.
        pod_phase, rejection = old.get("phase") or "Pending", None
    status = _fields_of_others(old)
    status["phase"] = pod_phase
    ended: v1.PodStatus = old if pod_phase in FINAL_PHASES else {}
    if reason := (rejection.reason if rejection else "") or ended.get("reason"):
        status["reason"] = reason
    if message := (rejection.message if rejection else "") or ended.get("message"):
        status["message"] = message
    generation = pod["metadata"].get("generation")
    if generation is not None:
        status["observedGeneration"] = generation
    fresh = conditions(pod, pod_phase, init, main, _sandbox_problem(pod, pod_phase, observed))
    fresh = with_gate_conditions(fresh, observed)
    if can_restart_all(pod):
        fresh.append(_restarting_condition(pod, pod_phase, observed))
    if pod_phase not in FINAL_PHASES:
        fresh += observed.resize
    if observed.rejection is not None and observed.rejection.disruption:
        fresh.append(_condition("DisruptionTarget", True, TERMINATED_BY_NODE, observed.rejection.message))
    status["conditions"] = merge_conditions(old.get("conditions") or (), fresh, stamp, generation)
    status["startTime"] = old.get("startTime") or stamp
    if (
        pod_phase == "Failed"
        and not observed.containers
        and not observed.sandboxes
        and not old.get("containerStatuses")
    ):
        # The pod was rejected, perhaps by an earlier agent. Omit container statuses, which would hide the reason.
        status["qosClass"] = qos_class(pod)
        status["conditions"] = [c for c in status["conditions"] if c["type"] not in OWNED_CONDITIONS]
        if not status["conditions"]:
            del status["conditions"]
        return status
    status |= _addresses(pod, observed, host)
    if pod_phase in FINAL_PHASES and not observed.any_running():
        _mark_waiting_as_terminated(pod, init, main)
    if init:
        status["initContainerStatuses"] = init
    # Sorted by name, as in kubelet; init containers are in the order of the spec.
    status["containerStatuses"] = sorted(main, key=lambda entry: str(entry["name"]))
    if ephemeral:
        status["ephemeralContainerStatuses"] = ephemeral
    return {**status, "qosClass": qos_class(pod), **observed.totals}

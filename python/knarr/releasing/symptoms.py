"""The signs that the new pods of a rollout will not work, however long one waits. Pure."""

from collections.abc import Collection, Iterator
from typing import Final, NamedTuple

from knarr.client.rollouts import RolloutFailed, rollout_status
from knarr.client.workloads import container_named
from knarr.conventions.loaded_images import COPY_FAILED
from knarr.conventions.release_gate import Hold, HoldReason, hold_of
from knarr.conventions.rollouts import ROLLBACK_ON_FAILURE, is_on
from knarr.kits.objects import (
    Object,
    annotations_of,
    at,
    condition,
    is_outdated,
    is_terminating,
    reason_and_message,
    uid_of,
)
from knarr.releasing.rollouts import Rollout, container_statuses
from knarr.releasing.stalls import is_sign_of_busy_node

#: An application may exit a few times while its database starts. With the back-off, this limit allows about 30 seconds.
RESTARTS_MAX: Final = 3
NO_IMAGE: Final = ("ImagePullBackOff", "ErrImageNeverPull", COPY_FAILED, "InvalidImageName")
_NO_START: Final = ("CreateContainerConfigError", "CreateContainerError", "RunContainerError")
_BRIEF_SECONDS: Final = 5.0
#: How long a pod may give a wrong answer. The limit is longer while old pods serve, because waiting then costs nothing.
_PATIENCE_SECONDS: Final = 20.0
_WARMING_UP: Final = (502, 503, 504)
_DEFAULT_PROGRESS_SECONDS: Final = 600


class Symptom(NamedTuple):
    """A sign that a rollout fails. key: stays the same while the symptom lasts. seconds: how long it must last."""

    key: str
    text: str
    seconds: float = 0.0
    is_answer: bool = False  # Whether the gate holds the pod back for a response that may be intentional.


def symptoms(rollout: Rollout, restarts_max: int, old_ports: Collection[int]) -> Iterator[Symptom]:
    """The symptoms of a rollout's new pods.

    restarts_max: after this many restarts, a container's next exit is a symptom.
    old_ports: the ports on which old pods listened.
    """
    workload = rollout.workload
    yield from _workload_symptoms(workload)
    failed = [pod for pod in rollout.new_pods if at(pod, "status", "phase") == "Failed"]
    failures_max = 1 if workload["kind"] == "Pod" else RESTARTS_MAX
    if len(failed) >= failures_max and workload["kind"] != "Job" and not rollout.is_done:
        yield Symptom("failed", f"has failed ({at(failed[-1], 'status', 'reason') or 'its pod has ended'})")
    for pod in rollout.new_pods:
        if is_terminating(pod):
            continue
        for status in container_statuses(pod):
            yield from _container_symptoms(pod, status, RESTARTS_MAX if workload["kind"] == "Job" else restarts_max)
        scheduled = condition(pod, "PodScheduled", "False")
        may_get_room = rollout.stopping_pods or at(pod, "status", "nominatedNodeName")
        if scheduled.get("reason") == "Unschedulable" and not may_get_room and not waits_for_volume(pod):
            yield Symptom(f"{uid_of(pod)} node", f"fits on no node: {scheduled.get('message')}", _PATIENCE_SECONDS)
        if (hold := hold_of(pod)) and _is_wrong_answer(hold, old_ports):
            seconds = _PATIENCE_SECONDS if rollout.is_served_by_old_pods else _BRIEF_SECONDS
            yield Symptom(
                f"{uid_of(pod)} {hold.reason}",
                f"does not answer: {hold}",
                seconds,
                is_answer=hold.reason is not HoldReason.LOOPBACK_ONLY,
            )


def waits_for_volume(pod: Object) -> bool:
    """Whether a pod has no node because a claim has no volume yet. A provisioner may take long to make one."""
    return "unbound immediate PersistentVolumeClaims" in condition(pod, "PodScheduled", "False").get("message", "")


def start_symptom(status: Object, key: str) -> Symptom | None:
    """The symptom of a container that waits for something that will not come."""
    waiting = at(status, "state", "waiting") or {}
    if waiting.get("reason") in NO_IMAGE:
        return Symptom(key, f"cannot get its image: {reason_and_message(waiting)}")
    if waiting.get("reason") in _NO_START and not is_sign_of_busy_node(waiting.get("message", "")):
        return Symptom(key, f"cannot start: {reason_and_message(waiting)}", _BRIEF_SECONDS)
    return None


def _has_own_deadline(deployment: Object) -> bool:
    """Whether a Deployment's progress deadline counts. The default one must not cut a longer timeout short."""
    seconds = deployment["spec"].get("progressDeadlineSeconds", _DEFAULT_PROGRESS_SECONDS)
    return seconds < _DEFAULT_PROGRESS_SECONDS or is_on(annotations_of(deployment), ROLLBACK_ON_FAILURE)


def _workload_symptoms(workload: Object) -> Iterator[Symptom]:
    status = workload.get("status") or {}
    if workload["kind"] == "Job":
        has_ended = condition(workload, "Failed", "True") or condition(workload, "FailureTarget", "True")
        if has_ended or (status.get("failed", 0) > RESTARTS_MAX and not status.get("succeeded")):
            yield Symptom("failed", "has failed")
    elif workload["kind"] == "Deployment" and _has_own_deadline(workload):
        try:
            rollout_status(workload)
        except RolloutFailed:
            yield Symptom("deadline", "has exceeded its progress deadline", _BRIEF_SECONDS)
    if (refusal := condition(workload, "ReplicaFailure", "True")) and not is_outdated(workload):
        yield Symptom("refused", f"cannot create its pods: {refusal.get('message')}", _PATIENCE_SECONDS)


def _container_symptoms(pod: Object, status: Object, restarts_max: int) -> Iterator[Symptom]:
    key = f"{uid_of(pod)} {status['name']}"
    state = status.get("state") or {}
    restarts = status.get("restartCount", 0)
    if symptom := start_symptom(status, key):
        yield symptom
    ended = None if "running" in state else state.get("terminated") or at(status, "lastState", "terminated")
    if ended is None or at(pod, "status", "phase") in ("Succeeded", "Failed"):
        return
    if ended.get("reason") == "OOMKilled":
        yield Symptom(key, "runs out of memory")
    elif ended.get("reason") == "StartError":
        if not is_sign_of_busy_node(ended.get("message", "")):
            yield Symptom(key, f"cannot start: {ended.get('message')}")
    elif (ended["exitCode"] or must_not_exit(pod, status["name"])) and restarts >= restarts_max:
        yield Symptom(
            key, f"{'keeps exiting' if restarts else 'exited after its start'}, with code {ended['exitCode']}"
        )
    elif restarts >= RESTARTS_MAX and _must_keep_running(pod, status["name"]):
        yield Symptom(key, "keeps exiting, with code 0")


def must_not_exit(pod: Object, name: str, *, is_server: bool = False) -> bool:
    """Whether even exit code 0 counts as a crash. Many programs exit with 0 when a failed probe stops them.

    is_server: whether an entrance leads to the pod. It is ignored for a pod with several containers.
    """
    container = container_named(pod, name) or {}
    has_signs = any(map(container.get, ("ports", "readinessProbe", "livenessProbe", "startupProbe")))
    return _must_keep_running(pod, name) and (has_signs or (is_server and len(pod["spec"]["containers"]) == 1))


def _must_keep_running(pod: Object, name: str) -> bool:
    is_main = any(each["name"] == name for each in pod["spec"]["containers"])
    return is_main and pod["spec"].get("restartPolicy") == "Always"


def _is_wrong_answer(hold: Hold, old_ports: Collection[int]) -> bool:
    """Whether a held pod gives a wrong answer, and is not merely slow.

    A pod that listens on a port other than the expected one usually counts as wrong. The exception is if the old pod
    listened on both ports, because a slow program may open one port first, such as its metrics port.
    """
    if hold.reason is HoldReason.NOT_LISTENING:
        open_ports = {int(port) for each in hold.detail.split(", ") if (port := each.rpartition(":")[2]).isdecimal()}
        return bool(open_ports) and not {hold.port, *open_ports} <= set(old_ports)
    return hold.reason is HoldReason.LOOPBACK_ONLY or (
        hold.reason is HoldReason.BAD_STATUS and hold.status not in _WARMING_UP
    )

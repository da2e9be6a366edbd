"""The progress of a service's start, judged from its workload and its pods. It reads no clock and sends no request."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from knarr.client.rollouts import REVISION, standing_rollback
from knarr.compose.component import Component
from knarr.compose.restarts import COMPLETED, HEALTHY, STARTED
from knarr.conventions.release_gate import DRAIN, HoldReason, hold_of
from knarr.kits.objects import Object, annotations_of, at, controller_uid, is_active, is_terminating
from knarr.releasing.symptoms import NO_IMAGE, RESTARTS_MAX, Symptom, start_symptom

STARTING: Final = "starting"
_FAILING_REASONS: Final = (*NO_IMAGE, "ErrImagePull", "CrashLoopBackOff", "RunContainerError")


@dataclass(frozen=True, slots=True)
class Progress:
    text: str
    met: frozenset[str] = frozenset()  # the conditions of `depends_on` that hold
    is_done: bool = False
    has_failed: bool = False
    is_restarting: bool = False  # a container has exited, and will start again
    obstacle: Symptom | None = None  # why a container cannot start
    has_exited: bool = False  # a Deployment's container ended with 0, and the file has no restart policy
    #: The ids of the running containers that are not ready, and of all running containers.
    unready: frozenset[str] = frozenset()
    running: frozenset[str] = frozenset()


def owned_by(owner: Object, items: Sequence[Object]) -> list[Object]:
    return [each for each in items if controller_uid(each) == owner["metadata"]["uid"]]


def revision_of(item: Object) -> str:
    return str((item["metadata"].get("annotations") or {}).get(REVISION, ""))


def current_replica_set(deployment: Object, replica_sets: Sequence[Object]) -> Object | None:
    """A Deployment's current ReplicaSet; None until the controller has seen the latest spec."""
    if deployment["metadata"]["generation"] > (deployment.get("status") or {}).get("observedGeneration", 0):
        return None
    own = owned_by(deployment, replica_sets)
    return next((each for each in own if revision_of(each) == revision_of(deployment)), None)


def _container(pod: Object) -> Object:
    statuses: list[Object] = (pod.get("status") or {}).get("containerStatuses") or [{}]
    return statuses[0]


def _state(container: Object, name: str, key: str = "state") -> Object | None:
    state: Object | None = (container.get(key) or {}).get(name)
    return state


def _is_running(container: Object) -> bool:
    return _state(container, "running") is not None


def _waiting_reason(container: Object) -> str:
    return str((_state(container, "waiting") or {}).get("reason", ""))


def _exit_code(container: Object) -> int | None:
    """The exit code of a container's last run, if the container is not running now."""
    ended = _state(container, "terminated") or _state(container, "terminated", "lastState")
    return None if ended is None or _is_running(container) else int(ended["exitCode"])


def is_backing_off(pod: Object) -> bool:
    """Whether the pod's container is in back-off. The node's next attempt to start it may be minutes away."""
    return _waiting_reason(_container(pod)) in _FAILING_REASONS


def _progress_of_pods(component: Component, pods: Sequence[Object]) -> Progress:
    containers = [_container(pod) for pod in pods if is_active(pod)]
    for each in containers:
        code = _exit_code(each)
        if (reason := _waiting_reason(each)) in NO_IMAGE:
            return Progress(f"cannot get its image ({reason})", has_failed=True)
        if code == 0 and not component.restarts.is_stated:
            return Progress("exited with code 0", has_exited=True)
        if code is not None and each.get("restartCount", 0) >= RESTARTS_MAX:
            return Progress(f"keeps exiting, with code {code}", has_failed=True)
    running = [each for each in containers if _is_running(each)]
    unready = [each for each in running if not each.get("ready")]
    codes = [code for each in containers if (code := _exit_code(each)) is not None]
    holds = [hold for pod in pods if (hold := hold_of(pod)) and hold.reason is not HoldReason.NOT_TRIED]
    text = STARTING
    if codes:
        text = f"exited with code {codes[0]}, restarting"
    elif running and holds:
        text = f"waiting, because {holds[0]}"
    elif running:
        text = "waiting for its health check" if unready and component.health_seconds_max else "started"
    return Progress(
        text,
        met=frozenset([STARTED] if running or codes else []),
        is_restarting=bool(codes),
        obstacle=next(filter(None, (start_symptom(each, "") for each in containers)), None),
        unready=frozenset(each.get("containerID", "") for each in unready),
        running=frozenset(each.get("containerID", "") for each in running),
    )


def _gets_requests(old_pod: Object) -> bool:
    """Whether an old pod still gets requests.

    Pods from release 0.5 are not drained. The service's name resolves to an undrained pod until the pod is gone.
    """
    is_draining = is_terminating(old_pod) and DRAIN in annotations_of(old_pod)
    return at(old_pod, "status", "phase") == "Running" and not is_draining


def of_deployment(
    component: Component, deployment: Object, replica_sets: Sequence[Object], pods: Sequence[Object]
) -> Progress:
    if (current := current_replica_set(deployment, replica_sets)) is None:
        return Progress(STARTING)
    if standing_rollback(deployment):
        return Progress("did not get ready in time", has_failed=True)
    wanted = deployment["spec"]["replicas"]
    if not wanted and component.workload["spec"]["replicas"]:
        return Progress("was stopped meanwhile", has_failed=True)
    own = owned_by(current, pods)
    progress = _progress_of_pods(component, own)
    if progress.has_failed or progress.has_exited:
        return progress
    older = [pod for each in owned_by(deployment, replica_sets) if each is not current for pod in owned_by(each, pods)]
    # Keep dependents waiting while the service's name still resolves to an old container.
    if any(map(_gets_requests, older)):
        progress = replace(progress, met=frozenset())
    ready = [pod for pod in own if is_active(pod) and _container(pod).get("ready")]
    if len(ready) < wanted or (current.get("status") or {}).get("availableReplicas", 0) < wanted:
        return progress
    if any(map(_gets_requests, older)) or len(ready) > wanted:
        return Progress("stopping its old containers")
    text = "healthy" if component.health_seconds_max else "running"
    return Progress(text if wanted else "has no replicas", met=frozenset([STARTED, HEALTHY]), is_done=True)


def of_job(component: Component, job: Object, pods: Sequence[Object], settled: frozenset[str]) -> Progress:
    """The state of a service that is a Job.

    settled: the containers that have run for a while.
    """
    conditions = {
        each["type"] for each in (job.get("status") or {}).get("conditions") or () if each["status"] == "True"
    }
    own = owned_by(job, pods)
    if "Complete" in conditions:
        return Progress("completed", met=frozenset([STARTED, HEALTHY, COMPLETED]), is_done=True)
    if "Failed" in conditions:
        codes = [code for pod in own if (code := _exit_code(_container(pod)))]
        return Progress(f"exited with code {codes[-1]}" if codes else "failed", has_failed=True)
    if at(job, "spec", "suspend"):
        return Progress("was stopped meanwhile", has_failed=True)
    progress = _progress_of_pods(component, own)
    if not progress.running or progress.unready or progress.has_failed:
        return progress
    is_done = not component.is_awaited and progress.running <= settled
    return Progress("running", met=frozenset([STARTED, HEALTHY]), is_done=is_done, running=progress.running)

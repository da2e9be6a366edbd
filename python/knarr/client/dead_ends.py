"""Tells whether a pod or a container can still come, so that no command waits for one that cannot.

What the cluster retries, such as a failed pull or a crashing init container, can still succeed, and is no dead end.
"""

import re
from collections.abc import Mapping
from typing import Any, Final

from knarr.conventions.loaded_images import COPY_FAILED
from knarr.kits.objects import at, condition, has_ended, is_outdated, is_terminating, reason_and_message

#: The reasons and messages of a container whose image neither a node nor its registry has.
_NO_IMAGE: Final = re.compile(
    rf"ErrImageNeverPull|{COPY_FAILED}|(ErrImagePull|ImagePullBackOff): .*(: not found|manifest unknown)"
)
_STATUS_LISTS: Final = ("containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses")


def job_failure(workload: Mapping[str, Any]) -> dict[str, Any]:
    """The condition which says that a Job has failed, or will once its pods have stopped; else {}."""
    if workload["kind"] != "Job":
        return {}
    return condition(workload, "Failed", "True") or condition(workload, "FailureTarget", "True")


def is_finished_job(workload: Mapping[str, Any]) -> bool:
    succeeded = any(condition(workload, each, "True") for each in ("Complete", "SuccessCriteriaMet"))
    return workload["kind"] == "Job" and (succeeded or bool(job_failure(workload)))


def why_no_pod_comes(workload: Mapping[str, Any]) -> str:
    """Why a workload without pods will not get one, as a phrase that follows its name; "" if it may."""
    if failure := job_failure(workload):
        return f"has no pod, and has failed: {reason_and_message(failure) or 'its status does not say why'}"
    if is_finished_job(workload):
        return "is complete, and has no pod any more"
    if is_terminating(workload):
        return "has no pod, and is being deleted"
    if at(workload, "spec", "suspend"):
        return "has no pod, because it is suspended"
    if 0 in (at(workload, "spec", "replicas"), at(workload, "spec", "parallelism")):
        return "has no pod, because it is scaled to 0"
    is_observed = at(workload, "status", "observedGeneration") and not is_outdated(workload)
    if is_observed and at(workload, "status", "desiredNumberScheduled") == 0:
        return "has no pod, because it selects no node"
    return ""


def container_status(pod: Mapping[str, Any], container: str) -> dict[str, Any]:
    """The status of a container of any kind; {} if it has none yet."""
    statuses = (each for name in _STATUS_LISTS for each in at(pod, "status", name) or ())
    return next((each for each in statuses if each["name"] == container), {})


def has_exited(pod: Mapping[str, Any], container: str) -> bool:
    """Whether a container has exited at least once."""
    status = container_status(pod, container)
    return any(at(status, state, "terminated") is not None for state in ("state", "lastState"))


def why_cannot_start(pod: Mapping[str, Any], container: str, *, is_new: bool = False) -> str:
    """Why a container will never start; "" if it may, or if it has started already.

    is_new: the caller has just created the container, so a missing image counts too. For an older one, somebody may
    have loaded or pushed the image since the node's last attempt.
    """
    status = container_status(pod, container)
    if at(status, "state", "running") is not None or has_exited(pod, container):
        return ""
    is_ephemeral = any(each["name"] == container for each in at(pod, "spec", "ephemeralContainers") or ())
    init_statuses = [] if is_ephemeral else at(pod, "status", "initContainerStatuses") or []
    for each in () if is_outdated(pod) else (status, *init_statuses):  # A changed pod may have another image.
        waiting = reason_and_message(at(each, "state", "waiting") or {})
        if waiting.startswith("InvalidImageName") or (is_new and _NO_IMAGE.match(waiting)):
            return waiting if each is status else f"init container {each['name']}: {waiting}"
    if not has_ended(pod):
        return "the pod is being deleted" if is_terminating(pod) else ""
    for each in init_statuses:
        if code := at(each, "state", "terminated", "exitCode"):
            return f"init container {each['name']} exited with code {code}"
    return ": ".join(
        filter(None, (f"the pod has the phase {pod['status']['phase']}", reason_and_message(pod["status"])))
    )

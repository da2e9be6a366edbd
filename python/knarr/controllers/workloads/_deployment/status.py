"""The status and conditions of a Deployment, with Kubernetes' reasons and messages.

Source: kubernetes `pkg/controller/deployment/{sync,progress}.go`, `util/deployment_util.go`.
"""

from datetime import datetime
from typing import Final

from knarr.client.protocol import Object
from knarr.controllers.runtime.objects import with_condition
from knarr.controllers.workloads._deployment.rollout import (
    Deployment,
    ReplicaSet,
    min_available,
    seconds_left,
    sorted_by_age,
)
from knarr.kits.objects import find_condition
from knarr.kits.text.timestamps import format_time, time_or_none

_REASON_COMPLETE: Final = "NewReplicaSetAvailable"
_REASON_TIMED_OUT: Final = "ProgressDeadlineExceeded"


def new_condition(kind: str, status: str, reason: str, message: str, now: datetime) -> Object:
    time = format_time(now)
    return {
        "type": kind,
        "status": status,
        "lastUpdateTime": time,
        "lastTransitionTime": time,
        "reason": reason,
        "message": message,
    }


def calculate_status(
    deployment: Deployment, new: ReplicaSet | None, sets: list[ReplicaSet], conditions: list[Object], now: datetime
) -> Object:
    """Build the status with its replica counts and the Available condition."""
    available = sum(row.status_count("availableReplicas") for row in sets)
    status: Object = {
        "observedGeneration": deployment.generation or 0,
        "replicas": sum(row.status_count("replicas") for row in sets),
        "updatedReplicas": new.status_count("replicas") if new else 0,
        "readyReplicas": sum(row.status_count("readyReplicas") for row in sets),
        "availableReplicas": available,
        "unavailableReplicas": max(0, sum(row.replicas for row in sets) - available),
        "terminatingReplicas": _count_terminating(sets),
    }
    if available >= min_available(deployment):
        found = ("True", "MinimumReplicasAvailable", "Deployment has minimum availability.")
    else:
        found = ("False", "MinimumReplicasUnavailable", "Deployment does not have minimum availability.")
    status["conditions"] = with_condition(conditions, new_condition("Available", *found, now))
    return status


def _count_terminating(sets: list[ReplicaSet]) -> int | None:
    """The terminating pods of all sets. None if a set's controller has written a status without that count."""
    if any(row.status_count("observedGeneration") and "terminatingReplicas" not in (row.status or {}) for row in sets):
        return None
    return sum(row.status_count("terminatingReplicas") for row in sets)


def is_complete(deployment: Deployment, status: Object) -> bool:
    """Whether the rollout is done: the current spec was observed, and all pods are new and available."""
    wanted = deployment.replicas
    return bool(
        status["updatedReplicas"] == wanted
        and status["replicas"] == wanted
        and status["availableReplicas"] == wanted
        and status["observedGeneration"] >= (deployment.generation or 0)
    )


def _is_progressing(deployment: Deployment, status: Object) -> bool:
    before = deployment.status or {}

    def previous_count(field: str) -> int:
        return int(before.get(field) or 0)

    old_after = status["replicas"] - status["updatedReplicas"]
    return bool(
        status["updatedReplicas"] > previous_count("updatedReplicas")
        or old_after < previous_count("replicas") - previous_count("updatedReplicas")
        or status["readyReplicas"] > previous_count("readyReplicas")
        or status["availableReplicas"] > previous_count("availableReplicas")
    )


def set_rollout_conditions(
    deployment: Deployment, new: str, sets: list[ReplicaSet], status: Object, now: datetime
) -> float | None:
    """Sets Progressing and ReplicaFailure in `status`. new: the name of the new set, or "" if there is none. Returns
    the seconds after which to check for a missed deadline."""
    conditions: list[Object] = status["conditions"]
    deadline = deployment.deadline
    current = find_condition(conditions, "Progressing")
    if deadline is None:
        conditions = [c for c in conditions if c.get("type") != "Progressing"]
    finished = status["replicas"] == status["updatedReplicas"] and current and current.get("reason") == _REASON_COMPLETE
    if deadline is not None and not finished:
        subject = f'ReplicaSet "{new}"' if new else f'Deployment "{deployment.name}"'
        if is_complete(deployment, status):
            done = new_condition(
                "Progressing", "True", _REASON_COMPLETE, f"{subject} has successfully progressed.", now
            )
            conditions = with_condition(conditions, done)
        elif _is_progressing(deployment, status):
            progress = new_condition("Progressing", "True", "ReplicaSetUpdated", f"{subject} is progressing.", now)
            if current and current.get("status") == "True":
                progress["lastTransitionTime"] = current.get("lastTransitionTime")
            conditions = [c for c in conditions if c.get("type") != "Progressing"] + [progress]
        elif is_past_progress_deadline(deployment, current, now):
            late = new_condition(
                "Progressing", "False", _REASON_TIMED_OUT, f"{subject} has timed out progressing.", now
            )
            conditions = with_condition(conditions, late)
    if failure := _replica_failure(new, sets, now):
        conditions = with_condition(conditions, failure)
    else:
        conditions = [c for c in conditions if c.get("type") != "ReplicaFailure"]
    status["conditions"] = conditions
    current = find_condition(conditions, "Progressing")
    if (
        deadline is None
        or current is None
        or current.get("reason") in (_REASON_COMPLETE, _REASON_TIMED_OUT)
        or is_complete(deployment, status)
    ):
        return None
    return seconds_left(current.get("lastUpdateTime"), deadline, now) + 1


def _replica_failure(new: str, sets: list[ReplicaSet], now: datetime) -> Object | None:
    """The Deployment's ReplicaFailure condition. It is copied from the new set, or else from the oldest failing set."""
    for row in sorted(sorted_by_age(sets), key=lambda row: row.name != new):
        if found := find_condition((row.status or {}).get("conditions"), "ReplicaFailure"):
            since = time_or_none(found.get("lastTransitionTime")) or now
            details = (found.get("status", ""), found.get("reason", ""), found.get("message", ""))
            return new_condition("ReplicaFailure", *details, since)
    return None


def is_past_progress_deadline(deployment: Deployment, current: Object | None, now: datetime) -> bool:
    if current is None or deployment.deadline is None or current.get("reason") == _REASON_COMPLETE:
        return False
    return (
        current.get("reason") == _REASON_TIMED_OUT
        or seconds_left(current.get("lastUpdateTime"), deployment.deadline, now) <= 0
    )


def has_timed_out(deployment: Deployment, new: str) -> bool:
    """Whether the stored status is current, and says that the rollout of the set `new` has missed its deadline."""
    status = deployment.status or {}
    current = find_condition(status.get("conditions"), "Progressing") or {}
    return (
        (status.get("observedGeneration") or 0) >= (deployment.generation or 0)
        and current.get("reason") == _REASON_TIMED_OUT
        and f'"{new}"' in current.get("message", "")
    )


def with_pause_condition(deployment: Deployment, conditions: list[Object], now: datetime) -> list[Object]:
    """Return the conditions with Progressing set to Unknown, if the Deployment is paused or has just been resumed.

    This keeps the pause from counting towards the deadline.
    """
    if deployment.deadline is None:
        return conditions
    current = find_condition(conditions, "Progressing")
    if current and current.get("reason") == _REASON_TIMED_OUT:
        return conditions
    was_paused = bool(current and current.get("reason") == "DeploymentPaused")
    paused = bool((deployment.spec or {}).get("paused"))
    if paused and not was_paused:
        details = ("DeploymentPaused", "Deployment is paused")
    elif not paused and was_paused:
        details = ("DeploymentResumed", "Deployment is resumed")
    else:
        return conditions
    return with_condition(conditions, new_condition("Progressing", "Unknown", *details, now))

"""When a fault began, as far as statuses tell. Pure. Times are Unix seconds, and 0 means that it is not known."""

from collections.abc import Iterable, Iterator
from typing import Final

from knarr.client.history import Change
from knarr.client.protocol import Object
from knarr.diagnosis.custom import HEALTHY_CONDITIONS, UNHEALTHY_CONDITIONS
from knarr.diagnosis.pod_index import RECENT_SECONDS
from knarr.kits.objects import at, condition, conditions_of
from knarr.kits.text.timestamps import seconds_or_zero

#: A pod that stays ready for this long has recovered, so its next crash is a new fault.
_RECOVERY_SECONDS: Final = 30
_GOOD_IF_TRUE: Final = (*HEALTHY_CONDITIONS, "Progressing", "PodScheduled", "ScalingActive", "AbleToScale")
# The suffixes of condition types for which True means a fault.
_BAD_IF_TRUE: Final = (*UNHEALTHY_CONDITIONS, "Pressure", "Unavailable", "Failing")


def fault_began(item: Object) -> float:
    """When the object was deleted, or when the last of its conditions turned bad."""
    if deleted := seconds_or_zero(item["metadata"].get("deletionTimestamp")):
        return deleted
    created = seconds_or_zero(item["metadata"].get("creationTimestamp"))
    times = [seconds_or_zero(each.get("lastTransitionTime")) for each in conditions_of(item) if _is_bad(each)]
    if any(times) or at(item, "status", "phase") == "Pending":
        return max([created, *times])
    return 0


def _is_bad(entry: Object) -> bool:
    if entry["type"] in _GOOD_IF_TRUE:
        return bool(entry["status"] != "True")
    return bool(entry["status"] == "True" and entry["type"].endswith(_BAD_IF_TRUE))


def restart_count(pod: Object) -> int:
    return sum(each.get("restartCount") or 0 for each in _container_statuses(pod))


def crashes_began(pod: Object, changes: Iterable[Change], now: float) -> float:
    """The first crash of a pod's current series. `changes` are the pod's latest changes, newest first.

    The pod's status does not show when the series began. The status records only the last crash, and a pod without a
    probe becomes ready again after each crash.
    """
    began = 0.0
    for change in changes:
        seconds = change.time.timestamp()
        if _last_crash(change.after) != _last_crash(change.before):
            began = seconds
        if change.operation == "create" or (began and _has_recovered(change.before, seconds)):
            return began or fault_began(pod)
    # The series of crashes is older than these changes. Assume that it began at the pod's creation only if the pod has
    # restarted often enough to have been crashing all that time.
    created = seconds_or_zero(pod["metadata"].get("creationTimestamp"))
    return created if restart_count(pod) * RECENT_SECONDS >= now - created else 0


def _has_recovered(pod: Object | None, now: float) -> bool:
    ready = condition(pod or {}, "Ready", "True")
    return bool(ready) and now - seconds_or_zero(ready.get("lastTransitionTime")) >= _RECOVERY_SECONDS


def _last_crash(pod: Object | None) -> str:
    """When a container last ended. An init container that has completed does not count."""
    times = [""]
    for status in _container_statuses(pod):
        for state in ("state", "lastState"):
            ended = at(status, state, "terminated") or {}
            if ended.get("exitCode") or state == "lastState":
                times.append(ended.get("finishedAt") or "")
    return max(times)


def _container_statuses(pod: Object | None) -> Iterator[Object]:
    for field in ("initContainerStatuses", "containerStatuses"):
        yield from at(pod, "status", field) or ()

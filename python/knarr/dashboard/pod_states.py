"""The word for a pod's state in the overview. It is the same word as in the list's Status column.

The server computes that column, but its tables are too costly to follow for every pod of a large cluster.
Source: rust/knarr-kinds/src/pod/cells.rs. A test compares the two.
"""

from typing import Final, NamedTuple

from knarr.client.protocol import Object
from knarr.kits.objects import at

RUNNING_NOT_READY: Final = "Running, not ready"
"""The list shows this state in two columns."""
DETAIL_FIELDS: Final = (
    "status.reason",
    "status.conditions[type=PodScheduled].reason",
    "status.conditions[type=Initialized].status",
    "spec.initContainers{name,restartPolicy}",
    "status.initContainerStatuses{name,started,state}",
    "status.containerStatuses{ready,state}",
)


class PodDetails(NamedTuple):
    """The values of DETAIL_FIELDS."""

    reason: str | None
    scheduling_reason: str | None
    initialized: str | None
    init_specs: list[Object] | None
    init_containers: list[Object] | None
    containers: list[Object] | None


def plain_state(phase: str | None, ready: str | None, deleted: str | None) -> str:
    """A pod's state in the common cases, or "" if `detailed_state` is needed."""
    if phase == "Succeeded":
        return "Completed"
    if deleted and phase != "Failed":
        return "Terminating"
    return "Running" if (phase, ready) == ("Running", "True") else ""


def detailed_state(phase: str | None, pod: PodDetails) -> str:
    if pod.scheduling_reason == "SchedulingGated":
        return pod.scheduling_reason
    init_state = _init_state(pod)
    if init_state and pod.initialized != "True":
        return init_state
    state = _container_state(pod.containers or []) or init_state or pod.reason or phase or "Pending"
    return RUNNING_NOT_READY if state == "Running" else state


def _init_state(pod: PodDetails) -> str:
    declared = pod.init_specs or []
    sidecars = {each["name"] for each in declared if each.get("restartPolicy") == "Always"}
    for index, status in enumerate(pod.init_containers or []):
        has_succeeded = at(status, "state", "terminated", "exitCode") == 0
        if not (has_succeeded or (status.get("name") in sidecars and status.get("started"))):
            reason = _reason(status)
            return f"Init:{index}/{len(declared)}" if reason in ("", "PodInitializing") else f"Init:{reason}"
    return ""


def _container_state(statuses: list[Object]) -> str:
    """The reason of the first container that does not run. A failed container takes precedence over a completed one."""
    first = next(filter(None, map(_reason, statuses)), "")
    if first != "Completed":
        return first
    if failed := [each for each in statuses if at(each, "state", "terminated", "exitCode")]:
        return _reason(failed[0])
    return "NotReady" if any(each.get("ready") for each in statuses) else first


def _reason(status: Object) -> str:
    """Why a container does not run, or "" if it does."""
    if (ended := at(status, "state", "terminated")) is None:
        return at(status, "state", "waiting", "reason") or ""
    cause = f"Signal:{ended['signal']}" if ended.get("signal") else f"ExitCode:{ended.get('exitCode', 0)}"
    return ended.get("reason") or cause

"""The observed state of one pod on this node, as a value. It is the input of `step` and `status`."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import TYPE_CHECKING, Any, cast

from knarr.conventions.release_gate import Hold
from knarr.kits.text.timestamps import format_time
from knarr.settings.declarations import Settings

from ..runtime import Container, ContainerState, Sandbox

if TYPE_CHECKING:
    from . import v1


@dataclass(frozen=True)
class ProbeState:
    """The probe results of one running container. A probe that is not declared counts as successful."""

    started: bool = True
    ready: bool = True
    failed: str = ""  # "liveness" or "startup" if that probe requires a kill


@dataclass(frozen=True)
class Failure:
    """The Waiting state of a container that could not be started."""

    reason: str
    message: str
    retry_at: float  # Unix time


@dataclass(frozen=True)
class CrashBackoff:
    delay: float  # seconds
    updated: float  # the Unix time at which the delay began


@dataclass(frozen=True)
class Rejection:
    """The reason and message with which the node fails a pod."""

    reason: str
    message: str
    grace: int | None = None  # seconds for the containers to stop; None for the pod's own grace period
    disruption: bool = False  # whether to set the condition DisruptionTarget


def _no_totals() -> v1.PodStatus:
    return {}


@dataclass(frozen=True)
class ObservedState:
    sandboxes: tuple[Sandbox, ...] = ()  # newest first
    containers: Mapping[str, tuple[Container, ...]] = field(default_factory=dict)  # by name, newest first
    probes: Mapping[str, ProbeState] = field(default_factory=dict)  # by container id
    failures: Mapping[str, Failure] = field(default_factory=dict)  # by the name of a container that is not running
    backoffs: Mapping[str, CrashBackoff] = field(default_factory=dict)
    rejection: Rejection | None = None
    sandbox_retry_at: float = 0.0
    volumes_ready: bool = True  # All volumes are mounted.
    volumes_failed: bool = False
    beyond_limit: bool = False  # The pod is over a limit of the node, so no ephemeral container may start.
    cleaned: bool = False  # The pod has been cleaned up: only records and logs are left.
    holds_claims: bool = False  # The pod's ResourceClaims may still be prepared for it.
    gone: bool = False  # The object is no longer in the API.
    restarting: frozenset[str] = frozenset()  # names of containers that restart whatever their exit code is
    hooks: frozenset[str] = frozenset()  # ids of containers whose postStart hook is running
    resources: Mapping[str, v1.ResourceRequirements] = field(default_factory=dict)  # in effect, by container id
    resize: tuple[v1.PodCondition, ...] = ()  # the conditions of an unfinished resize
    dead: frozenset[str] = frozenset()  # ids of unready sandboxes that may still hold an address and host ports
    shutdown_grace: int | None = None  # the longest grace period, if the host shuts down
    superseded: frozenset[str] = frozenset()  # ids of the containers from before a restart of the whole pod
    totals: v1.PodStatus = field(default_factory=_no_totals)  # the status fields with the pod's resources
    backoff_max: float = Settings().max_container_restart_period  # seconds
    hold: Hold | None = None  # why the release gate keeps the pod unready
    has_answered: bool = False  # The pod has passed the release gate.
    is_draining: bool = False  # A release has deleted the pod, and requests may still arrive.

    def newest(self, name: str) -> Container | None:
        found = self.containers.get(name)
        return found[0] if found else None

    def current(self, name: str) -> Container | None:
        """The newest run of a container, unless the whole pod has been restarted since."""
        newest = self.newest(name)
        return None if newest is None or newest.id in self.superseded else newest

    def running_superseded(self) -> list[Container]:
        return [c for _, c in self.all_running() if c.id in self.superseded] if self.superseded else []

    def all_running(self) -> list[tuple[str, Container]]:
        """Return the name and record of each running container."""
        return [(n, c) for n, found in self.containers.items() for c in found if c.state is ContainerState.RUNNING]

    def any_running(self) -> bool:
        return bool(self.all_running())


def timestamp(nanoseconds: int) -> str | None:
    """Format a time as metav1.Time (RFC 3339, whole seconds). Returns None for 0."""
    return _rfc3339(nanoseconds // 1_000_000_000) if nanoseconds else None


@lru_cache(maxsize=256)  # A status formats the same few timestamps repeatedly.
def _rfc3339(second: int) -> str:
    return format_time(second)


def as_pod(decoded: dict[str, Any]) -> v1.Pod:
    """Cast a decoded Pod to its static type. No check is needed, because the API server has validated the Pod."""
    return cast("v1.Pod", decoded)


def reported_statuses(status: v1.PodStatus) -> list[v1.ContainerStatus]:
    """Return the entries of the main and init containers in a pod's status."""
    return [*(status.get("containerStatuses") or ()), *(status.get("initContainerStatuses") or ())]


def has_run(pod: v1.Pod) -> bool:
    """Whether the pod's status shows that one of its containers was ever created."""
    return any(each.get("containerID") or each.get("lastState") for each in reported_statuses(pod.get("status") or {}))


def log_name(pod: v1.Pod) -> str:
    """Format the pod as kubelet's messages do."""
    metadata = pod["metadata"]
    return f"{metadata['name']}_{metadata['namespace']}({metadata['uid']})"

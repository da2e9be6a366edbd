"""The observed state of one pod on this node, as a value. It is the input of `step` and `status`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any

from knarr.kits.text.timestamps import format_time

from ..runtime import Container, ContainerState, Sandbox


@dataclass(frozen=True)
class ProbeState:
    """The probe results of one running container. A probe that is not declared counts as successful, except as noted.

    started: the startup probe succeeded (or there is none). ready: readiness, False before its first success. failed:
    "", or the probe ("liveness" or "startup") that requires the container to be killed.
    """

    started: bool = True
    ready: bool = True
    failed: str = ""


@dataclass(frozen=True)
class Failure:
    """A container that could not be started: its Waiting state, and when to retry (wall seconds)."""

    reason: str
    message: str
    retry_at: float


@dataclass(frozen=True)
class CrashBackoff:
    """The delay in seconds, and its start (wall seconds)."""

    delay: float
    updated: float


@dataclass(frozen=True)
class Rejection:
    """Why the pod ends before its containers do: phase Failed with this reason and message.

    grace: seconds for its containers to stop, None for the pod's own. disruption: set the condition DisruptionTarget.
    """

    reason: str
    message: str
    grace: int | None = None
    disruption: bool = False


@dataclass(frozen=True)
class Observed:
    """sandboxes and containers[name]: newest first; `containers` have all fields.

    probes: by container id. failures: by container name, only while it is not running. sandbox_retry_at: when the next
    sandbox may be created, or 0. volumes_ready: all are mounted; volumes_failed: at least one failed. cleaned: only
    records and logs are left of the pod. gone: the object is no longer in the API. restarting: names of containers that
    were killed in order to restart them, whatever the restart policy says about their exit code. hooks: ids of
    containers whose postStart hook is running. resources: what containers run with, by id. resize: conditions of a
    resize that is not finished. dead: ids of sandboxes that are not ready but may still hold an address and host
    ports, because this agent has not stopped them. shutdown_grace: the longest grace period, if the host shuts down.
    """

    sandboxes: tuple[Sandbox, ...] = ()
    containers: Mapping[str, tuple[Container, ...]] = field(default_factory=dict)
    probes: Mapping[str, ProbeState] = field(default_factory=dict)
    failures: Mapping[str, Failure] = field(default_factory=dict)
    backoffs: Mapping[str, CrashBackoff] = field(default_factory=dict)
    rejection: Rejection | None = None
    sandbox_retry_at: float = 0.0
    volumes_ready: bool = True
    volumes_failed: bool = False
    beyond_limit: bool = False
    cleaned: bool = False
    gone: bool = False
    restarting: frozenset[str] = frozenset()
    hooks: frozenset[str] = frozenset()
    resources: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    resize: tuple[Mapping[str, str], ...] = ()
    dead: frozenset[str] = frozenset()
    shutdown_grace: int | None = None

    def newest(self, name: str) -> Container | None:
        found = self.containers.get(name)
        return found[0] if found else None

    def running(self, name: str) -> bool:
        newest = self.newest(name)
        return newest is not None and newest.state is ContainerState.RUNNING

    def all_running(self) -> list[tuple[str, Container]]:
        """Each with its name."""
        return [(n, c) for n, found in self.containers.items() for c in found if c.state is ContainerState.RUNNING]

    def any_running(self) -> bool:
        return bool(self.all_running())


def timestamp(nanoseconds: int) -> str | None:
    """RFC 3339 in whole seconds, as metav1.Time; None for 0."""
    return _rfc3339(nanoseconds // 1_000_000_000) if nanoseconds else None


@lru_cache(maxsize=256)  # cached, because a status contains the same few times again and again
def _rfc3339(second: int) -> str:
    return format_time(second)


def deleting(pod: Mapping[str, Any]) -> bool:
    return bool(pod["metadata"].get("deletionTimestamp"))


def is_finished(pod: Mapping[str, Any]) -> bool:
    return (pod.get("status") or {}).get("phase") in ("Succeeded", "Failed")

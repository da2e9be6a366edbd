"""Watches the pods of a release for crashes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from knarr.client.http import HttpClient
from knarr.client.resources import PODS
from knarr.client.workloads import selector_of
from knarr.conventions.workload_kinds import workload_kind
from knarr.kits.objects import Object, at, is_ready, is_terminating, name_of, namespace_of, uid_of
from knarr.releasing.problems import Clock, Problem
from knarr.releasing.survey import list_all

POLL_SECONDS: Final = 0.5


class CrashWatch:
    """workloads: those that have new pods. Jobs are left out, because they may end.

    The client must be a blocking one, and all methods raise ApiError."""

    def __init__(self, http: HttpClient, workloads: Sequence[Object]) -> None:
        self._http = http
        kinds = ((each, workload_kind(each["apiVersion"], each["kind"])) for each in workloads)
        self._workloads = [each for each, kind in kinds if kind and not kind.runs_to_completion]
        self._restarts: dict[tuple[str, str], int] = {}  # by the pod's uid and the container's name
        self._earlier: set[str] = set()  # the pods that existed at the beginning
        self._ready: set[str] = set()
        self._began_at: float | None = None

    def begin(self, clock: Clock | None = None) -> None:
        """Call it when the rollouts are done. Earlier restarts do not count: a program may wait for its database by
        exiting. With a clock, the time to watch runs from now."""
        self._began_at = clock.now() if clock else None
        for _, pod in self._pods():
            self._earlier.add(uid_of(pod))
            if is_ready(pod):
                self._ready.add(uid_of(pod))
            for status in _statuses(pod):
                self._restarts[uid_of(pod), status["name"]] = status.get("restartCount", 0)

    def watch(self, seconds: float, clock: Clock) -> Problem | None:
        """Returns the first crash as soon as it is seen."""
        end = (clock.now() if self._began_at is None else self._began_at) + seconds
        while self._workloads:
            if problem := self.look():
                return problem
            if (left := end - clock.now()) <= 0:
                break
            clock.sleep(min(POLL_SECONDS, left))
        return None

    def look(self) -> Problem | None:
        for workload, pod in self._pods():
            if text := self._crash_of(pod):
                return Problem(workload, f"{name_of(workload)} {text}")
        return None

    def _pods(self) -> Iterator[tuple[Object, Object]]:
        for workload in self._workloads:
            pods = list_all(self._http, PODS, namespace_of(workload), label_selector=selector_of(workload))
            yield from ((workload, each) for each in pods or () if not is_terminating(each))

    def _crash_of(self, pod: Object) -> str:
        uid = uid_of(pod)
        if uid in self._earlier and uid not in self._ready:  # It is left over, such as an evicted pod.
            return ""
        if at(pod, "status", "phase") == "Failed":
            return f"has lost a pod after its start ({at(pod, 'status', 'reason') or 'Failed'})"
        for status in _statuses(pod):
            ended = at(status, "state", "terminated")
            if ended or status.get("restartCount", 0) > self._restarts.get((uid, status["name"]), 0):
                ended = ended or at(status, "lastState", "terminated") or {}
                if ended.get("reason") == "OOMKilled":
                    return "ran out of memory after its start"
                return f"exited after its start, with code {ended.get('exitCode', 'unknown')}"
            if uid in self._ready and not status.get("ready") and at(status, "state", "running"):
                return "became unhealthy after its start"
        return ""


def _statuses(pod: Object) -> list[Object]:
    return list(at(pod, "status", "containerStatuses") or ())

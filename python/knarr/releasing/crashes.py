"""Watches the pods of a release for crashes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from knarr.client.http import HttpClient
from knarr.client.resources import PODS
from knarr.client.workloads import container_named, selector_of
from knarr.conventions.workload_kinds import workload_kind
from knarr.kits.objects import Object, at, is_ready, is_terminating, name_of, namespace_of, uid_of
from knarr.releasing.problems import Problem
from knarr.releasing.survey import list_all


class CrashWatch:
    """workloads: those to watch. A Job may complete, and a worker may exit with 0.

    The client must be a blocking one, and all methods raise ApiError."""

    def __init__(self, http: HttpClient, workloads: Sequence[Object]) -> None:
        self._http = http
        kinds = ((each, workload_kind(each["apiVersion"], each["kind"])) for each in workloads)
        self._workloads = [each for each, kind in kinds if kind and kind.has_selector]
        self._restarts: dict[tuple[str, str], int] = {}  # by the pod's uid and the container's name
        self._earlier: set[str] = set()  # the pods that existed at the beginning
        self._ready: set[str] = set()

    def begin(self) -> None:
        """Call it when the rollouts are done. Earlier restarts do not count: a program may wait for its database by
        exiting."""
        for _, pod in self._pods():
            self._earlier.add(uid_of(pod))
            if is_ready(pod):
                self._ready.add(uid_of(pod))
            for status in _statuses(pod):
                self._restarts[uid_of(pod), status["name"]] = status.get("restartCount", 0)

    def look(self) -> Problem | None:
        """The first crash since `begin`."""
        for workload, pod in self._pods():
            if text := self._crash_of(pod):
                return Problem(workload, f"{name_of(workload)} {text}")
        return None

    def _pods(self) -> Iterator[tuple[Object, Object]]:
        for workload in self._workloads:
            pods = list_all(self._http, PODS, namespace_of(workload), label_selector=_selector(workload))
            yield from ((workload, each) for each in pods or () if not is_terminating(each))

    def _crash_of(self, pod: Object) -> str:
        uid = uid_of(pod)
        if uid in self._earlier and uid not in self._ready:  # It is left over, such as an evicted pod.
            return ""
        for status in _statuses(pod):
            has_restarted = status.get("restartCount", 0) > self._restarts.get((uid, status["name"]), 0)
            is_running = at(status, "state", "running") is not None
            last = at(status, "lastState", "terminated") if has_restarted or not is_running else None
            if ended := at(status, "state", "terminated") or last:
                if ended.get("reason") == "OOMKilled":
                    return "ran out of memory after its start"
                if ended["exitCode"] or _serves(pod, status["name"]):
                    return f"exited after its start, with code {ended['exitCode']}"
            elif uid in self._ready and is_running and not status.get("ready"):
                return "became unhealthy after its start"
        if at(pod, "status", "phase") == "Failed":
            return f"has lost a pod after its start ({at(pod, 'status', 'reason') or 'Failed'})"
        return ""


def _selector(workload: Object) -> str:
    """The server generates a Job's selector, anew for each dry run."""
    return f"job-name={name_of(workload)}" if workload["kind"] == "Job" else selector_of(workload)


def _serves(pod: Object, name: str) -> bool:
    container = container_named(pod, name) or {}
    return pod["spec"].get("restartPolicy") == "Always" and bool(
        container.get("ports") or container.get("readinessProbe")
    )


def _statuses(pod: Object) -> list[Object]:
    return list(at(pod, "status", "containerStatuses") or ())

"""Watches the pods of a release for crashes."""

from collections.abc import Collection, Iterator, Sequence

from knarr.client.http import HttpClient
from knarr.client.resources import EVENTS, PODS
from knarr.client.workloads import selector_of
from knarr.conventions.faults import ObjectRef, ref_of
from knarr.conventions.workload_kinds import workload_kind
from knarr.kits.objects import Object, at, condition, is_ready, is_terminating, name_of, namespace_of, uid_of
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.releasing.problems import Problem
from knarr.releasing.survey import list_all
from knarr.releasing.symptoms import must_not_exit


class CrashWatch:
    """Watches workloads for crashes. It is no crash if a Job completes, or if a worker exits with 0.

    servers: the workloads that an entrance leads to. They count as servers, not workers, even if they declare no port.
    The client must be a blocking one, and all methods raise ApiError.
    """

    def __init__(self, http: HttpClient, workloads: Sequence[Object], servers: Collection[ObjectRef] = ()) -> None:
        self._servers = servers
        self._http = http
        kinds = ((each, workload_kind(each["apiVersion"], each["kind"])) for each in workloads)
        self._workloads = [each for each, kind in kinds if kind and kind.has_selector]
        self._restarts: dict[tuple[str, str], int] = {}  # by the pod's uid and the container's name
        self._earlier: set[str] = set()  # the pods that existed at the beginning
        self._ready: set[str] = set()

    def begin(self) -> None:
        """Start counting crashes. Call this when the rollouts are done.

        Earlier restarts do not count, because a program may keep exiting until its database is up.
        """
        for _, pod in self._pods():
            self._earlier.add(uid_of(pod))
            if is_ready(pod):
                self._ready.add(uid_of(pod))
            for status in _statuses(pod):
                self._restarts[uid_of(pod), status["name"]] = status.get("restartCount", 0)

    def first_crash(self) -> Problem | None:
        """The first crash since `begin`."""
        for workload, pod in self._pods():
            if text := self._crash_of(pod, is_server=ref_of(workload) in self._servers):
                return Problem(workload, f"{name_of(workload)} {text}")
        return None

    def seconds_until_kill(self, refs: Collection[ObjectRef]) -> float:
        """How long a failing liveness probe may take to kill a container of these workloads.

        Returns 0 unless a liveness probe has failed since its pod became ready. The release uses the result to extend
        its final watch, because a probe with default settings would kill the container only after that watch ends.
        """
        probed = [pod for workload, pod in self._pods() if ref_of(workload) in refs and _liveness_seconds(pod)]
        ready = {uid_of(each): each for each in probed if is_ready(each)}
        seconds = [0.0]
        for namespace in set(map(namespace_of, ready.values())):
            for event in list_all(self._http, EVENTS, namespace) or ():
                pod = ready.get(at(event, "involvedObject", "uid"))
                if pod and event.get("message", "").startswith("Liveness probe failed"):
                    ready_at = seconds_or_zero(condition(pod, "Ready").get("lastTransitionTime"))
                    if seconds_or_zero(event.get("lastTimestamp")) >= ready_at:
                        seconds.append(_liveness_seconds(pod) + pod["spec"].get("terminationGracePeriodSeconds", 0))
        return max(seconds)

    def _pods(self) -> Iterator[tuple[Object, Object]]:
        for workload in self._workloads:
            pods = list_all(self._http, PODS, namespace_of(workload), label_selector=_selector(workload))
            yield from ((workload, each) for each in pods or () if not is_terminating(each))

    def _crash_of(self, pod: Object, *, is_server: bool) -> str:
        uid = uid_of(pod)
        if uid in self._earlier and uid not in self._ready:  # Ignore old unready pods, such as evicted pods.
            return ""
        for status in _statuses(pod):
            has_restarted = status.get("restartCount", 0) > self._restarts.get((uid, status["name"]), 0)
            is_running = at(status, "state", "running") is not None
            last = at(status, "lastState", "terminated") if has_restarted or not is_running else None
            if ended := at(status, "state", "terminated") or last:
                if ended.get("reason") == "OOMKilled":
                    return "ran out of memory after its start"
                if ended["exitCode"] or must_not_exit(pod, status["name"], is_server=is_server):
                    return f"exited after its start, with code {ended['exitCode']}"
            elif uid in self._ready and is_running and not status.get("ready"):
                return "became unhealthy after its start"
        if at(pod, "status", "phase") == "Failed":
            return f"has lost a pod after its start ({at(pod, 'status', 'reason') or 'Failed'})"
        return ""


def _selector(workload: Object) -> str:
    """The selector of a workload's pods.

    A Job's pods are selected by the Job's name, because the server generates a new selector for each dry run.
    """
    return f"job-name={name_of(workload)}" if workload["kind"] == "Job" else selector_of(workload)


def _liveness_seconds(pod: Object) -> float:
    probes = filter(None, (each.get("livenessProbe") for each in pod["spec"]["containers"]))
    return max((each["failureThreshold"] * each["periodSeconds"] for each in probes), default=0)


def _statuses(pod: Object) -> list[Object]:
    return list(at(pod, "status", "containerStatuses") or ())

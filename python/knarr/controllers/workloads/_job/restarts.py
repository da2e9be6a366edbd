"""Counts the restarts in the pods of a Job with `restartPolicy: OnFailure`.

The view has only each pod's highest restart count, because the statuses of all containers of a cluster would take too
much memory. So a pod that has restarts is read from the server each time it changes. Source: kubernetes
`pkg/controller/job/job_controller.go`, pastBackoffLimitOnFailure.
"""

from dataclasses import dataclass, field
from typing import Final

from knarr.client.errors import ApiError
from knarr.client.protocol import Object
from knarr.client.resources import PODS
from knarr.controllers.runtime.declare import Question, Views
from knarr.controllers.workloads._job.pods import Pod

_READS_MAX: Final = 50  # pods per reconcile


@dataclass(slots=True)
class RestartCountCache:
    """A cache of restart counts."""

    sums: dict[tuple[str, int], int] = field(default_factory=dict)  # by pod uid and revision
    complete: bool = True  # all pods have been read

    def have_reached_limit(self, limit: int, pods: list[Pod], views: Views) -> bool:
        """Whether the restarts of all pending and running pods add up to `limit`. Until a pod has been fetched, the
        highest restart count among its containers is used as a lower bound."""
        restarted = [pod for pod in pods if _restarts_lower_bound(pod) and pod.phase in ("Pending", "Running")]
        if sum(map(_restarts_lower_bound, restarted)) >= limit:
            return True
        sums = {key: self.sums[key] for key in map(_cache_key, restarted) if key in self.sums}
        unread = [pod for pod in restarted if _cache_key(pod) not in sums][:_READS_MAX]
        responses = views.ask(*(Question(PODS.path(pod.namespace, pod.name)) for pod in unread))
        for pod, found in zip(unread, responses, strict=True):
            if not isinstance(found, ApiError) and found["metadata"]["uid"] == pod.uid:
                sums[_cache_key(pod)] = _total_restarts(found.get("status") or {})
        self.sums, self.complete = sums, len(sums) == len(restarted)
        return sum(sums.get(_cache_key(pod), _restarts_lower_bound(pod)) for pod in restarted) >= limit


def _cache_key(pod: Pod) -> tuple[str, int]:
    return pod.uid, pod.revision


def _restarts_lower_bound(pod: Pod) -> int:
    return (pod.restarts or 0) + (pod.init_restarts or 0)


def _total_restarts(status: Object) -> int:
    if status.get("phase") not in ("Pending", "Running"):
        return 0
    containers = (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ()))
    return sum(each.get("restartCount", 0) for each in containers)

"""The delay of a Job after failures: 10 s, doubling with each failure since the last success, up to 10 minutes.

Source: kubernetes `pkg/controller/job/backoff_utils.go`.
"""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final

from knarr.controllers.workloads._backoff import JOB_DELAY
from knarr.controllers.workloads._job.pods import Pod, PodDetail, PodFailure
from knarr.kits.text.timestamps import time_or_none

_GRACE_SECONDS_MAX: Final = 2**31  # A cap, because the API accepts grace periods that would overflow a datetime.
_NEVER: Final = datetime.min.replace(tzinfo=UTC)


def ended_at(pod: PodDetail, outcome: PodFailure) -> datetime:
    """When the pod's last container ended, sidecars included.

    If any container is not recorded as terminated, this returns the time when the pod became unready or was deleted.
    """
    states = [each.get("state") or {} for each in (*(outcome.containers or ()), *(outcome.init_containers or ()))]
    if pod.phase in ("Succeeded", "Failed") and pod.ended_at and all("terminated" in state for state in states):
        # Times in the same format can be compared as text.
        return time_or_none(max(pod.ended_at, pod.init_ended_at or "")) or _NEVER
    unready = time_or_none(pod.ready_since) if pod.ready == "False" else None
    deleted = time_or_none(pod.deleted)
    if deleted is not None:
        deleted -= timedelta(seconds=min(pod.grace or 0, _GRACE_SECONDS_MAX))
    return unready or deleted or time_or_none(pod.created) or _NEVER


@dataclass(slots=True)
class FailureStreak:
    """The failures of a Job since its last success. They are kept in memory, because an evicted or deleted pod
    disappears as soon as it is counted."""

    failures: int = 0
    last: datetime = _NEVER
    seen: frozenset[str] | None = None  # The ended pods that still had their finalizer at the last update.

    def update(self, pods: list[Pod], ended: Callable[[Pod], bool], time_of: Callable[[Pod], datetime]) -> None:
        """Record newly ended pods. ended: whether a pod has succeeded or counts as failed.

        The first update also records the pods that were counted before this process started. It skips those that are
        being deleted, because the Job may have stopped them itself.
        """
        tracked = [pod for pod in pods if pod.tracked and ended(pod)]
        if self.seen is None:
            new = tracked + [pod for pod in pods if not pod.tracked and pod.deleted is None and ended(pod)]
        else:
            new = [pod for pod in tracked if pod.uid not in self.seen]
        self.seen = frozenset(pod.uid for pod in tracked)
        failures = [time_of(pod) for pod in new if pod.phase != "Succeeded"]
        if len(failures) < len(new):
            self.failures, self.last = 0, _NEVER
            if failures:
                success = max(time_of(pod) for pod in new if pod.phase == "Succeeded")
                failures = [time for time in failures if time > success]
        self.failures += len(failures)
        self.last = max([self.last, *failures])

    def wait(self, now: datetime) -> float:
        """Seconds until the next pod may be created."""
        return JOB_DELAY.remaining(self.failures, self.last, now)

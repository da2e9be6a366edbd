"""The delay of a Job after failures: 10 s, doubling with each failure since the last success, up to 10 minutes.

It is computed from the pods; Kubernetes keeps it in memory. Source: kubernetes
`pkg/controller/job/backoff_utils.go`.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import Final

from knarr.controllers._job.pods import Detail
from knarr.controllers.runtime.objects import parse_time

_FIRST: Final = timedelta(seconds=10)
_MAX: Final = timedelta(minutes=10)
_GRACE_SECONDS_MAX: Final = 2**31  # the API accepts more than a datetime can hold
_NEVER: Final = datetime.min.replace(tzinfo=UTC)


def ended_at(pod: Detail) -> datetime:
    """When its last container ended. If nobody saw the end, the time when it was deleted or was last ready."""
    unready = parse_time(pod.ready_since) if pod.ready == "False" else None
    deleted = parse_time(pod.deleted)
    if deleted is not None:
        deleted -= timedelta(seconds=min(pod.grace or 0, _GRACE_SECONDS_MAX))
    return parse_time(pod.ended_at) or unready or deleted or parse_time(pod.created) or _NEVER


def wait(failures: int, last: datetime, now: datetime) -> float:
    """Seconds until the next pod may be created."""
    if not failures:
        return 0.0
    pause: timedelta = min(_FIRST * 2 ** min(failures - 1, 10), _MAX)
    return max(0.0, (last + pause - now).total_seconds())


def after(failed: Iterable[Detail], succeeded: Iterable[str | None], now: datetime) -> float:
    """The same, based on the failures since the last success. succeeded: the times of successes."""
    ends = [ended_at(pod) for pod in failed]
    if not ends:
        return 0.0
    # Times in the same format can be compared as text.
    success = parse_time(max(filter(None, succeeded), default=None)) or _NEVER
    since = [end for end in ends if end > success]
    return wait(len(since), max(since), now) if since else 0.0

"""Finds the nodes whose Lease is overdue. A sweep does no work in Python for a healthy node.

Each sweep records the revision of the Leases' view. A Lease's own revision then tells for how many sweeps it has not
been renewed. No times are compared, so neither a clock jump nor a stalled process makes a node look silent.
A node cannot renew its Lease while the server does not respond, so each node gets a whole grace period after an outage.
A pause of this process counts as an outage, because the server on the same host may have paused too.

A `renewTime` that goes backwards counts as a heartbeat too.
"""

import logging
import math
import time
from collections import deque
from datetime import datetime
from typing import Final

from knarr.conventions.node_leases import LONGEST_INTERVAL_SECONDS, USUAL_INTERVAL_SECONDS

_log = logging.getLogger(__name__)

_SWEEPS_PER_GRACE: Final = 10  # By default, a sweep runs every 5 s (node-monitor-period in Kubernetes).
_OVERDUE_SWEEPS: Final = 6
_OUTAGE_SECONDS: Final = 5.0  # A response that takes longer than this counts as an outage.
# A timer that fires this late means that the process was paused. A shorter pause does not make a healthy node overdue.
_PAUSE_SECONDS: Final = 25.0


class Sweeps:
    """Records the revision of the Leases' view at each recent sweep. grace_seconds: the configured grace period."""

    def __init__(self, grace_seconds: float) -> None:
        self.period = grace_seconds / _SWEEPS_PER_GRACE
        kept = self._sweeps_until_overdue(LONGEST_INTERVAL_SECONDS) + 1
        self._revisions: deque[int] = deque(maxlen=kept)
        self._longest_intervals: deque[int] = deque(maxlen=kept)

    def record(self, revision: int, longest_interval: int) -> None:
        self._revisions.append(revision)
        self._longest_intervals.append(longest_interval)

    @property
    def longest_interval(self) -> int:
        """The longest renewal interval that any node's Lease stated in the recent sweeps.

        A node whose Lease was deleted is assumed to have this interval.
        """
        return max(self._longest_intervals, default=USUAL_INTERVAL_SECONDS)

    def overdue_revision(self, interval: int) -> int:
        """The highest revision at which a Lease with this renewal interval counts as overdue."""
        sweeps = self._sweeps_until_overdue(interval)
        return self._revisions[-1 - sweeps] if len(self._revisions) > sweeps else 0

    def seconds_since(self, revision: int) -> float:
        """A lower bound on the seconds since this revision was written."""
        return max(0, sum(revision <= each for each in self._revisions) - 1) * self.period

    def _sweeps_until_overdue(self, interval: int) -> int:
        if interval <= USUAL_INTERVAL_SECONDS:
            return _OVERDUE_SWEEPS
        return max(_OVERDUE_SWEEPS, math.ceil(interval / self.period) + 1)


class Outages:
    """When the server last failed to respond to a request, or this process last paused."""

    def __init__(self) -> None:
        self._asked_at: datetime | None = None
        self._ended_at: datetime | None = None
        self._due_at = math.inf

    def expect_check(self, seconds: float) -> None:
        """Record when the next check is due. Uses the monotonic clock, so a clock jump does not look like a pause."""
        self._due_at = time.monotonic() + seconds

    def begin_request(self, now: datetime) -> None:
        """Record a request's start. Only the first call counts, because the reconcile reruns after the response."""
        self._asked_at = self._asked_at or now

    def end_request(self, now: datetime, has_failed: bool) -> None:
        if has_failed or self._is_late(now):
            if self._ended_at is None or (now - self._ended_at).total_seconds() > _PAUSE_SECONDS:
                _log.warning("this master was slow or down, so nodes get more time to report")
            self._ended_at = now
        self._asked_at, self._due_at = None, math.inf

    def occurred_within(self, seconds: float, now: datetime) -> bool:
        has_ended_recently = self._ended_at is not None and 0 <= (now - self._ended_at).total_seconds() < seconds
        return has_ended_recently or self._is_late(now)

    def _is_late(self, now: datetime) -> bool:
        if time.monotonic() - self._due_at > _PAUSE_SECONDS:
            return True
        return self._asked_at is not None and (now - self._asked_at).total_seconds() > _OUTAGE_SECONDS

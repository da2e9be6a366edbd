"""Finds the nodes whose Lease is overdue, without any work in Python for the others.

Each sweep records the revision of the Leases' view. A Lease's own revision then tells for how many sweeps it has not
been renewed. No clock is compared, so neither a jump of one nor a stalled process makes a node look silent.
A node cannot renew its Lease while the server does not respond, so each gets a whole grace period after an outage.
"""

from __future__ import annotations

from collections import deque
from datetime import datetime
from typing import Final

SWEEPS_PER_GRACE: Final = 10  # By default one in 5 s, which is node-monitor-period in Kubernetes.
_OVERDUE_SWEEPS: Final = 6
_OUTAGE_SECONDS: Final = 5.0  # A server that takes longer to respond has an outage.


class Sweeps:
    """The revisions at the latest sweeps."""

    def __init__(self) -> None:
        self._revisions: deque[int] = deque(maxlen=_OVERDUE_SWEEPS + 1)

    def record(self, revision: int) -> None:
        self._revisions.append(revision)

    @property
    def overdue_revision(self) -> int:
        """The Leases up to this revision are overdue."""
        return self._revisions[0] if len(self._revisions) > _OVERDUE_SWEEPS else 0

    def used_grace(self, revision: int) -> float:
        """The part of the grace period that has certainly passed since this revision."""
        return max(0, sum(revision <= each for each in self._revisions) - 1) / SWEEPS_PER_GRACE


class Outages:
    """When the server last failed to respond to a sweep's request."""

    def __init__(self) -> None:
        self._asked_at: datetime | None = None
        self._ended_at: datetime | None = None

    def begin_request(self, now: datetime) -> None:
        """The reconcile runs again once it has the response. The first time counts."""
        self._asked_at = self._asked_at or now

    def end_request(self, now: datetime, has_failed: bool) -> None:
        if has_failed or self._is_late(now):
            self._ended_at = now
        self._asked_at = None

    def occurred_within(self, seconds: float, now: datetime) -> bool:
        has_ended_recently = self._ended_at is not None and 0 <= (now - self._ended_at).total_seconds() < seconds
        return has_ended_recently or self._is_late(now)

    def _is_late(self, now: datetime) -> bool:
        return self._asked_at is not None and (now - self._asked_at).total_seconds() > _OUTAGE_SECONDS

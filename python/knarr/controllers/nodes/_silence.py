"""Finds the nodes whose Lease is overdue, without any work in Python for the others.

Each sweep records the revision of the Leases' view. A Lease's own revision then tells for how many sweeps it has not
been renewed. No clock is compared, so neither a jump of one nor a stalled process makes a node look silent.
"""

from __future__ import annotations

from collections import deque
from typing import Final

SWEEPS_PER_GRACE: Final = 10  # By default one in 5 s, which is node-monitor-period in Kubernetes.
_OVERDUE_SWEEPS: Final = 6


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

"""The delay before a failed pod is replaced. It doubles each time, because a node may reject every replacement."""

from collections.abc import Hashable
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from knarr.controllers._plans import requeue
from knarr.controllers.runtime.declare import Views
from knarr.controllers.runtime.plan import Plan


@dataclass(frozen=True, slots=True)
class Delay:
    first_seconds: float
    seconds_max: float

    def remaining(self, failures: int, last: datetime, now: datetime) -> float:
        """Seconds until the next pod may be created."""
        if not failures:
            return 0.0
        seconds = min(self.first_seconds * 2.0 ** min(failures - 1, 20), self.seconds_max)
        return max(0.0, seconds - (now - last).total_seconds())


SET_DELAY: Final = Delay(1.0, 300.0)
JOB_DELAY: Final = Delay(10.0, 600.0)
"""Source: kubernetes `pkg/controller/job/backoff_utils.go`."""


class Replacements:
    """How often and when a set has replaced failed pods. `place` names the set, its generation, and its node or member.

    The first replacement is immediate.
    """

    def __init__(self, views: Views, place: Hashable) -> None:
        self._place = place
        # The oldest replacement comes first.
        self._history: dict[Hashable, tuple[int, datetime]] = views.memory.setdefault("replacements", {})

    def try_next(self, plan: Plan, now: datetime) -> bool:
        """Return whether a failed pod may be replaced now, and count it. Otherwise the plan requeues for that time."""
        self._forget_old(now)
        count, last = self._history.get(self._place, (0, now))
        if wait := SET_DELAY.remaining(count, last, now):
            requeue(plan, wait)
            return False
        self.reset()
        self._history[self._place] = count + 1, now
        return True

    def reset(self) -> None:
        """Call this when a replacement works."""
        self._history.pop(self._place, None)

    def _forget_old(self, now: datetime) -> None:
        while self._history:
            place, (_, last) = next(iter(self._history.items()))
            if (now - last).total_seconds() <= 2 * SET_DELAY.seconds_max:
                return
            del self._history[place]

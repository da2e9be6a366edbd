"""When the runs of a CronJob are due. Pure. Times are Unix seconds.

Without `timeZone`, a schedule is in the local time of the controllers' host. The API does not reveal that host's zone.
So a run counts as due only if it is due in every zone that is consistent with the time of the last run.
"""

from contextlib import suppress
from typing import Final

from knarr.kits.cron import Schedule

COUNTED_MAX: Final = 100
_HOUR: Final = 3600
#: The offsets from UTC that zones have, in hours. The most likely offset is first.
_OFFSETS: Final = (
    *range(15),
    *range(-12, 0),
    -9.5,
    -3.5,
    -2.5,
    3.5,
    4.5,
    5.5,
    5.75,
    6.5,
    8.75,
    9.5,
    10.5,
    12.75,
    13.75,
)


class DueRuns:
    def __init__(self, text: str, zone: str | None, last_run: float) -> None:
        """Parse a schedule. last_run: a time at which a run was due, or 0. Raises ValueError if `text` is invalid."""
        self._offsets = [0]
        if zone is not None:
            with suppress(KeyError):  # This host does not know the zone.
                self._schedule = Schedule(text, zone)
                return
        self._schedule = Schedule(text, "UTC")
        offsets = [int(hours * _HOUR) for hours in _OFFSETS]
        self._offsets = [
            each for each in offsets if last_run and self._schedule.matches(int(last_run) + each)
        ] or offsets

    def _after(self, time: float, offset: int) -> float:
        following = self._schedule.after(int(time) + offset)
        return float("inf") if following is None else following - offset

    def after(self, time: float) -> float:
        """The next run in the most likely zone; infinite if there is none."""
        return self._after(time, self._offsets[0])

    def is_any_between(self, start: float, end: float, *, allow_clock_change: bool = True) -> bool:
        """Whether some run is certain to be due in the interval (start, end]."""
        for offset in self._offsets:
            due = self._after(start, offset)
            if allow_clock_change and offset and due - start > _HOUR:  # Summer time may end meanwhile.
                due += _HOUR
            if due > end:
                return False
        return True

    def count_between(self, start: float, end: float) -> int:
        """The number of runs in the most likely zone, up to COUNTED_MAX."""
        count = 0
        while count < COUNTED_MAX and (start := self.after(start)) <= end:
            count += 1
        return count

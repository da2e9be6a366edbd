"""The next time of a cron schedule in a time zone.

The core parses the schedule (rust/knarr-kinds/src/job/cron.rs); this module applies the rules of the time zone. When
clocks go forward, skipped times are left out. When they go back, repeated times run twice, as in Kubernetes. Source:
github.com/robfig/cron v3 `spec.go`, and kubernetes `pkg/controller/cronjob/utils.go`.
"""

import time
from datetime import UTC, date, datetime, timedelta, tzinfo
from typing import Final, NamedTuple
lazy from zoneinfo import ZoneInfo  # loads `sysconfig`

from knarr._core import CronSchedule

_HOUR: Final = 3600
_SEARCH_YEARS: Final = 5  # a schedule with no run in this period never runs, such as February 30
_MISSED_TIMES_MAX: Final = 100


class ZoneClock:
    """The clock of a time zone. Instants are whole seconds since 1970."""

    def __init__(self, zone: str | None) -> None:
        """Without a zone, use the process's time zone.

        Raises ZoneInfoNotFoundError, or ValueError for an invalid name.
        """
        self.zone: tzinfo | None = None
        if zone is not None:
            self.zone = ZoneInfo(zone)

    def local_time(self, instant: int) -> datetime:
        """The local time, without a zone."""
        if self.zone is not None:
            return datetime.fromtimestamp(instant, self.zone).replace(tzinfo=None)
        return datetime.fromtimestamp(instant + time.localtime(instant).tm_gmtoff, UTC).replace(tzinfo=None)

    def start_of_day(self, day: date) -> int:
        """The first instant of a day: midnight, or later if a clock change skips midnight."""
        midnight = int(datetime(day.year, day.month, day.day, tzinfo=UTC).timestamp())
        usual = midnight - int(self.local_time(midnight).replace(tzinfo=UTC).timestamp() - midnight)
        if self.local_time(usual - 1).date() < day <= self.local_time(usual).date():
            return usual
        # The UTC offset changes around this midnight, so bisect. Every zone is less than 15 hours from UTC.
        early, late = midnight - 15 * _HOUR, midnight + 15 * _HOUR
        while late - early > 1:
            middle = (early + late) // 2
            early, late = (early, middle) if self.local_time(middle).date() >= day else (middle, late)
        return late


class Schedule:
    def __init__(self, text: str, zone: str | None) -> None:
        """Parse a cron schedule. Raises ValueError if it is invalid, and ZoneInfoNotFoundError for an unknown zone."""
        self._times = CronSchedule(text)
        self.clock = ZoneClock(zone)

    def after(self, instant: int) -> int | None:
        """The next scheduled time after `instant`, or None if there is none within _SEARCH_YEARS."""
        times = self._times
        if times.every:
            return instant + times.every
        instant += 1
        last = self.clock.local_time(instant).year + _SEARCH_YEARS
        while True:
            local = self.clock.local_time(instant)
            if local.year > last:
                return None
            if not times.months >> local.month & 1:
                following = local.replace(day=1) + timedelta(days=32)
                instant = self.clock.start_of_day(following.date().replace(day=1))
            elif not self._runs_on(local.date()):
                instant = self.clock.start_of_day(local.date() + timedelta(days=1))
            elif not times.hours >> local.hour & 1:
                instant += _HOUR - local.minute * 60 - local.second
            elif local.second or not times.minutes >> local.minute & 1:
                instant += 60 - local.second
            else:
                return instant

    def matches(self, instant: int) -> bool:
        """Whether `instant` can be a scheduled time."""
        times, local = self._times, self.clock.local_time(instant)
        bits = times.months >> local.month & times.hours >> local.hour & times.minutes >> local.minute
        return bool(times.every or (bits & 1 and self._runs_on(local.date())))

    def latest(self, first: int, now: int, distance: int) -> int:
        """The last scheduled time that is not after `now`.

        first: an earlier scheduled time. distance: the approximate interval between runs.
        """
        if self._times.every:
            return now - (now - first) % self._times.every
        # Schedules may be irregular or dense: double the window until it contains a run, then bisect.
        while (following := self.after(max(first, now - distance))) is None or following > now:
            if now - distance <= first:
                return first
            distance *= 2
        found, end = following, now  # no run is scheduled between `end` and now
        while found < end:
            middle = (found + end) // 2
            if (following := self.after(middle)) is not None and following <= now:
                found = following
            else:
                end = middle
        return found

    def _runs_on(self, day: date) -> bool:
        in_month = self._times.days >> day.day & 1
        in_week = self._times.weekdays >> day.isoweekday() % 7 & 1
        return bool(in_month and in_week) if self._times.both_days else bool(in_month or in_week)


class DueRun(NamedTuple):
    latest: int | None  # the most recent scheduled time, if there is one
    many: bool = False  # more than 100 runs were missed


def latest_due_run(schedule: Schedule, since: int, now: int) -> DueRun:
    """The latest run that became due after `since`. Raises ValueError for a schedule that never runs."""
    first = schedule.after(since)
    second = schedule.after(first) if first is not None else None
    if first is None or second is None:
        raise ValueError("time difference between two schedules is less than 1 second")
    if now < first:
        return DueRun(None)
    if now < second:
        return DueRun(first)
    distance = second - first
    return DueRun(schedule.latest(first, now, distance), (now - first) // distance + 1 > _MISSED_TIMES_MAX)

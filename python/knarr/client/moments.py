"""The times that people give in flags and arguments, such as `--since`, `--until` and `--at`."""

import re
from datetime import UTC, datetime, time, timedelta
from typing import Final

from knarr.client.errors import InputError
from knarr.kits import clock
from knarr.kits.text.human_time import days_as_hours
from knarr.values import duration_seconds

Moment = str | float | timedelta | datetime
"""A time ago ("2h", seconds, a timedelta), or a point in time (RFC 3339, a local "2026-01-31 10:00", today's "10:00",
a datetime with a time zone)."""

_EXPECTED: Final = "a time ago such as 2h, or a time such as 10:00, '2026-01-31 10:00' or 2026-01-31T10:00:00Z"
_DATE: Final = re.compile(r"\d{4}-\d\d-\d\d", re.ASCII)
_TIME_OF_DAY: Final = re.compile(r"(\d\d?):(\d\d(?::\d\d(?:\.\d+)?)?)", re.ASCII)
_CLOCK_SKEW: Final = timedelta(seconds=10)  # The server's timestamps may be ahead of this machine's clock.
_EPOCH: Final = datetime.fromtimestamp(0, UTC)


def parse_moment(name: str, moment: Moment, now: datetime | None = None) -> datetime:
    """Convert a moment to UTC. A string without a time zone is local time. Raises InputError, which mentions `name`."""
    try:
        return max(_point_in_time(moment, now or clock.now()), _EPOCH).astimezone(UTC)
    except ValueError, TypeError, OverflowError:
        raise InputError(f"{name} must be {_EXPECTED}, not {moment!r}{_advice(moment)}") from None


def _advice(moment: Moment) -> str:
    if isinstance(moment, datetime) and moment.tzinfo is None:
        return "; a datetime needs a time zone, which .astimezone() adds"
    if isinstance(moment, str) and re.fullmatch("[0-9a-f]{10}", moment):
        return "; for an entry of the history, give its time"
    return ""


def parse_past_moment(name: str, moment: Moment, now: datetime | None = None) -> datetime:
    """Like `parse_moment`, but it refuses a time that has not come yet."""
    now = now or clock.now()
    found = parse_moment(name, moment, now)
    if found > now + _CLOCK_SKEW:
        is_today = isinstance(moment, str) and _TIME_OF_DAY.fullmatch(moment)
        advice = "; for an earlier day, give the date too" if is_today else ""
        raise InputError(f"{name} is in the future: {local_time(found)} is after {local_time(now)}{advice}")
    return found


def local_time(point: datetime, *, round_up: bool = False) -> str:
    """A time for people, in whole seconds, in a form that `parse_moment` accepts."""
    if round_up and point.microsecond:
        point += timedelta(seconds=1)
    return f"{point.astimezone():%Y-%m-%d %H:%M:%S}"


def _point_in_time(moment: Moment, now: datetime) -> datetime:
    if isinstance(moment, datetime):
        return moment
    if isinstance(moment, str):
        if _DATE.match(moment):
            return datetime.fromisoformat(moment).astimezone()
        if parts := _TIME_OF_DAY.fullmatch(moment):
            today = now.astimezone().date()
            return datetime.combine(today, time.fromisoformat(f"{parts[1]:0>2}:{parts[2]}")).astimezone()
        moment = duration_seconds(days_as_hours(moment))
    ago = moment if isinstance(moment, timedelta) else timedelta(seconds=moment)
    if ago < timedelta():
        raise ValueError("negative")
    return now - min(ago, now - _EPOCH)

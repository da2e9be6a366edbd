"""Parses and prints RFC 3339 times. Numbers are Unix times, and printed times are in UTC."""

import re
from datetime import UTC, datetime
from typing import Final

_EARLIEST: Final = datetime(100, 1, 1, tzinfo=UTC)
_LATEST: Final = datetime(9900, 1, 1, tzinfo=UTC)
_PARTS: Final = re.compile(r"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d+))?(Z|[+-]\d\d:\d\d)", re.ASCII)


def parse_time(text: str) -> datetime:
    """Parse an RFC 3339 time. Raises ValueError, also for a time without a zone."""
    time = datetime.fromisoformat(text)
    if time.tzinfo is None:
        raise ValueError(f"{text!r} is not an RFC 3339 time")
    return time


def parse_nanoseconds(text: str) -> int:
    """Parse a time to Unix nanoseconds, which a datetime would cut to microseconds. Raises ValueError."""
    if (parts := _PARTS.fullmatch(text)) is None:
        raise ValueError(f"{text!r} is not an RFC 3339 time")
    return int(parse_time(parts[1] + parts[3]).timestamp()) * 10**9 + int((parts[2] or "")[:9].ljust(9, "0"))


def time_or_none(value: object) -> datetime | None:
    """Parses a field that may be missing or invalid. Years near 1 and 9999 are clamped, so that any 32-bit number of
    seconds can be added or subtracted."""
    try:
        return min(max(parse_time(value), _EARLIEST), _LATEST) if isinstance(value, str) else None
    except ValueError:
        return None


def seconds_or_zero(value: object) -> float:
    """Parse a time to Unix seconds. Returns 0 if it is missing or invalid."""
    time = time_or_none(value)
    return time.timestamp() if time else 0.0


def format_time(time: datetime | float) -> str:
    """Prints a metav1.Time, which has whole seconds."""
    return _format(time, "seconds")


def format_micro_time(time: datetime | float) -> str:
    """Prints a metav1.MicroTime."""
    return _format(time, "microseconds")


def format_nanoseconds(nanoseconds: int) -> str:
    """Format Unix nanoseconds as RFC 3339, always with nine decimals, so that the texts sort like the times."""
    seconds, fraction = divmod(nanoseconds, 10**9)
    return f"{format_time(seconds)[:-1]}.{fraction:09}Z"


def _format(time: datetime | float, precision: str) -> str:
    utc = time.astimezone(UTC) if isinstance(time, datetime) else datetime.fromtimestamp(time, UTC)
    return utc.isoformat(timespec=precision).removesuffix("+00:00") + "Z"

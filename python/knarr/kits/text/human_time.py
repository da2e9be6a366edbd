"""Durations for people, as in kubectl's column AGE.

Source: apimachinery `pkg/util/duration`.
"""

import re
from typing import Final

_MINUTE: Final = 60
_HOUR: Final = 60 * _MINUTE
_DAY: Final = 24 * _HOUR
_YEAR: Final = 365 * _DAY
_UNIT_SECONDS: Final = {"s": 1, "m": _MINUTE, "h": _HOUR, "d": _DAY, "y": _YEAR}
#: The units to print for a duration below each limit.
_UNITS_BELOW: Final = {
    2 * _MINUTE: "s",
    10 * _MINUTE: "ms",
    3 * _HOUR: "m",
    8 * _HOUR: "hm",
    2 * _DAY: "h",
    8 * _DAY: "dh",
    2 * _YEAR: "d",
    8 * _YEAR: "yd",
}


def duration(seconds: float) -> str:
    """Format a duration with two or three significant digits: `5m30s`, `3d4h`, `2y10d`."""
    total = int(seconds)
    if total < -1:
        return "<invalid>"
    text, rest = "", max(total, 0)
    for unit in next((units for limit, units in _UNITS_BELOW.items() if total < limit), "y"):
        count, rest = divmod(rest, _UNIT_SECONDS[unit])
        text += f"{count}{unit}" if count else ""
    return text or "0s"


def days_as_hours(text: str) -> str:
    """Convert the days in a duration such as `1d12h` to hours, because Go's durations have no unit for days."""
    # A match begins only at a number's first digit. Trying each digit would take quadratic time.
    return re.sub(r"(?<![\d.])\d+(?:\.\d+)?d", lambda days: f"{float(days[0][:-1]) * 24:f}h", text)

"""How single values are written: times, ages, labels, selectors.

Source: apimachinery `pkg/util/duration`, `pkg/labels` and `pkg/apis/meta/v1`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, Final

_MINUTE: Final = 60
_HOUR: Final = 60 * _MINUTE
_DAY: Final = 24 * _HOUR
_YEAR: Final = 365 * _DAY

_APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"
_ANNOTATION_WIDTH: Final = 140


def titled(value: bool | None) -> str:
    """`True` or `False`."""
    return "<unset>" if value is None else str(value)


# ---- times ----


def parsed(time: str) -> datetime:
    return datetime.fromisoformat(time).astimezone()


def written(time: str | None) -> str:
    """`Thu, 24 Dec 2026 10:24:41 +0000`, in the user's time zone."""
    return f"{parsed(time):%a, %d %b %Y %H:%M:%S %z}" if time else "Mon, 01 Jan 0001 00:00:00 +0000"


def age(time: str | None) -> str:
    """The time that has passed since."""
    return duration((datetime.now(UTC) - parsed(time)).total_seconds()) if time else "<unknown>"


def duration(seconds: float) -> str:
    """Two or three digits that matter: `5m30s`, `3d4h`, `2y10d`."""
    total = int(seconds)
    if total < -1:
        return "<invalid>"
    if total < 2 * _MINUTE:
        return f"{max(total, 0)}s"
    if total < 10 * _MINUTE:
        return _pair(total, _MINUTE, "m", 1, "s")
    if total < 3 * _HOUR:
        return f"{total // _MINUTE}m"
    if total < 8 * _HOUR:
        return _pair(total, _HOUR, "h", _MINUTE, "m")
    if total < 2 * _DAY:
        return f"{total // _HOUR}h"
    if total < 8 * _DAY:
        return _pair(total, _DAY, "d", _HOUR, "h")
    if total < 2 * _YEAR:
        return f"{total // _DAY}d"
    if total < 8 * _YEAR:
        return _pair(total, _YEAR, "y", _DAY, "d")
    return f"{total // _YEAR}y"


def _pair(total: int, large: int, large_name: str, small: int, small_name: str) -> str:
    rest = total % large // small
    return f"{total // large}{large_name}" + (f"{rest}{small_name}" if rest else "")


# ---- labels ----


def pairs(labels: Mapping[str, str] | None) -> list[str]:
    """`a=b` for each, sorted."""
    return [f"{key}={value}" for key, value in sorted((labels or {}).items())]


def joined(labels: Mapping[str, str] | None) -> str:
    """`a=b,c=d`"""
    return ",".join(pairs(labels)) or "<none>"


def annotation_lines(found: Mapping[str, str] | None) -> Iterator[str]:
    """`a: b` for each. Long ones and those with several lines follow their name, shortened. What `kubectl apply`
    remembers is left out."""
    for key, value in sorted((found or {}).items()):
        if key == _APPLIED:
            continue
        value = value.removesuffix("\n")
        if len(key) + len(value) + 2 > _ANNOTATION_WIDTH or "\n" in value:
            yield f"{key}:"
            yield from (f"  {shortened(line, _ANNOTATION_WIDTH - 2)}" for line in value.split("\n"))
        else:
            yield f"{key}: {value}"


def shortened(text: str, width: int = _ANNOTATION_WIDTH) -> str:
    return text[:width] + "..." if len(text) > width else text


def commas(values: Sequence[Any] | None, between: str = ", ") -> str:
    return between.join(map(str, values or ()))

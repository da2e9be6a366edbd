"""How single values are written: times, ages, labels, selectors.

Source: apimachinery `pkg/labels` and `pkg/apis/meta/v1`.
"""

from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, Final

from knarr.kits.objects import Object
from knarr.kits.text.human_time import duration as duration
from knarr.kits.text.timestamps import parse_time
from knarr.kubectl.past import SHOWN_TIME

_APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"
_ANNOTATION_WIDTH: Final = 140


def format_bool(value: bool | None) -> str:
    """Format as `True`, `False` or `<unset>`."""
    return "<unset>" if value is None else str(value)


def field_name(title: str) -> str:
    """Convert a title to the name of its field: `Storage Pool` becomes `storagePool`."""
    return title[:1].lower() + title[1:].replace(" ", "")


# ---- times ----


def parse_timestamp(time: str) -> datetime:
    return parse_time(time).astimezone()


def format_local_time(time: str | None) -> str:
    """Format a timestamp as `Thu, 24 Dec 2026 10:24:41 +0000`, in the user's time zone."""
    return f"{parse_timestamp(time):%a, %d %b %Y %H:%M:%S %z}" if time else "Mon, 01 Jan 0001 00:00:00 +0000"


def format_age(time: str | None) -> str:
    """The time that has passed since a timestamp."""
    now = SHOWN_TIME.get() or datetime.now(UTC)
    return duration((now - parse_timestamp(time)).total_seconds()) if time else "<unknown>"


def event_age(event: Object) -> str:
    """Format an event's age: `5s`, or `5s (x3 over 2m)` for an event that happened several times."""
    first = format_age(event.get("eventTime") or event.get("firstTimestamp"))
    series = event.get("series")
    if series:
        return f"{format_age(series.get('lastObservedTime'))} (x{series.get('count', 0)} over {first})"
    if (event.get("count") or 0) > 1:
        return f"{format_age(event.get('lastTimestamp'))} (x{event['count']} over {first})"
    return first


# ---- labels ----


def label_lines(labels: Mapping[str, str] | None) -> list[str]:
    """Format each label as `key=value`, sorted by key."""
    return [f"{key}={value}" for key, value in sorted((labels or {}).items())]


def format_labels(labels: Mapping[str, str] | None) -> str:
    """Format labels as `a=b,c=d`, or `<none>`."""
    return ",".join(label_lines(labels)) or "<none>"


def annotation_lines(found: Mapping[str, str] | None) -> Iterator[str]:
    """Format each annotation as `key: value`. Long or multi-line values are shortened and go below the key. The
    last-applied annotation is omitted."""
    for key, value in sorted((found or {}).items()):
        if key == _APPLIED:
            continue
        value = value.removesuffix("\n")
        if len(key) + len(value) + 2 > _ANNOTATION_WIDTH or "\n" in value:
            yield f"{key}:"
            yield from (f"  {shorten(line, _ANNOTATION_WIDTH - 2)}" for line in value.split("\n"))
        else:
            yield f"{key}: {value}"


def shorten(text: str, width: int = _ANNOTATION_WIDTH) -> str:
    return text[:width] + "..." if len(text) > width else text


def join_values(values: Sequence[Any] | None, between: str = ", ") -> str:
    return between.join(map(str, values or ()))

"""Tracks where a log search in follow mode resumes after its connection breaks. No I/O.

A node sends live lines as it collects them, so lines are in time order only within each container's stream. The
search therefore resumes a little before the newest line, and skips what each stream has already delivered.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from knarr.kits.text.timestamps import parse_nanoseconds
from knarr.logs.query import LogQuery

OVERLAP_NANOSECONDS: Final = 60 * 10**9
_STREAMS_MAX: Final = 10_000
STREAM_FIELDS: Final = ("node", "uid", "container", "attempt", "component", "stream")


class Cursor:
    """The position of a log search in follow mode. `started` is the time of the request, in nanoseconds."""

    def __init__(self, query: LogQuery, started: int) -> None:
        self._query = query
        self._started = started
        # For each stream: the time of its newest line, and the number of lines with exactly that time.
        self._delivered: dict[int, tuple[str, int]] = {}
        self._to_skip: dict[int, tuple[str, int]] = {}
        self._oldest = self._newest = ""

    def resume(self) -> LogQuery:
        """Return the query that continues the search after a reconnect."""
        self._to_skip = dict(self._delivered)
        bounds = [self._query.since or 0]
        if self._newest:
            bounds.append(parse_nanoseconds(self._newest) - OVERLAP_NANOSECONDS)
        if self._query.tail is not None:  # Do not fetch lines from before the tail.
            bounds.append(min(parse_nanoseconds(self._oldest), self._started) if self._oldest else self._started)
        return replace(self._query, since=max(bounds) or None, tail=None)

    def is_new(self, line: Mapping[str, Any]) -> bool:
        """Record an arriving line, and return whether it is new. Raises ValueError for an invalid time."""
        time: str = line["time"]
        stream = hash(repr([line.get(name) for name in STREAM_FIELDS]))
        if stream in self._to_skip:
            last, count = self._to_skip[stream]
            if time < last or (time == last and count):
                self._to_skip[stream] = last, count - (time == last)
                return False
            del self._to_skip[stream]
        if time[:19] not in (self._newest[:19], self._oldest[:19]):
            parse_nanoseconds(time)
        self._oldest, self._newest = min(self._oldest or time, time), max(self._newest, time)
        last, count = self._delivered.pop(stream, ("", 0))
        self._delivered[stream] = (time, 1) if time > last else (last, count + (time == last))
        if len(self._delivered) > _STREAMS_MAX:
            del self._delivered[next(iter(self._delivered))]  # Evict the least recently active stream.
        return True

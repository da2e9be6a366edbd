"""A position in a container's log, from which another request can continue. Pure.

The API has no offsets. `sinceTime` has whole seconds, several lines can have the same timestamp, and stdout and stderr
are not stamped in the order in which they are stored. Only the order of the lines is the same in each response. So the
position is a line: the next request begins a little earlier, and everything up to that line is skipped.
"""

from collections import Counter
from typing import Final

from knarr.kits.text.timestamps import format_time, parse_nanoseconds

#: How much a line's timestamp may differ from those of its neighbors.
_DISORDER_NANOSECONDS: Final = 2 * 10**9


def stamp_of(line: bytes) -> bytes:
    """A line's timestamp, or b"".

    kubelet adds no timestamp to its own errors, or to the rest of a line cut by `since`.
    """
    stamp = line[: line.find(b" ", 0, 40) + 1][:-1]
    return stamp if stamp[10:11] == b"T" and stamp[:4].isdigit() else b""


def without_stamp(line: bytes) -> bytes:
    stamp = stamp_of(line)
    return line[len(stamp) + 1 :] if stamp else line


def _time_of(stamp: bytes) -> int:
    """Unix nanoseconds, or 0."""
    try:
        return parse_nanoseconds(stamp.decode())
    except ValueError:
        return 0


class LogPosition:
    """Recognizes which lines are new, and which were in an earlier response. Each line must include its timestamp."""

    def __init__(self) -> None:
        self._line = b""
        self._stamp = b""
        self._counts: Counter[bytes] = Counter()  # counts the latest lines, which all have the timestamp `_stamp`
        self._copies_ahead = 0  # how many copies of `_line` this response has yet to repeat
        self.has_newer = False  # whether this response had a line that is clearly newer than the position

    @property
    def is_set(self) -> bool:
        return bool(self._line)

    @property
    def is_replaying(self) -> bool:
        """Whether the response still repeats lines that were already seen."""
        return self._copies_ahead > 0

    def begin_response(self) -> str:
        """Returns the `sinceTime` for the request; "" if there was no line yet."""
        self._copies_ahead = self._counts[self._line]
        self.has_newer = False
        return format_time((_time_of(self._stamp) - _DISORDER_NANOSECONDS) // 10**9) if self._stamp else ""

    def forget_line(self) -> None:
        """Forget the last line, which the log no longer has.

        Continue with the first line that has a later timestamp.
        """
        self._line = b""
        self._counts.clear()

    def advance(self, line: bytes) -> bool:
        """Take the next line of the response. Returns whether it is new."""
        stamp = stamp_of(line)
        if self.is_replaying:
            self._copies_ahead -= line == self._line
            self.has_newer |= _time_of(stamp) > _time_of(self._stamp) + _DISORDER_NANOSECONDS
            return False
        if self._stamp and not self._line and _time_of(stamp) <= _time_of(self._stamp):
            return False
        if stamp:
            if stamp != self._stamp:
                self._counts.clear()
            self._line = line
            self._stamp = stamp
            self._counts[line] += 1
        return True

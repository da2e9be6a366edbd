"""Sets of completion indexes, as intervals of first and last index: `0,2-4` in a status is [(0, 0), (2, 4)].

A Job with 100,000 indexes has only a few intervals, so these functions do not loop over single indexes unless asked
to.
"""

from bisect import bisect_left
from collections.abc import Iterable
from itertools import chain

type Intervals = list[tuple[int, int]]


def parse(text: str, completions: int) -> Intervals:
    """Parse a list such as `0,2-4`, ignoring malformed parts and indexes from `completions` on."""
    found: Intervals = []
    for part in filter(None, text.split(",")):
        first, dash, last = part.partition("-")
        try:
            interval = int(first), int(last) if dash else int(first)
        except ValueError:
            continue
        if interval[0] < completions:
            found.append((interval[0], min(interval[1], completions - 1)))
    return union(found)


def from_indexes(indexes: Iterable[int]) -> Intervals:
    return union((index, index) for index in indexes)


def union(*sets: Iterable[tuple[int, int]]) -> Intervals:
    merged: Intervals = []
    for first, last in sorted(chain(*sets)):
        if merged and first <= merged[-1][1] + 1:
            merged[-1] = merged[-1][0], max(merged[-1][1], last)
        else:
            merged.append((first, last))
    return merged


def count_indexes(intervals: Intervals) -> int:
    return sum(last - first + 1 for first, last in intervals)


def contains(intervals: Intervals, index: int) -> bool:
    at = bisect_left(intervals, index, key=lambda interval: interval[1])
    return at < len(intervals) and intervals[at][0] <= index


def count_common(a: Intervals, b: Intervals) -> int:
    """How many indexes are in both sets."""
    return count_indexes(a) + count_indexes(b) - count_indexes(union(a, b))


def format_intervals(intervals: Intervals) -> str:
    """Format indexes as in a Job's status, such as `0,2-4`. Two adjacent indexes are written as `0,1`."""
    parts = []
    for first, last in intervals:
        if last > first + 1:
            parts.append(f"{first}-{last}")
        else:
            parts.extend(str(index) for index in range(first, last + 1))
    return ",".join(parts)


def first_free_indexes(taken: Intervals, count: int, completions: int) -> list[int]:
    """The first `count` indexes below `completions` that are not taken."""
    found: list[int] = []
    candidate = 0
    for first, last in chain(taken, [(completions, completions)]):
        end = min(first, completions, candidate + count - len(found))
        found.extend(range(candidate, end))
        candidate = max(candidate, last + 1)
    return found

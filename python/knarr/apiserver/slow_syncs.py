"""Tells whether the store's disk is slow now. The core's histogram is cumulative, so this module compares samples."""

import re
from collections.abc import Callable
from typing import Final, NamedTuple

from knarr import _core

SAMPLE_SECONDS: Final = 15.0
PERIOD_SECONDS: Final = 60.0
SLOW_SYNCS_MIN: Final = 4
_FIGURES: Final = re.compile(r'_bucket\{le="1\.024"\} (\S+).*_sum (\S+).*_count (\S+)', re.DOTALL)


class _Totals(NamedTuple):
    at: float
    fast: int  # the syncs that took at most a second
    slow: int
    seconds: float


class SyncWatch:
    """Keeps recent samples of the sync histogram. One thread calls `sample`, and any thread may call `slow_seconds`."""

    def __init__(self, histogram: Callable[[], str]) -> None:
        self._histogram = histogram
        self._samples: list[_Totals] = []  # the newest first

    def sample(self, now: float) -> None:
        if not self._samples or now - self._samples[0].at >= SAMPLE_SECONDS:
            self._samples = [self._read(now), *self._samples[: int(3 * PERIOD_SECONDS / SAMPLE_SECONDS)]]

    def slow_seconds(self, now: float) -> float | None:
        """The mean duration of a sync, if most syncs were slow in each of the last two minutes. Otherwise None, because
        a single stall is not a fault."""
        samples, last = self._samples, self._read(now)
        middle = next((each for each in samples if each.at <= now - PERIOD_SECONDS), None)
        first = middle and next((each for each in samples if each.at <= middle.at - PERIOD_SECONDS), None)
        if first is None or middle is None or last.slow - first.slow < SLOW_SYNCS_MIN:
            return None
        if any(end.slow - start.slow <= end.fast - start.fast for start, end in ((first, middle), (middle, last))):
            return None
        return (last.seconds - first.seconds) / (last.fast + last.slow - first.fast - first.slow)

    def _read(self, now: float) -> _Totals:
        ((fast, seconds, count),) = _FIGURES.findall(self._histogram())
        return _Totals(now, int(fast), int(count) - int(fast), float(seconds))


SYNC_WATCH: Final = SyncWatch(_core.fsync_metrics)
"""Each process has one watch, as it has one histogram."""

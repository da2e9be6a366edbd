"""Judges the service levels for each second of a run, by the requests, pods and changes that were due in it."""

import math
from collections import Counter

from knarr.load.slo import CallKind, LatencyRecorder

LATE_SHARE_MAX = 0.01  # The limits are for the 99th percentile.

Second = tuple[CallKind, int]  # The second is one of time.monotonic().


class Levels:
    def __init__(self, recorder: LatencyRecorder) -> None:
        self._recorder = recorder
        self._all: Counter[Second] = Counter()
        self._late: Counter[Second] = Counter()
        self._slowest: dict[Second, float] = {}

    def _update(self) -> None:
        for call, due, seconds in self._recorder.take():
            second = call, math.floor(due)
            self._all[second] += 1
            self._late[second] += seconds > (self._recorder.limit(call) or math.inf)
            self._slowest[second] = max(seconds, self._slowest.get(second, 0.0))

    def misses(self, since: float, until: float = math.inf) -> dict[str, list[int]]:
        """For each level that was missed, the seconds after `since` at which those seconds ended."""
        self._update()
        found: dict[str, list[int]] = {}
        for (call, at), late in sorted(self._late.items()):
            if since - 1 < at < until - 1 and late > LATE_SHARE_MAX * self._all[call, at]:
                found.setdefault(call.name, []).append(math.ceil(at + 1 - since))
        return found

    def last_miss(self, since: float, until: float = math.inf) -> int:
        """The seconds from `since` until the levels hold for good; 0 if they were never missed."""
        return max((max(seconds) for seconds in self.misses(since, until).values()), default=0)

    def slowest(self, call: CallKind, since: float) -> float:
        """The longest latency; infinite if something failed."""
        self._update()
        return max((each for (kind, at), each in self._slowest.items() if kind == call and at > since - 1), default=0.0)

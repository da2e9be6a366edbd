"""Deadlines that limit the time without progress, so that one value suits both fast and slow hosts."""

import time
from collections.abc import Callable, Iterable

from knarr.kits.system.process import Process

BUSY_SHARE_MIN = 0.1
"""Processes count as busy if they worked for this part of a period. A loop that only retries stays below it."""
BUSY_PERIODS_MAX = 20
"""How often busy processes can extend a deadline. It is limited, because an endless loop is busy too."""


class Deadline:
    """Expires after `seconds` without progress. It never sleeps, so blocking and asyncio loops can both use it.

    `processes` returns the processes that do the work. While they are busy, the deadline is extended by `seconds`.

        deadline = Deadline(60)
        for _ in Polls(deadline, 0.2):
            if not (missing := nodes_without(image)):
                return
            deadline.progress(missing)
        raise TimeoutError(f"{missing} did not fetch {image}")
    """

    def __init__(
        self,
        seconds: float,
        processes: Callable[[], Iterable[Process | None]] = tuple,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self.seconds = seconds
        self._processes = processes
        self._clock = clock
        self._started = self._period_started = clock()
        self._periods = 1
        self._value: object = None
        self._busy_seconds = self._measure_busy_seconds()

    @property
    def elapsed_seconds(self) -> float:
        """The length of the whole wait so far."""
        return self._clock() - self._started

    def progress(self, value: object) -> None:
        """Restart the deadline if `value`, such as a count of bytes, differs from that of the last call."""
        if value != self._value:
            self._value, self._period_started, self._periods = value, self._clock(), 1
            self._busy_seconds = self._measure_busy_seconds()

    def expired(self) -> bool:
        """Whether it is time to give up."""
        now = self._clock()
        if now - self._period_started < self.seconds:
            return False
        measured = self._measure_busy_seconds()
        busy = sum(max(0.0, seconds - self._busy_seconds.get(process, 0.0)) for process, seconds in measured.items())
        if busy <= self.seconds * BUSY_SHARE_MIN or self._periods >= BUSY_PERIODS_MAX:
            return True
        self._period_started, self._busy_seconds = now, measured
        self._periods += 1
        return False

    def _measure_busy_seconds(self) -> dict[Process, float]:
        return {process: process.busy_seconds() for process in self._processes() if process is not None}

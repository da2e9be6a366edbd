"""Measures how long pods take to start, with one watch of the run's pods."""

from __future__ import annotations

import time
from typing import Final

from knarr import _core
from knarr.load.slo import FAILED, CallKind, LatencyRecorder

_START: Final = CallKind("start", "pods")
_LATE_SECONDS: Final = 5.0  # a pod that has waited for less than this when it is deleted or the run ends is not judged


class StartupTracker:
    """Measures the time until pods are Ready, minus the hollow nodes' `start_delay`. The time starts when the create
    request is sent or, for a controller's pod, when the watch first shows it."""

    def __init__(self, track: _core.Track, recorder: LatencyRecorder, start_delay: float) -> None:
        self._track = track
        self._recorder = recorder
        self._start_delay = start_delay
        self._sent: dict[str, float] = {}  # from time.monotonic(), like all times here
        # Pods that the watch showed before their create request returned. None means already deleted.
        self._early: dict[str, float | None] = {}

    def record_creation(self, key: str, at: float) -> None:
        """Record when the create request for the pod `NAMESPACE/NAME` was sent."""
        if key not in self._early:
            self._sent[key] = at
        elif (ready := self._early.pop(key)) is not None:
            self._record_startup(at, ready)

    def poll(self) -> None:
        """Process the events of the watch."""
        now = time.monotonic()
        for key, owned, shown, ready in self._track.starts():
            began = now - shown if owned else self._sent.pop(key, None)
            if began is None:
                self._early[key] = None if ready is None else now - ready
            elif ready is not None:
                self._record_startup(began, now - ready)
            else:
                self._record_if_late(began, now)

    def end(self) -> int:
        """Count pods that have waited too long as failed. Returns how many are still waiting."""
        self.poll()
        now = time.monotonic()
        waiting = [now - shown for _, owned, shown in self._track.waiting() if owned]
        for began in [*self._sent.values(), *waiting]:
            self._record_if_late(began, now)
        return len(self._sent) + len(waiting)

    def _record_if_late(self, began: float, now: float) -> None:
        if now - began > _LATE_SECONDS + self._start_delay:
            self._recorder.add(_START, began, FAILED)

    def _record_startup(self, began: float, ready: float) -> None:
        self._recorder.add(_START, began, max(0.0, ready - began - self._start_delay))

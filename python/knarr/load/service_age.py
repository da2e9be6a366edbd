"""Measures the age of Services on the nodes: the time from a change of a Service or EndpointSlice until they have it.

A change begins when the run's own watch shows it. It ends when 99 % of the running nodes have reached its revision.
"""

import time
from collections import deque
from typing import Final

from knarr import _core
from knarr.client.http import HttpClient
from knarr.client.resources import ENDPOINT_SLICES, SERVICES
from knarr.load.fleet import Fleet
from knarr.load.slo import FAILED, SERVICE_AGE, LatencyRecorder

_KINDS: Final = SERVICES, ENDPOINT_SLICES  # in the order of `Fleet.service_revisions`


class ServiceAge:
    def __init__(self, client: HttpClient, nodes: Fleet, recorder: LatencyRecorder) -> None:
        self.watches = [_core.ChangeTimes(client.transport, kind.path()) for kind in _KINDS]
        self._nodes = nodes
        self._recorder = recorder
        # For each kind, the changes that the nodes lack: the revision, and when the watch showed it.
        self._pending = [deque[tuple[int, float]]() for _ in _KINDS]

    @property
    def is_watching(self) -> bool:
        return all(watch.revision is not None for watch in self.watches)

    @property
    def oldest(self) -> float:
        """The age in seconds of the oldest change that the nodes lack; 0 if there is none."""
        now = time.monotonic()
        return max((now - pending[0][1] for pending in self._pending if pending), default=0.0)

    @property
    def limit(self) -> float:
        return self._recorder.limit(SERVICE_AGE) or 0.0

    def poll(self) -> None:
        """Record the changes that have arrived since the last call."""
        now = time.monotonic()
        for watch, pending in zip(self.watches, self._pending, strict=True):
            pending.extend((revision, now - age) for revision, age in watch.take())
        if not any(self._pending):
            return
        for pending, reached in zip(self._pending, self._nodes.service_revisions, strict=True):
            while pending and pending[0][0] <= reached:
                _, shown = pending.popleft()
                self._recorder.add(SERVICE_AGE, shown, now - shown)

    def end(self) -> None:
        """Stop watching. A change that is overdue counts as failed."""
        overdue_before = time.monotonic() - self.limit
        for watch, pending in zip(self.watches, self._pending, strict=True):
            watch.cancel()
            for _, shown in pending:
                if shown < overdue_before:
                    self._recorder.add(SERVICE_AGE, shown, FAILED)
            pending.clear()

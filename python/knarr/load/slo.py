"""Latencies measured with the client's clock, and Kubernetes' service levels for them.

A failed request, or a pod that did not start, counts as slower than every limit, so a server cannot pass by refusing
requests. Source: kubernetes/community `sig-scalability/slos/`: api_call_latency.md, pod_startup_latency.md.
"""

from __future__ import annotations

import math
import time
from array import array
from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

_MUTATING: Final = 1.0  # In seconds at the 99th percentile, like all limits here.
_READS: Final = {"resource": 1.0, "namespace": 5.0, "cluster": 30.0}
_POD_START: Final = 5.0
_MUTATIONS: Final = ("create", "update", "patch", "delete")
FAILED: Final = math.inf


class CallKind(NamedTuple):
    """A kind of request, by which latencies are grouped."""

    verb: str  # create, update, patch, delete, get, list, watch, or start (a pod, from its creation until Ready)
    resource: str
    scope: str = "resource"  # one object (resource), a namespace, or the cluster


def latency_limit(call: CallKind) -> float | None:
    """The limit in seconds for the 99th percentile, or None if Kubernetes defines no limit."""
    if call.verb == "start":
        return _POD_START
    if call.verb in _MUTATIONS:
        return _MUTATING
    return _READS[call.scope] if call.verb in ("get", "list") else None


def percentile(ordered: Sequence[float], percent: float) -> float:
    """The smallest value that is at least as large as this percentage of values (nearest rank)."""
    return ordered[max(0, math.ceil(len(ordered) * percent / 100) - 1)]


class LatencyRecorder:
    """All latencies of a run, with the second in which each request began."""

    def __init__(self) -> None:
        self.began = time.monotonic()
        self.errors: Counter[str] = Counter()
        self._samples: defaultdict[CallKind, tuple[array[float], array[float]]] = defaultdict(
            lambda: (array("d"), array("d"))
        )

    def add(self, call: CallKind, began: float, seconds: float) -> None:
        """Record a latency, or FAILED, for a request that began at the monotonic time `began`."""
        times, latencies = self._samples[call]
        times.append(began - self.began)
        latencies.append(seconds)

    def gap(self, at: float) -> float | None:
        """Seconds from a fault until the success of a request that began after it. If the run has changed objects, only
        such changes count, because reads may work without a leader. None: no request succeeded."""
        calls = [call for call in self._samples if call.verb in _MUTATIONS and call.resource != "leases"]
        ends = [
            began + seconds
            for call in calls or self._samples
            for began, seconds in zip(*self._samples[call], strict=True)
            if began >= at and seconds != FAILED
        ]
        return round(min(ends) - at, 3) if ends else None

    def rows(self) -> list[dict[str, Any]]:
        """One row per call: latencies in ms, None for failures."""
        return [self._row(call) for call in sorted(self._samples)]

    def _row(self, call: CallKind) -> dict[str, Any]:
        times, latencies = self._samples[call]
        ordered = sorted(latencies)
        limit_seconds = latency_limit(call)
        buckets: defaultdict[int, list[float]] = defaultdict(list)
        for at, seconds in zip(times, latencies, strict=True):
            buckets[int(at)].append(seconds)
        return {
            **call._asdict(),
            "count": len(ordered),
            "failed": sum(seconds == FAILED for seconds in ordered),
            "p50_ms": _to_milliseconds(percentile(ordered, 50)),
            "p99_ms": _to_milliseconds(percentile(ordered, 99)),
            "limit_ms": _to_milliseconds(limit_seconds) if limit_seconds is not None else None,
            "held": limit_seconds is None or percentile(ordered, 99) <= limit_seconds,
            # second of the run, how many requests began in it, their 99th percentile
            "seconds": [
                [at, len(some), _to_milliseconds(percentile(sorted(some), 99))] for at, some in sorted(buckets.items())
            ],
        }


def _to_milliseconds(seconds: float) -> float | None:
    return None if seconds == FAILED else round(seconds * 1000, 2)

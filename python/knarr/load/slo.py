"""Latencies measured with the client's clock, and Kubernetes' service levels for them.

A failed request, or a pod that did not start, counts as slower than every limit, so a server cannot pass by refusing
requests. Source: kubernetes/community `sig-scalability/slos/`: api_call_latency.md, pod_startup_latency.md.
"""

import math
import time
from array import array
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

_MUTATING: Final = 1.0  # In seconds at the 99th percentile, like all limits here.
_READS: Final = {"resource": 1.0, "namespace": 5.0, "cluster": 30.0}
_POD_START_SECONDS: Final = 5.0
# Kubernetes has no limit for the age of Services. This one grows with the cluster, as each change goes to all nodes.
_SERVICE_AGE_SECONDS: Final = 5.0
_SERVICE_AGE_NODES: Final = 10_000
_MUTATIONS: Final = ("create", "update", "patch", "delete")
FAILED: Final = math.inf


class CallKind(NamedTuple):
    """A kind of request, by which latencies are grouped."""

    # create, update, patch, delete, get, list, watch, start (a pod, until it is Ready), `age of`, or a wait's condition
    verb: str
    resource: str  # for a wait, the name of the template
    scope: str = "resource"  # one object (resource), a namespace, or the cluster

    @property
    def name(self) -> str:
        """The label in reports and in a scenario's limits, such as `create pods` or `list pods in a namespace`."""
        where = {"resource": "", "namespace": " in a namespace", "cluster": " in the cluster"}[self.scope]
        return f"{self.verb} {self.resource}{where}"


POD_START: Final = CallKind("start", "pods")
SERVICE_AGE: Final = CallKind("age of", "services")


def latency_limit(call: CallKind, nodes: int = 0) -> float | None:
    """The limit in seconds for the 99th percentile in a cluster with so many nodes, or None if there is no limit."""
    if call == SERVICE_AGE:
        return _SERVICE_AGE_SECONDS * max(1.0, nodes / _SERVICE_AGE_NODES)
    if call.verb == "start":
        return _POD_START_SECONDS
    if call.verb in _MUTATIONS:
        return _MUTATING
    return _READS[call.scope] if call.verb in ("get", "list") else None


def percentile(ordered: Sequence[float], percent: float) -> float:
    """The nearest-rank percentile of sorted values."""
    return ordered[max(0, math.ceil(len(ordered) * percent / 100) - 1)]


class LatencyRecorder:
    """Records all latencies of a run, each with the second in which its request was due.

    own_limits: the scenario's latency limits in seconds, keyed by the name of the call.
    """

    def __init__(self, own_limits: Mapping[str, float] | None = None, nodes: int = 0) -> None:
        self.own_limits = dict(own_limits or {})
        self._nodes = nodes
        self.began = time.monotonic()
        self.errors: Counter[str] = Counter()
        self._samples: defaultdict[CallKind, tuple[array[float], array[float]]] = defaultdict(
            lambda: (array("d"), array("d"))
        )

    def restart(self) -> None:
        """Start the run's clock, and forget what was recorded while the nodes were added."""
        self.began = time.monotonic()
        self.errors.clear()
        self._samples.clear()

    def limit(self, call: CallKind) -> float | None:
        return self.own_limits.get(call.name, latency_limit(call, self._nodes))

    def add(self, call: CallKind, began: float, seconds: float) -> None:
        """Record a latency, or FAILED, for a request that began at the monotonic time `began`."""
        times, latencies = self._samples[call]
        times.append(began - self.began)
        latencies.append(seconds)

    def take(self) -> Iterator[tuple[CallKind, float, float]]:
        """Remove all samples, and return what `add` got for each."""
        for call in list(self._samples):
            for at, seconds in zip(*self._samples.pop(call), strict=True):
                yield call, self.began + at, seconds

    def gap(self, at: float) -> float | None:
        """Seconds from a fault at time `at` until the first success of a later request; None if there was no success.

        If the run has sent writes, only writes count, because reads may work without a leader.
        """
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
        limit_seconds = self.limit(call)
        buckets: defaultdict[int, list[float]] = defaultdict(list)
        for at, seconds in zip(times, latencies, strict=True):
            buckets[int(at)].append(seconds)
        return {
            **call._asdict(),
            "count": len(ordered),
            "failed": sum(seconds == FAILED for seconds in ordered),
            "over_limit": 0 if limit_seconds is None else len(ordered) - bisect_right(ordered, limit_seconds),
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

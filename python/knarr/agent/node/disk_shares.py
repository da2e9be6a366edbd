"""Decides which namespaces are beyond their share of a disk, and which of their pods are evicted. Pure.

    free space or inodes:   0 ------------ floor ---------------------- threshold ------------ capacity
                              DiskPressure        reserve for the others           no limits

Below the threshold, the namespaces that have filled the disk start no new pods, and lose those that keep writing. If
there is no such namespace, the node has DiskPressure from the threshold on.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any

from . import pressure
from .pressure import HOG_FRACTION, NEGLIGIBLE_FRACTION, SYSTEM_NAMESPACE, NamespaceUsage, Observation

CLEANUP_ANNOTATION = "knarr.dev/frees-disk-space"
BEYOND_SHARE = "the namespace has used up its share of this node's disk"
FLOOR_FRACTION = 0.2
"""The floor, as a fraction of a default threshold. A threshold that the admin has set is its own floor."""
GROWTH_FRACTION = 0.01
"""The pods of a namespace beyond its share may still add this fraction of the disk, in equal parts."""
RESCAN_FRACTION, RESCAN_SECONDS = 0.0025, 1800.0
"""Files are scanned again when the free amount has changed by this fraction of the disk, or after this time."""
STATS_LAG_SECONDS = 20.0
"""A runtime may take this long to report the new size of a writable layer."""
CLEANUP_PAUSE_SECONDS = 300.0
"""After a cleanup pod was evicted, its namespace cannot start another for this long."""


def is_cleanup_pod(pod: Mapping[str, Any]) -> bool:
    return (pod["metadata"].get("annotations") or {}).get(CLEANUP_ANNOTATION) == "true"


def namespaces_beyond_share(usage: NamespaceUsage, capacity: int) -> set[str]:
    """Return the hogs or, if claims and requests cover everybody's usage, all large users."""
    large = {name for name, used in usage.used.items() if used >= capacity * HOG_FRACTION}
    return (usage.hogs(capacity) or large) - {SYSTEM_NAMESPACE}


@dataclass
class Shortage:
    """The state of one file system whose space or inodes are below their threshold. Times are monotonic seconds."""

    explained_at: float  # when it began, or a scan last found a namespace beyond its share
    predates_agent: bool
    namespaces: set[str] = field(default_factory=set)  # those beyond their share
    scanned_at: float = -math.inf
    _available: float = math.inf  # at the last scan
    _rescan_at: float = 0.0
    _baselines: dict[str, int] = field(default_factory=dict)  # each pod's usage when its limit began, by uid

    @property
    def is_unexplained(self) -> bool:
        """Whether scans have shown that no namespace is responsible."""
        return self.scanned_at >= self.explained_at + STATS_LAG_SECONDS

    def is_scan_due(self, disk: Observation, now: float) -> bool:
        return now >= self._rescan_at or self._has_changed(disk)

    def _has_changed(self, disk: Observation) -> bool:
        return abs(disk.available - self._available) >= disk.capacity * RESCAN_FRACTION

    def record_scan(self, usage: NamespaceUsage, disk: Observation, began: float) -> None:
        self._rescan_at = began + (STATS_LAG_SECONDS if self._has_changed(disk) else RESCAN_SECONDS)
        self.scanned_at, self._available = began, disk.available
        self.namespaces = namespaces_beyond_share(usage, disk.capacity)
        if self.namespaces:
            self.explained_at = began
        limited = (uid for uid, pod in usage.pods.items() if pod.namespace in self.namespaces)
        self._baselines = {uid: self._baselines.get(uid, usage.pods[uid].used) for uid in limited}

    def select_victims(self, usage: NamespaceUsage, capacity: int, has_pressure: bool) -> set[str]:
        """Return the uids of the pods that keep writing, and of the pod whose eviction frees the most."""
        pods = {uid: usage.pods[uid] for uid in self._baselines}
        counts = Counter(pod.namespace for pod in pods.values())
        victims = {
            uid
            for uid, pod in pods.items()
            if pod.used - self._baselines[uid] > capacity * GROWTH_FRACTION / counts[pod.namespace]
        }
        if largest := max(pods, key=lambda uid: pods[uid].ephemeral_excess, default=None):
            fraction = pods[largest].ephemeral_excess / capacity
            if pods[largest].is_critical:
                # Spare a critical pod that an earlier release has tolerated, unless it grows.
                is_victim = fraction >= HOG_FRACTION and not self.predates_agent
            else:
                # Under DiskPressure, the housekeeper chooses among the ordinary pods.
                is_victim = fraction >= NEGLIGIBLE_FRACTION and not has_pressure
            if is_victim:
                victims.add(largest)
        return victims


class DiskShares:
    """The node's shortages. `DiskMonitor` updates them, and other parts read them."""

    def __init__(self, has_reserve: bool) -> None:
        self._has_reserve = has_reserve
        self._cleanup_evictions: dict[str, float] = {}  # the time of the last one, by namespace
        self.shortages: dict[str, Shortage] = {}  # by signal
        self.is_measured = False

    @property
    def namespaces(self) -> list[str]:
        """The namespaces that are beyond their share of any disk."""
        return sorted({name for shortage in self.shortages.values() for name in shortage.namespaces})

    def is_within_reserve(self, signal: str, disk: Observation) -> bool:
        """Whether a signal that is below its threshold causes no pressure yet."""
        if not self._has_reserve or not pressure.is_disk_signal(signal):
            return False
        floor = pressure.threshold_value(pressure.THRESHOLDS[signal], disk.capacity) * FLOOR_FRACTION
        return disk.available >= floor and not (signal in self.shortages and self.shortages[signal].is_unexplained)

    def update_signals(self, signals: Collection[str], now: float) -> None:
        """Begin and end shortages. `signals` are those below their thresholds."""
        self.shortages = {each: self.shortages.get(each) or Shortage(now, not self.is_measured) for each in signals}
        self._cleanup_evictions = {
            name: at for name, at in self._cleanup_evictions.items() if now - at < CLEANUP_PAUSE_SECONDS
        }

    def record_eviction(self, pod: Mapping[str, Any], now: float) -> None:
        if is_cleanup_pod(pod):
            self._cleanup_evictions[pod["metadata"]["namespace"]] = now

    def is_freeing_space(self, pod: Mapping[str, Any]) -> bool:
        """Whether this is a cleanup pod of a namespace beyond its share. It may run under DiskPressure."""
        return is_cleanup_pod(pod) and pod["metadata"]["namespace"] in self.namespaces

    def reason_to_wait(self, pod: Mapping[str, Any]) -> str:
        """Return why a new pod cannot start yet, or ""."""
        namespace, reported = pod["metadata"]["namespace"], str((pod.get("status") or {}).get("message", ""))
        if not self.is_measured and reported.startswith(BEYOND_SHARE):
            return reported  # The agent has restarted, and its first scan is not finished.
        if namespace not in self.namespaces:
            return ""
        if not is_cleanup_pod(pod):
            cure = f"delete claims or files; a pod with the annotation {CLEANUP_ANNOTATION}=true may start to do so"
            return f"{BEYOND_SHARE}. To free space, {cure}"
        if namespace in self._cleanup_evictions:
            return f"{BEYOND_SHARE}, and a pod with {CLEANUP_ANNOTATION} was evicted in the last five minutes"
        return ""

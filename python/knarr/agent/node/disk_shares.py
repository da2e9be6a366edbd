"""Decides which namespaces are beyond their share of a disk, and which of their pods are evicted. Pure.

    free space or inodes:   0 ------------ floor ---------------------- threshold ------------ capacity
                              DiskPressure        reserve for the others           no limits

Below the threshold, the namespaces that have filled the disk cannot start new pods. Their running pods are evicted if
they keep writing. If no namespace is responsible, DiskPressure begins at the threshold instead of the floor.
"""

import math
from collections import deque
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import Any

from knarr.conventions.pod_causes import PodCause, cause_in

from . import pressure
from .pressure import HOG_FRACTION, NEGLIGIBLE_FRACTION, SYSTEM_NAMESPACE, NamespaceUsage, Observation

CLEANUP_ANNOTATION = "knarr.dev/frees-disk-space"
BEYOND_SHARE = PodCause.DISK_SHARE.message("the namespace has used up its share of this node's disk")
CURE = (
    "delete claims or files, or have the disk enlarged. A deleted claim frees its space after an hour, or with"
    " `knarr volume purge`. To reach the files, mount the claim in a separate pod that"
    f" writes nothing and has the annotation {CLEANUP_ANNOTATION}=true"
)
FLOOR_FRACTION = 0.2
"""DiskPressure begins at this fraction of a default threshold. A configured threshold applies directly."""
GRACE_FRACTION, FORECAST_SECONDS = 0.4, 10.0
"""Grace periods end when the free amount would fall below this fraction of the threshold within this time."""
KILL_SECONDS = 3.0
"""Evicted pods are killed without any grace if the free amount would fall below the floor within this time."""
GROWTH_FRACTION = 0.01
"""The pods of a namespace beyond its share may still add this fraction of the disk in total."""
RESCAN_FRACTION, RESCAN_SECONDS = 0.0025, 1800.0
"""Files are scanned again when the free amount has changed by this fraction of the disk, or after this time."""
STATS_LAG_SECONDS = 20.0
"""A runtime may take this long to report the new size of a writable layer."""
CLEANUP_PAUSE_SECONDS = 300.0
"""After a cleanup pod was evicted, its namespace cannot start another for this long."""
CLAIMS_NAMED_MAX, CLAIM_CHANGE_PERCENT = 3, 5
"""The Node names this many claims. It is rewritten only when one of them has changed by this much of the disk."""


def is_cleanup_pod(pod: Mapping[str, Any]) -> bool:
    return (pod["metadata"].get("annotations") or {}).get(CLEANUP_ANNOTATION) == "true"


def namespaces_beyond_share(usage: NamespaceUsage, capacity: int) -> set[str]:
    """Return the namespaces that are far above their requests. If there are none, return all large users."""
    large = {name for name, used in usage.used.items() if used >= capacity * HOG_FRACTION}
    return (usage.hogs(capacity) or large) - {SYSTEM_NAMESPACE}


def largest_claims(usage: NamespaceUsage, disk: Observation, before: Mapping[str, int]) -> Mapping[str, int]:
    """Return the claims that fill a disk, each with its percentage. Returns `before` if little has changed."""
    # List a claim if it uses at least 1% of the disk, or more than the free space. If the host's own files have nearly
    # filled the disk, even a claim below 1% can use up the remaining space.
    least = min(disk.capacity / 100, disk.available + 1)
    percents = {claim: used * 100 // disk.capacity for claim, used in usage.claims.most_common() if used >= least}
    largest = dict(islice(percents.items(), CLAIMS_NAMED_MAX))
    smallest_named = min(before.values()) if len(before) == CLAIMS_NAMED_MAX else 0
    changes = [abs(percents.get(claim, -100) - percent) for claim, percent in before.items()]
    changes += [percent - smallest_named for claim, percent in largest.items() if claim not in before]
    return before if before and max(changes) < CLAIM_CHANGE_PERCENT else largest


class Forecast:
    """Extrapolates a disk's free amount. It looks back at least a second, because programs write in bursts."""

    def __init__(self) -> None:
        self._polls: deque[tuple[float, int]] = deque()  # monotonic time and free amount

    def record(self, available: int, now: float) -> None:
        self._polls.append((now, available))
        while len(self._polls) > 2 and now - self._polls[1][0] >= 0.95:  # Ticks are not exactly a second apart.
            self._polls.popleft()

    def available_in(self, seconds: float) -> float:
        (began, before), (now, available) = self._polls[0], self._polls[-1]
        return available - seconds * max(before - available, 0) / max(now - began, 1.0)


@dataclass
class Shortage:
    """The state of one file system whose space or inodes are below their threshold. Times are monotonic seconds."""

    explained_at: float  # when the shortage began, or a scan last found a namespace beyond its share
    predates_agent: bool
    namespaces: dict[str, int] = field(default_factory=dict)  # the usage of each namespace beyond its share
    claims: Mapping[str, int] = field(default_factory=dict)  # see `largest_claims`
    evicted: set[str] = field(default_factory=set)  # uids of pods
    capacity: int = 0
    deficit: int = 0  # how far the free amount was below the threshold at the last scan
    scanned_at: float = -math.inf
    _available: float = math.inf  # the free amount at the last scan
    _rescan_at: float = 0.0
    _baselines: dict[str, int] = field(default_factory=dict)  # by uid: a pod's usage when it was first limited
    _growth: dict[str, dict[str, int]] = field(default_factory=dict)  # by namespace and uid; ended pods still count

    @property
    def is_unexplained(self) -> bool:
        """Whether scans have shown that no namespace is responsible."""
        return self.scanned_at >= self.explained_at + STATS_LAG_SECONDS

    def is_scan_due(self, disk: Observation, now: float) -> bool:
        return now >= self._rescan_at or self._has_changed(disk)

    def _has_changed(self, disk: Observation) -> bool:
        return abs(disk.available - self._available) >= disk.capacity * RESCAN_FRACTION

    def record_scan(self, usage: NamespaceUsage, disk: Observation, threshold: int, began: float) -> None:
        self.capacity, self.deficit = disk.capacity, threshold - disk.available
        self._rescan_at = began + (STATS_LAG_SECONDS if self._has_changed(disk) else RESCAN_SECONDS)
        self.scanned_at, self._available = began, disk.available
        self.namespaces = {name: usage.used[name] for name in namespaces_beyond_share(usage, disk.capacity)}
        self.claims = largest_claims(usage, disk, self.claims)
        if self.namespaces:
            self.explained_at = began
        limited = (uid for uid, pod in usage.pods.items() if pod.namespace in self.namespaces)
        self._baselines = {uid: self._baselines.get(uid, usage.pods[uid].used) for uid in limited}
        self._growth = {name: self._growth.get(name, {}) for name in self.namespaces}
        for uid, baseline in self._baselines.items():
            self._growth[usage.pods[uid].namespace][uid] = max(usage.pods[uid].used - baseline, 0)

    def select_victims(self, usage: NamespaceUsage, capacity: int, has_pressure: bool) -> set[str]:
        """Return the uids of the pods that keep writing, and of the pod whose eviction frees the most."""
        pods = {uid: usage.pods[uid] for uid in self._baselines}
        allowance, victims = capacity * GROWTH_FRACTION, set[str]()
        for growth in self._growth.values():
            if sum(growth.values()) > allowance:
                running = growth.keys() & pods.keys()
                victims |= {uid for uid in running if growth[uid] > allowance / len(running)}
        if pods and not has_pressure:  # Without DiskPressure, evict idle pods only from the largest hog.
            largest_hog = max(sorted(self.namespaces), key=usage.excess(capacity).__getitem__)
            pods = {uid: pod for uid, pod in pods.items() if pod.namespace == largest_hog}
        if largest := max(pods, key=lambda uid: pods[uid].ephemeral_excess, default=None):
            fraction = pods[largest].ephemeral_excess / capacity
            if pods[largest].is_critical:
                # If the shortage began before this agent started, an earlier knarr version may have tolerated this
                # critical pod. In that case, evict the pod only if its usage grows.
                is_victim = fraction >= HOG_FRACTION and not self.predates_agent
            else:
                # Under DiskPressure, leave the choice among non-critical pods to the housekeeper.
                is_victim = fraction >= NEGLIGIBLE_FRACTION and not has_pressure
            if is_victim:
                victims.add(largest)
        return victims


class DiskShares:
    """The node's shortages. `DiskMonitor` updates them, and other parts read them."""

    def __init__(self, has_reserve: bool) -> None:
        self._has_reserve = has_reserve
        self._cleanup_evictions: dict[str, float] = {}  # by namespace: when a cleanup pod was last evicted
        self.shortages: dict[str, Shortage] = {}  # by signal
        self.is_measured = False

    @property
    def namespaces(self) -> list[str]:
        """The namespaces that are beyond their share of any disk."""
        return sorted({name for shortage in self.shortages.values() for name in shortage.namespaces})

    def describe_claims(self) -> str:
        """Name the claims that fill the disks, for the Node's condition; "" if there are none."""
        named: dict[str, str] = {}
        for signal, shortage in self.shortages.items():
            whole = "inodes" if pressure.resource(signal) == "inodes" else "disk"
            for claim, percent in shortage.claims.items():
                named.setdefault(claim, f"{claim} ({percent or 'less than 1'}% of the {whole})")
        return ", ".join(named.values())

    def is_within_reserve(self, signal: str, disk: Observation) -> bool:
        """Whether the reserve still holds off DiskPressure. The signal must be below its threshold."""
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
        """Whether this is a cleanup pod whose namespace is beyond its share. Such a pod may run under DiskPressure."""
        return is_cleanup_pod(pod) and pod["metadata"]["namespace"] in self.namespaces

    def explain(self, namespace: str) -> str:
        """The message for a namespace that is beyond its share: its usage, the amount to free, and how to free it."""
        signals = (signal for signal, each in self.shortages.items() if namespace in each.namespaces)
        signal = max(signals, key=lambda each: self.shortages[each].deficit)
        shortage = self.shortages[signal]
        unit, size = ("inodes", 1) if pressure.resource(signal) == "inodes" else ("MiB", 1 << 20)
        amounts = shortage.namespaces[namespace], shortage.capacity, shortage.deficit
        used, capacity, deficit = (math.ceil(amount / size) for amount in amounts)
        return f"{BEYOND_SHARE}. It uses {used:,} of {capacity:,} {unit}. Free at least {deficit:,} {unit}: {CURE}"

    def reason_to_wait(self, pod: Mapping[str, Any]) -> str:
        """Return why a new pod cannot start yet, or ""."""
        namespace, reported = pod["metadata"]["namespace"], str((pod.get("status") or {}).get("message", ""))
        if not self.is_measured and cause_in(reported) is PodCause.DISK_SHARE:
            return reported  # The agent has restarted, and its first scan is not finished.
        if namespace not in self.namespaces:
            return ""
        if not is_cleanup_pod(pod):
            return self.explain(namespace)
        if namespace in self._cleanup_evictions:
            return f"{BEYOND_SHARE}, and a pod with {CLEANUP_ANNOTATION} was evicted in the last five minutes"
        return ""

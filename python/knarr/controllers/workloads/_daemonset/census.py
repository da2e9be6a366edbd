"""Caches a DaemonSet's state on each node between reconciles, so that a reconcile reads only what has changed.

A node that should run a pod is "settled" if it has exactly one, and that pod needs no action except perhaps its
replacement in a rollout. Settled nodes are only counted. The other nodes that have or should have a pod are "open", and
each reconcile examines them.
"""

import heapq
import itertools
from collections import Counter
from collections.abc import Mapping
from datetime import datetime
from functools import lru_cache
from typing import Final, NamedTuple

from knarr.controllers.runtime.cached import Tracker, core_lens
from knarr.controllers.runtime.declare import Views
from knarr.controllers.workloads._daemonset.nodes import GENERATION, REVISION, DaemonSet, Node, NodeFilter, Pod
from knarr.controllers.workloads._daemonset.rollout import SettledCounts, has_current_template

_CENSUSES_MAX: Final = 64
"""Tenants can create any number of DaemonSets. Beyond this number, the least recently used census is dropped."""


class _SettledPod(NamedTuple):
    hash: str | None
    is_current: bool
    is_available: bool


_shared_settled_pod: Final = lru_cache(maxsize=_CENSUSES_MAX)(_SettledPod)


class Census:
    """The nodes and pods of one version of a DaemonSet."""

    def __init__(self, version: object) -> None:
        self.version = version
        self.nodes: dict[str, int] = {}  # Maps each node to its position in the order of discovery.
        self.wanted: set[str] = set()  # The nodes that should run a pod.
        self.staying: set[str] = set()  # The nodes whose pods may stay.
        self.open: set[str] = set()
        self._settled: dict[str, _SettledPod] = {}
        self._counts: Counter[_SettledPod] = Counter()
        self._outdated: set[str] = set()  # The settled nodes whose pod has an old template.
        self._node_of: dict[str, str] = {}  # By the uid of a Node or a pod.
        self._pods_on: dict[str, list[str]] = {}
        self._node_tracker, self._pod_tracker, self._positions = Tracker(), Tracker(), itertools.count()

    def settled_counts(self) -> SettledCounts:
        available = sum(count for pod, count in self._counts.items() if pod.is_available)
        return SettledCounts(len(self._settled), available, len(self._settled) - len(self._outdated))

    def settled_hashes(self) -> set[str | None]:
        return {pod.hash for pod in +self._counts}

    def open_pods(self, views: Views) -> list[Pod]:
        return [pod for node in sorted(self.open) for pod in self._pods(views, node)]

    def open_all(self) -> None:
        for node in list(self._settled):
            self._open(node)

    def open_outdated(self, count: int, rejections: Mapping[str, int]) -> None:
        """Mark the nodes that are next in a rollout as open, so that the reconcile examines them."""
        order = (lambda node: (rejections.get(node, 0), node)) if rejections else None
        for node in heapq.nsmallest(count, self._outdated, key=order):
            self._open(node)

    def update(self, views: Views, found: DaemonSet, digest: str, now: datetime) -> None:
        self._read_nodes(views, found)
        self._read_pods(views, found)
        self.open = {node for node in self.open if not self._try_settle(views, node, found, digest, now)}

    def _read_nodes(self, views: Views, found: DaemonSet) -> None:
        changed, gone = self._node_tracker.changes(core_lens(views, Node))
        for name in map(self._node_of.pop, gone):
            del self.nodes[name]
            self._set_node(name, False, False)
        node_filter = NodeFilter(found)
        for node in changed:
            self._node_of[node.uid] = node.name
            self.nodes.setdefault(node.name, next(self._positions))
            self._set_node(node.name, *node_filter.should_run(node))

    def _set_node(self, name: str, is_wanted: bool, may_stay: bool) -> None:
        for names, is_member in ((self.wanted, is_wanted), (self.staying, may_stay)):
            (names.add if is_member else names.discard)(name)
        self._open(name)

    def _read_pods(self, views: Views, found: DaemonSet) -> None:
        changed, gone = self._pod_tracker.changes(core_lens(views, Pod), found.uid)
        for uid in (*gone, *(pod.uid for pod in changed)):
            if (node := self._node_of.pop(uid, None)) is not None:
                self._pods_on[node].remove(uid)
                self._open(node)
        for pod in changed:
            if pod.namespace == found.namespace:
                node = self._node_of[pod.uid] = pod.target
                self._pods_on.setdefault(node, []).append(pod.uid)
                self._open(node)

    def _pods(self, views: Views, node: str) -> list[Pod]:
        return [pod for uid in self._pods_on.get(node, ()) if (pod := views[Pod].of_uid(uid))]

    def _open(self, node: str) -> None:
        self.open.add(node)
        if pod := self._settled.pop(node, None):
            self._counts[pod] -= 1
            self._outdated.discard(node)

    def _try_settle(self, views: Views, node: str, found: DaemonSet, digest: str, now: datetime) -> bool:
        """Return whether the node needs no examination."""
        if not self._pods_on.get(node):
            self._pods_on.pop(node, None)
            return node not in self.wanted
        if node not in self.wanted or len(self._pods_on[node]) > 1:
            return False
        (pod,) = self._pods(views, node)
        is_current = has_current_template(found, pod, digest)
        is_available = pod.seconds_until_available(found, now) == 0.0
        if pod.deleted is not None or pod.ended or not (is_available or (is_current and pod.ready != "True")):
            return False
        if pod.gate is not None and not is_available:  # The pod's gate may need a correction.
            return False
        settled = self._settled[node] = _shared_settled_pod((pod.labels or {}).get(REVISION), is_current, is_available)
        self._counts[settled] += 1
        if not is_current:
            self._outdated.add(node)
        return True


def take_census(views: Views, key: str, found: DaemonSet, digest: str, now: datetime) -> Census:
    """The up-to-date census of a DaemonSet. digest: the hash of its template."""
    censuses: dict[str, Census] = views.memory.setdefault("censuses", {})
    version = found.uid, found.generation, (found.annotations or {}).get(GENERATION), digest
    census = censuses.pop(key, None)  # If the update fails halfway, the census is not put back.
    if census is None or census.version != version:
        census = Census(version)
    census.update(views, found, digest, now)
    censuses[key] = census
    if len(censuses) > _CENSUSES_MAX:
        del censuses[next(iter(censuses))]
    return census


def drop_census(views: Views, key: str) -> None:
    views.memory.get("censuses", {}).pop(key, None)

"""Caches a DaemonSet's state on each node between reconciles, so that a reconcile reads only what has changed.

A node is "settled" if it needs no action until one of its pods changes, or becomes available. So a node that waits for
a pod to start or to stop is settled too. Settled nodes are only counted. Nodes that lack a pod, or whose pod a rollout
may replace, wait in a queue. The others are "open", and each reconcile examines them and the heads of the queues.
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
from knarr.controllers.workloads._daemonset.rollout import (
    SettledCounts,
    allows_surge,
    counted_pods,
    has_current_template,
    new_and_old_pod,
)
from knarr.controllers.workloads._key_queue import KeyQueue

_CENSUSES_MAX: Final = 64
"""Tenants can create any number of DaemonSets. Beyond this number, the least recently used census is dropped."""
_SHARED_SUMMARIES_MAX: Final = 1024


class _Summary(NamedTuple):
    """What a settled node adds to the counts, and the hashes of its pods' templates."""

    counts: SettledCounts
    hashes: frozenset[str | None]


_shared_summary: Final = lru_cache(maxsize=_SHARED_SUMMARIES_MAX)(_Summary)


class Census:
    """The nodes and pods of one version of a DaemonSet."""

    def __init__(self, version: object, now: datetime) -> None:
        self.version = version
        self.nodes: dict[str, int] = {}  # Maps each node to its position in the order of discovery.
        self.wanted: set[str] = set()  # The nodes that should run a pod.
        self.staying: set[str] = set()  # The nodes whose pods may stay.
        self.open: set[str] = set()
        self.empty = KeyQueue()  # The wanted nodes without a pod, by position.
        self._settled: dict[str, _Summary] = {}
        self._counts: Counter[_Summary] = Counter()
        self._outdated = KeyQueue()  # The settled nodes whose only pod has an old template, by name.
        self._timers = KeyQueue()  # The settled nodes with a pod that will become available, by seconds since `_start`.
        self._start = now
        self._node_of: dict[str, str] = {}  # By the uid of a Node or a pod.
        self._pods_on: dict[str, list[str]] = {}
        self._node_tracker, self._pod_tracker, self._positions = Tracker(), Tracker(), itertools.count()

    def settled_counts(self) -> SettledCounts:
        rows = ([each * number for each in summary.counts] for summary, number in self._counts.items())
        return SettledCounts(*map(sum, zip(*rows, strict=True)))

    def settled_hashes(self) -> set[str | None]:
        return {each for summary in self._counts for each in summary.hashes}

    def seconds_until_available(self, now: datetime) -> float | None:
        """The time until the next pod of a settled node becomes available; None if no pod waits for that."""
        due = (self._timers.priorities[node] for node in self._timers.first(1))
        return next((seconds - (now - self._start).total_seconds() for seconds in due), None)

    def open_pods(self, views: Views) -> list[Pod]:
        return [pod for node in sorted(self.open) for pod in self._pods(views, node)]

    def open_all(self) -> None:
        for node in [*self._settled, *self.empty.priorities]:
            self._open(node)

    def open_empty(self, count: int, rejections: Mapping[str, int]) -> None:
        """Mark the nodes that get a pod next as open, so that the reconcile examines them."""
        self._open_first(self.empty, count, rejections)

    def open_outdated(self, count: int, rejections: Mapping[str, int]) -> None:
        """Mark the nodes that are next in a rollout as open."""
        self._open_first(self._outdated, count, rejections)

    def update(self, views: Views, found: DaemonSet, digest: str, now: datetime) -> None:
        self._read_nodes(views, found)
        self._read_pods(views, found)
        while (seconds := self.seconds_until_available(now)) is not None and seconds <= 0:
            self._open(self._timers.first(1)[0])
        self.open = {node for node in self.open if not self._try_settle(views, node, found, digest, now)}

    def _open_first(self, queue: KeyQueue, count: int, rejections: Mapping[str, int]) -> None:
        nodes = queue.first(count)
        if any(node in rejections for node in nodes):
            nodes = heapq.nsmallest(
                count, queue.priorities, key=lambda node: (rejections.get(node, 0), queue.priorities[node], node)
            )
        for node in nodes:
            self._open(node)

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
        for queue in (self.empty, self._outdated, self._timers):
            queue.discard(node)
        if summary := self._settled.pop(node, None):
            self._counts[summary] -= 1
            if not self._counts[summary]:
                del self._counts[summary]

    def _try_settle(self, views: Views, node: str, found: DaemonSet, digest: str, now: datetime) -> bool:
        """Return whether the node needs no examination."""
        is_wanted = node in self.wanted
        if not self._pods_on.get(node):
            self._pods_on.pop(node, None)
            if is_wanted:
                self.empty.put(node, self.nodes[node])
            return True
        every = self._pods(views, node)
        pods = counted_pods(every)
        waits = {pod.uid: pod.seconds_until_available(found, now) for pod in pods}
        if node not in self.nodes or not pods or (pair := new_and_old_pod(found, pods, digest)) is None:
            return False
        new, old = pair
        available = {uid for uid, wait in waits.items() if wait == 0.0}
        may_need_gate = any(pod.gate is not None and pod.ready != "True" for pod in every)
        if may_need_gate or not self._is_idle(node, found, new, old, available):
            return False
        first, serving = pods[0], old or new
        is_serving = serving is not None and serving.uid in available
        counts = SettledCounts(
            scheduled=is_wanted,
            misscheduled=not is_wanted,
            ready=is_wanted and first.ready == "True",
            available=is_wanted and first.uid in available,
            updated=is_wanted and has_current_template(found, first, digest),
            serving=is_serving,
            surging=new is not None and old is not None,
        )
        summary = _shared_summary(counts, frozenset((pod.labels or {}).get(REVISION) for pod in every))
        self._settled[node] = summary
        self._counts[summary] += 1
        if old is not None and new is None:
            self._outdated.put(node, 0)
        if later := [wait for wait in waits.values() if wait]:
            self._timers.put(node, (now - self._start).total_seconds() + min(later))
        return True

    def _is_idle(self, node: str, found: DaemonSet, new: Pod | None, old: Pod | None, available: set[str]) -> bool:
        """Whether a node with these pods, apart from terminating ones, gets no pod and loses none."""
        if new is None and old is None:
            return not (node in self.wanted and allows_surge(found))
        if node not in self.staying or any(pod.ended for pod in (new, old) if pod):
            return False
        if old is None:
            return True
        if new is None:
            return node in self.wanted and old.uid in available
        return allows_surge(found) and old.ready == "True" and new.uid not in available


def take_census(views: Views, key: str, found: DaemonSet, digest: str, now: datetime) -> Census:
    """The up-to-date census of a DaemonSet. digest: the hash of its template."""
    censuses: dict[str, Census] = views.memory.setdefault("censuses", {})
    version = found.uid, found.generation, (found.annotations or {}).get(GENERATION), digest
    census = censuses.pop(key, None)  # If the update fails halfway, the census is not put back.
    if census is None or census.version != version:
        census = Census(version, now)
    census.update(views, found, digest, now)
    censuses[key] = census
    if len(censuses) > _CENSUSES_MAX:
        del censuses[next(iter(censuses))]
    return census


def drop_census(views: Views, key: str) -> None:
    views.memory.get("censuses", {}).pop(key, None)

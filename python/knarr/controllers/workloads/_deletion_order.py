"""The order in which a ReplicaSet or a ReplicationController deletes its pods: the least valuable first.

A rollout shrinks a set one pod at a time. So a large set keeps the order between reconciles (`runtime/kept.py`), and
ranks again only the pods on the nodes where a pod has changed.

Source: kubernetes `pkg/controller/controller_utils.go`, ActivePodsWithRanks.Less. The order here differs: the restarts
of all init containers count, not only those of sidecars. Pods that share a node go first even without a Deployment.
"""

import math
from datetime import datetime
from typing import Annotated, Any, Final

from knarr.controllers._pods import seconds_until_available
from knarr.controllers.runtime.cached import Tracker, core_lens
from knarr.controllers.runtime.declare import ObjectRow, Views
from knarr.controllers.workloads._key_queue import KeyQueue
from knarr.controllers.workloads._release_gate import GATE_FIELD
from knarr.kits.text.timestamps import time_or_none

ENDED: Final = ("Succeeded", "Failed")
_PHASES: Final = {"Pending": 0, "Unknown": 1, "Running": 2}
_AGES_SECONDS_MAX: Final = 60.0
"""An order compares the ages that the pods had when it was made. After this time, it is made again."""


class Pod(ObjectRow):
    labels: Annotated[dict[str, str] | None, "metadata.labels"]
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    created: Annotated[str | None, "metadata.creationTimestamp"]
    cost: Annotated[str | None, "metadata.annotations['controller.kubernetes.io/pod-deletion-cost']"]
    node: Annotated[str | None, "spec.nodeName"]
    phase: Annotated[str | None, "status.phase"]
    ready: Annotated[str | None, "status.conditions[type=Ready].status"]
    ready_since: Annotated[str | None, "status.conditions[type=Ready].lastTransitionTime"]
    restarts: Annotated[int | None, "status.containerStatuses[max].restartCount"]
    init_restarts: Annotated[int | None, "status.initContainerStatuses[max].restartCount"]
    gate: Annotated[str | None, GATE_FIELD]


class DeletionOrder:
    """The active pods of one set, in order.

    related: the uids of the sets whose pods count as sharing a node, including this set.
    """

    def __init__(self, owner: ObjectRow, related: set[str], min_ready: int, now: datetime) -> None:
        self._namespace, self._uid = owner.namespace, owner.uid
        self._min_ready = min_ready
        self._made = now
        self._trackers = {uid: Tracker() for uid in related}
        self._node_of: dict[str, str] = {}  # The active pods of all related sets; "" if a pod has no node.
        self._pods_on: dict[str, set[str]] = {}
        self._queue = KeyQueue()
        self._warming_up: set[str] = set()  # The set's pods that are ready, but not yet available.

    def __len__(self) -> int:
        return len(self._node_of)

    def is_valid(self, owner: ObjectRow, related: set[str], min_ready: int, now: datetime) -> bool:
        is_same = (owner.uid, related, min_ready) == (self._uid, set(self._trackers), self._min_ready)
        return is_same and 0 <= (now - self._made).total_seconds() < _AGES_SECONDS_MAX

    def first(self, views: Views, count: int, now: datetime) -> list[Pod]:
        """The `count` pods that are deleted next."""
        lens = core_lens(views, Pod)
        changes = {uid: tracker.changes(lens, uid) for uid, tracker in self._trackers.items()}
        nodes: set[str] = set()
        for changed, gone in changes.values():
            nodes.update(map(self._remove, (*gone, *(pod.uid for pod in changed))))
        stale: dict[str, Pod] = {}
        for owner, (changed, _) in changes.items():
            for pod in changed:
                if pod.namespace == self._namespace and pod.deleted is None and pod.phase not in ENDED:
                    nodes.add(self._add(pod))
                    if owner == self._uid:
                        stale[pod.uid] = pod
        neighbours = {uid for node in nodes for uid in self._pods_on.get(node, ()) if uid in self._queue.priorities}
        stale |= {pod.uid: pod for pod in filter(None, map(views[Pod].of_uid, neighbours | self._warming_up))}
        for pod in stale.values():
            self._rank(pod, now)
        return list(filter(None, map(views[Pod].of_uid, self._queue.first(count))))

    def _add(self, pod: Pod) -> str:
        node = self._node_of[pod.uid] = pod.node or ""
        if node:
            self._pods_on.setdefault(node, set()).add(pod.uid)
        return node

    def _remove(self, uid: str) -> str:
        self._queue.discard(uid)
        self._warming_up.discard(uid)
        if node := self._node_of.pop(uid, ""):
            self._pods_on[node].remove(uid)
            if not self._pods_on[node]:
                del self._pods_on[node]
        return node

    def _rank(self, pod: Pod, now: datetime) -> None:
        wait = seconds_until_available(pod.ready, pod.ready_since, self._min_ready, now)
        (self._warming_up.add if wait else self._warming_up.discard)(pod.uid)
        crowd = len(self._pods_on.get(pod.node or "", ()))
        self._queue.put(pod.uid, deletion_rank(pod, crowd, self._made, is_available=wait == 0))


def deletion_rank(pod: Pod, crowd: int, now: datetime, *, is_available: bool) -> tuple[Any, ...]:
    """A sort key, lowest for the least valuable pod. crowd: the number of related pods on its node."""
    is_ready = pod.ready == "True"
    return (
        bool(pod.node),
        _PHASES.get(pod.phase or "Pending", 0),
        is_ready,
        _parse_deletion_cost(pod.cost),
        is_available,
        -crowd,
        _age_sort_key(pod.ready_since, now) if is_ready else 0,
        -(pod.restarts or 0),
        -(pod.init_restarts or 0),
        _age_sort_key(pod.created, now),
    )


def _age_sort_key(time: str | None, now: datetime) -> float:
    """A sort key for age, lowest if unknown. Ages are rounded down to a power of two of nanoseconds, so that
    scaling down does not always take the pods that were replaced last, which often share a zone."""
    parsed = time_or_none(time)
    if parsed is None:
        return -math.inf
    return max(0, int((now - parsed).total_seconds() * 1e9)).bit_length()


def _parse_deletion_cost(text: str | None) -> int:
    try:
        return int(text) if text else 0
    except ValueError:
        return 0

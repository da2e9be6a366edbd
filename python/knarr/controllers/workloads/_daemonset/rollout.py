"""Decides how pods with an old template are replaced. With `maxUnavailable` the old pod is deleted first, with
`maxSurge` the new one is created first. Pure arithmetic on the pods of each node.

Source: kubernetes `pkg/controller/daemon/update.go`.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import NamedTuple

from knarr.controllers._pods import resolve_percentage
from knarr.controllers.workloads._daemonset.nodes import GENERATION, POD_GENERATION, REVISION, DaemonSet, Pod

#: A node's new pod and its old pod. The pair is None if the node has several new pods or several old pods, because the
#: extra pods must be deleted first.
type PodPair = tuple[Pod | None, Pod | None] | None


@dataclass(slots=True)
class RolloutStep:
    """Pods to delete, and nodes that get a new pod."""

    delete: list[Pod] = field(default_factory=list)
    create: list[str] = field(default_factory=list)


class SettledCounts(NamedTuple):
    """Totals for the settled nodes. A reconcile counts these nodes, but does not examine them (`census.py`).

    Each of these nodes has one pod, which is either available or not ready.
    """

    nodes: int
    available: int
    updated: int


def allows_surge(found: DaemonSet) -> bool:
    """Whether a node may temporarily have two pods."""
    return resolve_percentage((found.rolling or {}).get("maxSurge"), 1) > 0


def has_current_template(found: DaemonSet, pod: Pod, digest: str) -> bool:
    """Whether a pod has the current template.

    A new API default can change the hash of an unchanged template. So a pod with a matching generation is also current,
    unless it comes from an earlier DaemonSet.
    """
    labels = pod.labels or {}
    if labels.get(REVISION) == digest:
        return True
    generation = (found.annotations or {}).get(GENERATION)
    return (
        bool(generation) and labels.get(POD_GENERATION) == generation and (pod.created or "") >= (found.created or "")
    )


def _new_and_old_pod(found: DaemonSet, pods: list[Pod], digest: str) -> PodPair:
    alive = [pod for pod in pods if pod.deleted is None]
    new = [pod for pod in alive if has_current_template(found, pod, digest)]
    old = [pod for pod in alive if not has_current_template(found, pod, digest)]
    if len(new) > 1 or len(old) > 1:
        return None
    return (new[0] if new else None), (old[0] if old else None)


def plan_rolling_update(
    found: DaemonSet,
    on_nodes: Mapping[str, list[Pod]],
    wanted: set[str],
    digest: str,
    now: datetime,
    refusals: Mapping[str, int],
    settled: SettledCounts,
) -> RolloutStep:
    """Plan the next step of the rollout. Nodes with fewer rejected writes go first.

    on_nodes: the pods of each node. wanted: the nodes that should run a pod. Neither includes the settled nodes.
    """
    bounds, wanted_count = found.rolling or {}, len(wanted) + settled.nodes
    unavailable, surge = (
        resolve_percentage(bounds.get(bound), wanted_count) for bound in ("maxUnavailable", "maxSurge")
    )
    nodes = sorted(wanted | on_nodes.keys(), key=lambda node: (refusals.get(node, 0), node))
    pairs = {node: _new_and_old_pod(found, on_nodes.get(node, []), digest) for node in nodes}

    def is_available(pod: Pod | None) -> bool:
        return pod is not None and pod.seconds_until_available(found, now) == 0.0

    not_ready = settled.nodes - settled.available
    if surge:
        return _plan_with_surge(pairs, wanted, surge, is_available, not_ready)
    return _plan_without_surge(pairs, (unavailable or min(1, wanted_count)) - not_ready, is_available)


def _plan_without_surge(
    pairs: Mapping[str, PodPair], limit: int, is_available: Callable[[Pod | None], bool]
) -> RolloutStep:
    """Delete all broken old pods. Then delete more old pods, leaving at most `limit` nodes without an available pod."""
    missing = 0
    unavailable_old: list[Pod] = []
    candidates: list[Pod] = []
    for pair in pairs.values():
        new, old = pair or (None, None)
        if new is None and old is not None and is_available(old):
            candidates.append(old)
            continue
        if new is None and old is not None:
            unavailable_old.append(old)
        if old is not None or not is_available(new):
            missing += 1
    return RolloutStep(delete=unavailable_old + candidates[: max(0, limit - missing)])


def _plan_with_surge(
    pairs: Mapping[str, PodPair],
    wanted: set[str],
    limit: int,
    is_available: Callable[[Pod | None], bool],
    settled_not_ready: int,
) -> RolloutStep:
    """Create new pods next to old pods, on at most `limit` nodes at once. Delete an old pod when its replacement is
    available. If a node should no longer run a pod, delete its pod when enough other pods are available."""
    step = RolloutStep()
    candidates: list[str] = []
    leaving: list[Pod] = []
    surging = serving = 0
    for node, pair in pairs.items():
        if pair is None:
            surging += 1
            continue
        new, old = pair
        serving += is_available(old if old is not None else new)
        if old is None:
            continue
        if new is not None:
            if is_available(new):
                step.delete.append(old)
            else:
                surging += 1
        elif node not in wanted:
            (leaving if is_available(old) else step.delete).append(old)
        elif is_available(old):
            candidates.append(node)
        else:
            step.create.append(node)
    step.create += candidates[: max(0, limit - surging)]
    step.delete += leaving[: max(0, serving - len(wanted) - settled_not_ready)]
    return step

"""Decides how pods with an old template are replaced. With `maxUnavailable` the old pod is deleted first, with
`maxSurge` the new one is created first. Pure arithmetic on the pods of each node.

Source: kubernetes `pkg/controller/daemon/update.go`.
"""

from collections.abc import Callable, Iterable, Mapping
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

    `ready`, `available` and `updated` describe the first pod of a scheduled node, as in the status.
    """

    scheduled: int = 0  # The nodes that should run a pod.
    misscheduled: int = 0  # The other nodes.
    ready: int = 0
    available: int = 0
    updated: int = 0
    serving: int = 0  # The nodes whose old pod is available, or else their new pod.
    surging: int = 0  # The nodes with an old and a new pod.


def counted_pods(pods: Iterable[Pod]) -> list[Pod]:
    """The pods with bound ones first and then by age, oldest first. Skips those that have ended and are deleted."""
    counted = (pod for pod in pods if not (pod.ended and pod.deleted))
    return sorted(counted, key=lambda pod: (not pod.node, pod.created or "", pod.name))


def replacements_max(found: DaemonSet, wanted_count: int) -> int:
    """On how many nodes a rollout may replace pods at once: `maxSurge`, or else `maxUnavailable`."""
    bounds = found.rolling or {}
    surge = resolve_percentage(bounds.get("maxSurge"), wanted_count)
    return surge or resolve_percentage(bounds.get("maxUnavailable"), wanted_count) or min(1, wanted_count)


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


def new_and_old_pod(found: DaemonSet, pods: list[Pod], digest: str) -> PodPair:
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
    wanted_count = len(wanted) + settled.scheduled
    limit = replacements_max(found, wanted_count)
    nodes = sorted(wanted | on_nodes.keys(), key=lambda node: (refusals.get(node, 0), node))
    pairs = {node: new_and_old_pod(found, on_nodes.get(node, []), digest) for node in nodes}

    def is_available(pod: Pod | None) -> bool:
        return pod is not None and pod.seconds_until_available(found, now) == 0.0

    if resolve_percentage((found.rolling or {}).get("maxSurge"), wanted_count):
        return _plan_with_surge(pairs, wanted, limit - settled.surging, is_available, wanted_count - settled.serving)
    not_serving = settled.scheduled + settled.misscheduled - settled.serving
    return _plan_without_surge(pairs, limit - not_serving, is_available)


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
    serving_min: int,
) -> RolloutStep:
    """Create new pods next to old pods, on at most `limit` nodes at once. Delete an old pod when its replacement is
    available. If a node should no longer run a pod, delete its pod when `serving_min` other nodes serve."""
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
    step.delete += leaving[: max(0, serving - serving_min)]
    return step

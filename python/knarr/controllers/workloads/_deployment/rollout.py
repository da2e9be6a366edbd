"""The rows of the Deployment controller, and the arithmetic of a rollout. Pure; all numbers are pod counts.

Source: kubernetes `pkg/controller/deployment/util/deployment_util.go`, `rolling.go`.

Unlike in Kubernetes, a rollout continues after a Deployment is scaled to the size of its only active ReplicaSet. Also,
the Recreate strategy waits until each old set's status reflects the scale-down to 0.
"""

import math
from datetime import datetime
from functools import lru_cache
from typing import Annotated, Any, Final

from knarr.controllers.runtime.declare import ObjectRow
from knarr.controllers.workloads._annotations import parse_number
from knarr.controllers.workloads._deployment.template import are_templates_equivalent, template_key
from knarr.conventions.release_gate import DRAIN, GATE, current_gate
from knarr.conventions.rollouts import ROLLED_BACK
from knarr.kits.text.timestamps import time_or_none

REVISION: Final = "deployment.kubernetes.io/revision"
HISTORY: Final = "deployment.kubernetes.io/revision-history"
DESIRED: Final = "deployment.kubernetes.io/desired-replicas"
MAXIMUM: Final = "deployment.kubernetes.io/max-replicas"
_NOT_COPIED: Final = {
    "kubectl.kubernetes.io/last-applied-configuration",
    REVISION,
    HISTORY,
    DESIRED,
    MAXIMUM,
    ROLLED_BACK,
    GATE,
    DRAIN,
    "deprecated.deployment.rollback.to",
}
_INT32_MAX: Final = 2**31 - 1
_HISTORY_MAX: Final = 2000  # maximum length of the revision history annotation


class Deployment(ObjectRow):
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    generation: Annotated[int | None, "metadata.generation"]
    annotations: Annotated[dict[str, str] | None, "metadata.annotations"]
    spec: Annotated[dict[str, Any] | None, "spec"]
    selector: Annotated[dict[str, Any] | None, "spec.selector"]
    status: Annotated[dict[str, Any] | None, "status"]

    @property
    def replicas(self) -> int:
        value = (self.spec or {}).get("replicas")
        return 1 if value is None else int(value)

    @property
    def rolling(self) -> bool:
        return bool(((self.spec or {}).get("strategy") or {}).get("type", "RollingUpdate") == "RollingUpdate")

    @property
    def gate(self) -> str | None:
        return current_gate(self.annotations, (self.spec or {}).get("template"))

    @property
    def deadline(self) -> int | None:
        """progressDeadlineSeconds; None for no deadline (also if it is the largest integer)."""
        value = (self.spec or {}).get("progressDeadlineSeconds")
        return None if value is None or value >= _INT32_MAX else int(value)


class ReplicaSet(ObjectRow):
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    created: Annotated[str | None, "metadata.creationTimestamp"]
    generation: Annotated[int | None, "metadata.generation"]
    annotations: Annotated[dict[str, str] | None, "metadata.annotations"]
    completed_label: Annotated[str | None, "metadata.labels['knarr.dev/completed-revision']"]
    owners: Annotated[list[dict[str, Any]] | None, "metadata.ownerReferences"]
    replicas_given: Annotated[int | None, "spec.replicas"]
    min_ready: Annotated[int | None, "spec.minReadySeconds"]
    template: Annotated[dict[str, Any] | None, "spec.template"]
    status: Annotated[dict[str, Any] | None, "status"]

    @property
    def replicas(self) -> int:
        return 1 if self.replicas_given is None else self.replicas_given

    def status_count(self, field: str) -> int:
        return int((self.status or {}).get(field) or 0)

    def annotation(self, name: str) -> str:
        return (self.annotations or {}).get(name, "")

    def annotated_size(self, name: str) -> int | None:
        """The size in the annotation DESIRED or MAXIMUM; None if the annotation is missing or invalid."""
        size = parse_number(self.annotation(name), -1)
        return size if 0 <= size <= _INT32_MAX else None

    @property
    def observed(self) -> bool:
        """Whether the status was written for the current spec."""
        return self.status_count("observedGeneration") >= (self.generation or 0)

    @property
    def empty(self) -> bool:
        """Whether this ReplicaSet has no active pods and will create none."""
        return self.replicas == 0 and self.status_count("replicas") == 0 and self.observed

    @property
    def available(self) -> int:
        """The available pods that a rollout can rely on. This may be fewer than the status says, because the status
        counts pods that the set is about to delete, and a status for an earlier spec may count pods that are gone."""
        return min(self.status_count("availableReplicas"), self.replicas) if self.observed else 0

    @property
    def completed_revision(self) -> int:
        """The revision at which the set was last complete, or 0 if that is unknown.

        A set is complete when it has all of the Deployment's replicas available. A Deployment with 0 replicas does not
        count, because that proves nothing about the template.
        """
        is_complete = 0 < (self.annotated_size(DESIRED) or 0) <= self.available
        return parse_number(self.annotation(REVISION) if is_complete else self.completed_label)

    @property
    def has_stale_status(self) -> bool:
        """Whether the status is for an earlier spec, and lists available pods.

        `available` then returns 0, but these pods must not be removed as unhealthy.
        """
        return not self.observed and min(self.status_count("availableReplicas"), self.replicas) > 0


class Pod(ObjectRow):
    """A pod's phase, from which the Recreate strategy learns whether old pods are still running."""

    phase: Annotated[str | None, "status.phase"]


def rolling_update_limits(deployment: Deployment) -> tuple[int, int]:
    """(maxSurge, maxUnavailable) as numbers. surge is rounded up, unavailable down; if both are 0, 1 may be
    unavailable."""
    if not deployment.rolling:
        return 0, 0
    given = ((deployment.spec or {}).get("strategy") or {}).get("rollingUpdate") or {}
    return _resolve_limits(given.get("maxSurge", "25%"), given.get("maxUnavailable", "25%"), deployment.replicas)


@lru_cache(maxsize=256)  # cached, because each reconcile calls this function several times
def _resolve_limits(surge: int | str | None, unavailable: int | str | None, replicas: int) -> tuple[int, int]:
    max_surge = _resolve_percentage(surge, replicas, math.ceil)
    return max_surge, _resolve_percentage(unavailable, replicas, math.floor) or (0 if max_surge else 1)


def max_unavailable(deployment: Deployment) -> int:
    """maxUnavailable as a number of pods, capped at the number of replicas."""
    if not deployment.rolling or deployment.replicas == 0:
        return 0
    return min(rolling_update_limits(deployment)[1], deployment.replicas)


def _resolve_percentage(value: Any, total: int, rounded: Any) -> int:
    """Convert a count or a percentage of `total` to a count. Other text counts as 0."""
    if isinstance(value, str):
        return int(rounded(parse_number(value[:-1]) * total / 100)) if value.endswith("%") else 0
    return int(value or 0)


def sorted_by_age(sets: list[ReplicaSet]) -> list[ReplicaSet]:
    return sorted(sets, key=lambda row: (row.created or "", row.name))


def find_new_replica_set(deployment: Deployment, sets: list[ReplicaSet]) -> ReplicaSet | None:
    """The oldest ReplicaSet with the deployment's template.

    An exact match wins over a template that spells a quantity differently. Earlier releases created a set for each
    spelling, and switching to another of these sets would replace the pods.
    """
    wanted = template_key((deployment.spec or {}).get("template"))
    ordered = sorted_by_age(sets)
    same = next((row for row in ordered if template_key(row.template) == wanted), None)
    return same or next((row for row in ordered if are_templates_equivalent(template_key(row.template), wanted)), None)


def annotation_changes(
    deployment: Deployment, current: dict[str, str], revision: int, *, exists: bool
) -> dict[str, str | None]:
    """The changes to the new set's annotations (None: remove).

    An existing set keeps its own annotations, such as kubectl's change-cause. The set's revision can only increase,
    and the previous revision is added to the set's history.
    """
    change: dict[str, str | None] = {}
    for key, value in (deployment.annotations or {}).items():
        if key not in _NOT_COPIED and current.get(key) != value:
            change[key] = value
    # The new set drains its pods too, because a release may lower the number of replicas.
    drains = "true" if deployment.gate and deployment.replicas else None
    for key, wanted in ((GATE, deployment.gate), (DRAIN, drains)):
        if current.get(key) != wanted:
            change[key] = wanted
    old = current.get(REVISION, "")
    if parse_number(old) < revision:
        change[REVISION] = str(revision)
        if exists and old:
            history = [entry for entry in current.get(HISTORY, "").split(",") if entry]
            recent = ",".join(["", *history, old])[-_HISTORY_MAX - 1 :]
            change[HISTORY] = recent.partition(",")[2]  # only whole entries
    return change


def size_annotations(deployment: Deployment) -> dict[str, str]:
    """Annotations with the size at the time of the rollout, to detect a later resize."""
    surge, _ = rolling_update_limits(deployment)
    return {DESIRED: str(deployment.replicas), MAXIMUM: str(deployment.replicas + surge)}


def new_set_size(deployment: Deployment, current: int, total: int) -> int:
    """The maximum size of the new set. current: its size; total: the size of all sets."""
    if not deployment.rolling:
        return deployment.replicas
    room = deployment.replicas + rolling_update_limits(deployment)[0] - total
    if room <= 0:
        return current
    return current + min(room, deployment.replicas - current)


def min_available(deployment: Deployment) -> int:
    return deployment.replicas - max_unavailable(deployment)


def scale_down_old_sets(deployment: Deployment, new: ReplicaSet, old: list[ReplicaSet]) -> dict[str, int]:
    """The new sizes of old sets, by uid. First broken pods are removed, then as many as availability allows."""
    if any(row.has_stale_status for row in old):
        return {}
    after = {row.uid: row.replicas for row in old}
    spare = sum(after.values()) + new.available - min_available(deployment)
    for broken_only in (True, False):
        for row in sorted_by_age(old):
            taken = max(0, min(spare, after[row.uid] - (row.available if broken_only else 0)))
            after[row.uid] -= taken
            spare -= taken
    return {row.uid: after[row.uid] for row in old if after[row.uid] != row.replicas}


def sizes_after_scaling(deployment: Deployment, new: ReplicaSet | None, old: list[ReplicaSet]) -> dict[str, int] | None:
    """The new sizes, by uid, for a resized or paused deployment. Returns None while a set's status is outdated.

    With proportional scaling, the result has all active sets. Otherwise it has only the sets that change."""
    active = [row for row in [*old, *([new] if new else [])] if row.replicas > 0]
    if len(active) <= 1:
        only = active[0] if active else new or (sorted_by_age(old)[-1] if old else None)
        return {} if only is None or only.replicas == deployment.replicas else {only.uid: deployment.replicas}
    if any(row.has_stale_status for row in active):
        return None
    if new is not None and _is_saturated(deployment, new):
        return {row.uid: 0 for row in old if row.replicas > 0}
    if not deployment.rolling:
        return {}
    return _rebalance_for_availability(
        deployment, sorted_by_age(active), _proportional_sizes(deployment, sorted_by_age(active))
    )


def _is_saturated(deployment: Deployment, new: ReplicaSet) -> bool:
    return new.replicas == new.annotated_size(DESIRED) == new.available == deployment.replicas


def _proportional_sizes(deployment: Deployment, active: list[ReplicaSet]) -> dict[str, int]:
    """Sizes that keep the proportions of the sets. active: oldest first."""
    allowed = deployment.replicas + rolling_update_limits(deployment)[0] if deployment.replicas > 0 else 0
    left = allowed - sum(row.replicas for row in active)
    growing = left > 0
    # The largest set changes first; among equals the newer one grows first and the older one shrinks first.
    ordered = sorted(reversed(active) if growing else active, key=lambda row: -row.replicas)
    after: dict[str, int] = {}
    for row in ordered:
        wanted = _scaled_size(deployment, row, allowed) - row.replicas if left else 0
        part = min(wanted, left) if growing else max(wanted, left)
        after[row.uid] = row.replicas + part
        left -= part
    after[ordered[0].uid] = max(0, after[ordered[0].uid] + left)
    return after


def _scaled_size(deployment: Deployment, row: ReplicaSet, allowed: int) -> int:
    """The set's new size: the same fraction of `allowed` as it had of the previous total."""
    if not allowed:
        return 0
    before = row.annotated_size(MAXIMUM) or int((deployment.status or {}).get("replicas") or 0)
    # Go's math.Round, which rounds halves away from zero.
    return math.floor(row.replicas * allowed / before + 0.5) if before else row.replicas


def _rebalance_for_availability(
    deployment: Deployment, active: list[ReplicaSet], shares: dict[str, int]
) -> dict[str, int]:
    """Shift replicas from sets with unavailable pods to sets with available pods, until minimum availability is met.

    For example, proportional scaling alone would turn 6 available and 4 broken pods into 2 and 2, even though 3 pods
    must stay available. `active` is sorted oldest first.
    """
    after = dict(shares)
    shortfall = min_available(deployment) - sum(min(after[row.uid], row.available) for row in active)
    donors = active[::-1]
    for recipient in reversed(active):
        while donors and (wanted := min(shortfall, recipient.available - after[recipient.uid])) > 0:
            donor = donors[-1]
            moved = max(0, min(wanted, after[donor.uid] - donor.available))
            if not moved:
                donors.pop()
            after[recipient.uid] += moved
            after[donor.uid] -= moved
            shortfall -= moved
    return after


def sets_to_prune(deployment: Deployment, old: list[ReplicaSet]) -> list[ReplicaSet]:
    """Old, empty sets beyond the history limit, lowest revisions first."""
    limit = (deployment.spec or {}).get("revisionHistoryLimit")
    if limit is None or limit >= _INT32_MAX:
        return []
    kept = [row for row in old if row.deleted is None]
    surplus = sorted(sorted_by_age(kept), key=lambda row: parse_number(row.annotation(REVISION)))
    return [row for row in surplus[: max(0, len(kept) - int(limit))] if row.empty]


def seconds_left(time: str | None, deadline: int, now: datetime) -> float:
    """Seconds until a deadline that started at `time`; 0 if it is over or the time is unknown."""
    since = time_or_none(time)
    return max(0.0, deadline - (now - since).total_seconds()) if since else 0.0

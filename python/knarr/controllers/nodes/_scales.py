"""Finds the expected number of pods of a disruption budget, from the scales of their controllers.

The four built-in kinds are read from views. Other controllers, and those missing from a view, are read through the
scale subresource.
"""

from collections.abc import Iterable
from typing import Annotated, Any, Final, NamedTuple

from knarr.client.errors import ApiError, NotFound
from knarr.client.protocol import Object, Resource
from knarr.client.resources import DEPLOYMENTS, REPLICA_SETS, REPLICATION_CONTROLLERS, STATEFUL_SETS
from knarr.controllers._discovery import find_resource, has_scale_subresource
from knarr.controllers.runtime.declare import ObjectRow, Question, Views, Watch
from knarr.kits.objects import find_controller


class Workload(ObjectRow):
    """An object that creates a requested number of pods."""

    owners: Annotated[list[dict[str, Any]] | None, "metadata.ownerReferences"]
    replicas: Annotated[int | None, "spec.replicas"]


# One class for each kind, because views are found by class.
class Deployment(Workload): ...


class ReplicaSet(Workload): ...


class ReplicationController(Workload): ...


class StatefulSet(Workload): ...


WATCHES: Final = (
    Watch(DEPLOYMENTS, Deployment),
    Watch(REPLICA_SETS, ReplicaSet),
    Watch(REPLICATION_CONTROLLERS, ReplicationController),
    Watch(STATEFUL_SETS, StatefulSet),
)
_WATCHED: Final = {(watch.resource.group, watch.resource.kind): watch for watch in WATCHES}
# Old owner references name the group that these kinds had before `apps`.
_WATCHED.update({("extensions", kind): _WATCHED["apps", kind] for kind in ("Deployment", "ReplicaSet")})


class UnknownScale(Exception):
    """The expected number of pods cannot be determined."""


class ExpectedPods(NamedTuple):
    replicas: int
    unmanaged: bool = False  # some pods have no controller
    asked: bool = False  # some scales were read from the server


class _ScaleLookup(NamedTuple):
    """A controller that is in no view, so its scale must be fetched."""

    owner: Object
    pod: str  # one of the controller's pods
    replica_set: Workload | None = None  # the ReplicaSet to count instead if the owner is gone


def count_expected_pods(views: Views, namespace: str, pods: Iterable[tuple[str, list[Object] | None]]) -> ExpectedPods:
    """Sum the scales of the pods' controllers. Each pod is a name with its owner references. Raises UnknownScale."""
    owners: dict[str, tuple[Object, str]] = {}
    unmanaged = False
    for pod, references in pods:
        if (owner := find_controller(references)) is None:
            unmanaged = True
        else:
            owners.setdefault(owner["uid"], (owner, pod))
    scales: dict[str, int] = {}
    lookups: list[_ScaleLookup] = []
    for owner, pod in owners.values():
        row, replica_set = _find_workload(views, namespace, owner), None
        if row is not None and (deployment := _deployment_of(row, owner)) is not None:
            owner, row, replica_set = deployment, _find_workload(views, namespace, deployment), row
        if row is None:
            lookups.append(_ScaleLookup(owner, pod, replica_set))
        else:
            scales[row.uid] = _replicas(row)
    scales |= _fetch_scales(views, namespace, lookups)
    return ExpectedPods(sum(scales.values()), unmanaged, bool(lookups))


def _fetch_scales(views: Views, namespace: str, lookups: list[_ScaleLookup]) -> dict[str, int]:
    """Replicas by uid. All scales are requested at once, because each round of requests repeats the reconcile."""
    paths = (_scalable_resource(views, one.owner).path(namespace, one.owner["name"], "scale") for one in lookups)
    scales: dict[str, int] = {}
    for (owner, pod, replica_set), scale in zip(lookups, views.ask(*map(Question, paths)), strict=True):
        if isinstance(scale, ApiError) and not isinstance(scale, NotFound):
            raise UnknownScale(scale.message)
        if not isinstance(scale, ApiError) and scale.get("metadata", {}).get("uid") == owner["uid"]:
            scales[owner["uid"]] = scale.get("spec", {}).get("replicas", 0)
        elif replica_set is not None:
            scales[replica_set.uid] = _replicas(replica_set)
        else:
            raise UnknownScale(f'found no controllers for pod "{pod}"')
    return scales


def _scalable_resource(views: Views, owner: Object) -> Resource:
    if (watch := _watch_for_owner(owner)) is not None:
        return watch.resource
    resource = find_resource(views, owner)
    if resource is None:
        raise UnknownScale(f'no matches for kind "{owner["kind"]}" in version "{owner["apiVersion"]}"')
    if not has_scale_subresource(views, resource):
        raise UnknownScale(f"{resource.group_resource} does not implement the scale subresource")
    return resource


def _watch_for_owner(owner: Object) -> Watch | None:
    return _WATCHED.get((owner["apiVersion"].rpartition("/")[0], owner["kind"]))


def _find_workload(views: Views, namespace: str, owner: Object) -> Workload | None:
    watch = _watch_for_owner(owner)
    row: Workload | None = views[watch.row].get(namespace, owner["name"]) if watch else None
    return row if row is not None and row.uid == owner["uid"] else None


def _deployment_of(row: Workload, reference: Object) -> Object | None:
    """The reference to a ReplicaSet's Deployment, whose scale covers all of its ReplicaSets."""
    parent = find_controller(row.owners) if reference["kind"] == "ReplicaSet" else None
    return parent if parent is not None and parent["kind"] == "Deployment" and _watch_for_owner(parent) else None


def _replicas(row: Workload) -> int:
    return 1 if row.replicas is None else row.replicas

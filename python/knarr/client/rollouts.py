"""How far a rollout is, and how to undo one. Source: kubectl `pkg/polymorphichelpers/{rollout_status,rollback}.go`."""

from collections.abc import Iterator, Mapping
from typing import Final

from knarr.client.errors import InputError
from knarr.client.protocol import Object
from knarr.conventions.rollouts import ROLLBACK_MANAGER, ROLLED_BACK, Rollback, noted_rollback

REVISION: Final = "deployment.kubernetes.io/revision"
#: Annotations of a Deployment that do not belong to a revision.
_KEPT_ANNOTATIONS: Final = (
    "kubectl.kubernetes.io/last-applied-configuration",
    REVISION,
    "deployment.kubernetes.io/revision-history",
    "deployment.kubernetes.io/desired-replicas",
    "deployment.kubernetes.io/max-replicas",
    "deprecated.deployment.rollback.to",
)


class RolloutFailed(Exception):
    """A Deployment made no progress for its `progressDeadlineSeconds`."""


def rollout_status(item: Object, revision: int = 0) -> tuple[str, bool]:
    """Returns a status message, and whether the rollout is complete. Raises RolloutFailed, or InputError if the
    rollout is not at `revision` (0: any)."""
    match item["kind"]:
        case "Deployment":
            return _deployment_status(item, revision)
        case "DaemonSet":
            return _daemon_set_status(item)
        case "StatefulSet":
            return _stateful_set_status(item)
    group = item["apiVersion"].rpartition("/")[0]
    kind = ".".join(filter(None, (item["kind"], group)))
    raise InputError(f"no status viewer has been implemented for {kind}")


def _deployment_status(item: Object, revision: int) -> tuple[str, bool]:
    meta, spec, found = item["metadata"], item["spec"], item.get("status") or {}
    name = f'deployment "{meta["name"]}"'
    running = int((meta.get("annotations") or {}).get(REVISION) or 0)
    if revision and revision != running:
        raise InputError(f"desired revision ({revision}) is different from the running revision ({running})")
    if meta.get("generation", 0) > found.get("observedGeneration", 0):
        return "Waiting for deployment spec update to be observed...", False
    if rollback := standing_rollback(item):
        hint = f"apply a corrected template, or accept this one by removing the annotation {ROLLED_BACK}"
        raise RolloutFailed(f"{name}: {rollback}; {hint}")
    conditions = {each["type"]: each.get("reason") for each in found.get("conditions") or ()}
    if conditions.get("Progressing") == "ProgressDeadlineExceeded":
        raise RolloutFailed(f"{name} exceeded its progress deadline")
    wanted = spec.get("replicas", 1)
    total, updated, available = (found.get(key, 0) for key in ("replicas", "updatedReplicas", "availableReplicas"))
    waiting = f"Waiting for {name} rollout to finish: "
    if updated < wanted:
        return f"{waiting}{updated} out of {wanted} new replicas have been updated...", False
    if total > updated:
        return f"{waiting}{total - updated} old replicas are pending termination...", False
    if available < updated:
        return f"{waiting}{available} of {updated} updated replicas are available...", False
    return f"{name} successfully rolled out", True


def standing_rollback(deployment: Object) -> Rollback | None:
    """The automatic rollback that ended the last rollout, unless a user has applied a template since.

    If a user reverts the bad commit and applies it, the template does not change, because the rollback has already
    restored it. So such an apply is detected from managedFields.
    """
    metadata = deployment["metadata"]
    rollback = noted_rollback(metadata.get("annotations"))
    if rollback is None or metadata["annotations"].get(REVISION) != str(rollback.revision):
        return None
    writers = metadata.get("managedFields") or ()
    own = next((each for each in writers if each.get("manager") == ROLLBACK_MANAGER), None)
    if own is None:
        return rollback
    restored = _template_fields(own)
    for other in (each for each in writers if each is not own):
        fields = _template_fields(other)
        # A server-side apply that changes no value leaves its manager's time unchanged, but makes that manager a
        # co-owner of the restored fields.
        if fields & restored or (fields and other.get("time", "") >= own.get("time", "")):
            return None
    return rollback


def _template_fields(writer: Object) -> set[tuple[str, ...]]:
    """The paths of the values in the pod template that an entry of managedFields owns."""

    def leaves(fields: Object, path: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
        for name, children in fields.items():
            if children:
                yield from leaves(children, (*path, name))
            elif name != ".":
                yield (*path, name)

    return set(leaves(((writer.get("fieldsV1") or {}).get("f:spec") or {}).get("f:template") or {}, ()))


def undo_patch(present: Mapping[str, str], template: Object, annotations: Mapping[str, str]) -> list[Object]:
    """A JSON patch that gives a Deployment the template and annotations of a ReplicaSet, such as the change cause.
    present: the Deployment's annotations."""
    kept = {key: value for key, value in present.items() if key in _KEPT_ANNOTATIONS}
    restored = {key: value for key, value in annotations.items() if key not in _KEPT_ANNOTATIONS}
    return [
        {"op": "replace", "path": "/spec/template", "value": without_template_hash(template)},
        {"op": "replace", "path": "/metadata/annotations", "value": kept | restored},
    ]


def without_template_hash(template: Object) -> Object:
    """A pod template without the hash label that a Deployment adds to its ReplicaSets."""
    meta = template.get("metadata") or {}
    labels = {key: value for key, value in (meta.get("labels") or {}).items() if key != "pod-template-hash"}
    return template | {"metadata": meta | {"labels": labels}}


def _daemon_set_status(item: Object) -> tuple[str, bool]:
    meta, found = item["metadata"], item.get("status") or {}
    _check_strategy(item)
    if meta.get("generation", 0) > found.get("observedGeneration", 0):
        return "Waiting for daemon set spec update to be observed...", False
    name = f'daemon set "{meta["name"]}"'
    fields = ("desiredNumberScheduled", "updatedNumberScheduled", "numberAvailable")
    wanted, updated, available = (found.get(key, 0) for key in fields)
    waiting = f"Waiting for {name} rollout to finish: "
    if updated < wanted:
        return f"{waiting}{updated} out of {wanted} new pods have been updated...", False
    if available < wanted:
        return f"{waiting}{available} of {wanted} updated pods are available...", False
    return f"{name} successfully rolled out", True


def _stateful_set_status(item: Object) -> tuple[str, bool]:
    spec, found = item["spec"], item.get("status") or {}
    _check_strategy(item)
    observed = found.get("observedGeneration", 0)
    if not observed or item["metadata"].get("generation", 0) > observed:
        return "Waiting for statefulset spec update to be observed...", False
    wanted, ready, updated = spec.get("replicas", 1), found.get("readyReplicas", 0), found.get("updatedReplicas", 0)
    if ready < wanted:
        return f"Waiting for {wanted - ready} pods to be ready...", False
    rolling = spec["updateStrategy"].get("rollingUpdate")
    if rolling is not None:
        new = wanted - rolling.get("partition", wanted)
        if updated < new:
            waiting = "Waiting for partitioned roll out to finish: "
            return f"{waiting}{updated} out of {new} new pods have been updated...", False
        return f"partitioned roll out complete: {updated} new pods have been updated...", True
    current, update = found.get("currentRevision", ""), found.get("updateRevision", "")
    if current != update:
        waiting = "waiting for statefulset rolling update to complete "
        return f"{waiting}{updated} pods at revision {update}...", False
    pods = found.get("currentReplicas", 0)
    return f"statefulset rolling update complete {pods} pods at revision {current}...", True


def _check_strategy(item: Object) -> None:
    if item["spec"]["updateStrategy"].get("type") != "RollingUpdate":
        raise InputError("rollout status is only available for RollingUpdate strategy type")

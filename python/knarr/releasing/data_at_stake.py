"""Decides whether a failed release may have changed data that the previous version might then misread. Pure."""

from collections.abc import Collection, Iterator, Sequence
from typing import Final

from knarr.client.field_diff import field_changes
from knarr.kits.objects import Object, annotations_of, at, is_active, namespace_of
from knarr.planning.writes import Write
from knarr.releasing.rollouts import container_statuses
from knarr.releasing.writes import RESTARTED_AT, Effect, has_new_template, is_changed, pod_spec_of

#: Changing these fields of a container changes neither its program nor the program's settings.
_OUTER_FIELDS: Final = ("resources", "livenessProbe", "readinessProbe", "startupProbe")
_SPECIAL_FILES: Final = ("Socket", "CharDevice")


def runs_same_program(write: Write, writes: Sequence[Write]) -> bool:
    """Whether a workload's new pods differ only in limits and probes, and the release changes no configuration."""
    is_reconfigured = any(each.resource.kind in ("ConfigMap", "Secret") and is_changed(each) for each in writes)
    return keeps_program(write) and not is_reconfigured


def keeps_program(write: Write) -> bool:
    """Whether a workload gets new pods that differ only in limits and probes."""
    if not (write.before and write.after and has_new_template(write)) or Effect.PROGRAM in write.done:
        return False
    return not field_changes(_program(write.before), _program(write.after))


def _program(workload: Object) -> Object:
    spec = pod_spec_of(workload)
    containers = [{key: each[key] for key in each.keys() - _OUTER_FIELDS} for each in spec["containers"]]
    annotations = annotations_of(workload["spec"]["template"]) | {RESTARTED_AT: ""}
    return {"spec": spec | {"containers": containers}, "annotations": annotations}


def started_containers(pod: Object, *, with_starting: bool) -> set[str]:
    """The names of a pod's containers that have run.

    with_starting: include the containers that are about to start, because they may run before an undo stops
    them.
    """
    statuses = container_statuses(pod)
    names = {each["name"] for each in statuses if _has_run(each)}
    is_held_up = any(at(each, "state", "waiting", "message") for each in statuses)
    if with_starting and is_active(pod) and at(pod, "spec", "nodeName") and not is_held_up:
        names |= {each["name"] for each in _containers(pod)}
    return names


def _has_run(status: Object) -> bool:
    ends = (at(status, each, "terminated") for each in ("state", "lastState"))
    return bool(at(status, "state", "running")) or any(each and each.get("reason") != "StartError" for each in ends)


def _containers(pod: Object) -> list[Object]:
    return [*(pod["spec"].get("initContainers") or ()), *pod["spec"]["containers"]]


def writable_volumes(pod: Object, containers: Collection[str], old_claims: Collection[str] | None) -> Iterator[str]:
    """The volumes that these containers can write to, and that were there before the release."""
    own = [each for each in _containers(pod) if each["name"] in containers]
    mounts = [
        mount for each in own for mount in (*(each.get("volumeMounts") or ()), *(each.get("volumeDevices") or ()))
    ]
    writable = {each["name"] for each in mounts if not each.get("readOnly")}
    for volume in (each for each in pod["spec"].get("volumes") or () if each["name"] in writable):
        if (claim := volume.get("persistentVolumeClaim")) and not claim.get("readOnly"):
            if old_claims is None or f"{namespace_of(pod)}/{claim['claimName']}" in old_claims:
                yield f"the volume {claim['claimName']}"
        elif (directory := volume.get("hostPath")) and directory.get("type") not in _SPECIAL_FILES:
            yield f"the directory {directory['path']}"
        elif any(kind in volume and not volume[kind].get("readOnly") for kind in ("nfs", "iscsi", "fc")):
            yield f"the volume {volume['name']}"

"""Binds claims and volumes to each other, one to one.

    claim Pending --a volume fits--> volume.spec.claimRef, Bound --> claim.spec.volumeName, Bound
    claim gone --> volume Released --> kept, or deleted by its provisioner, depending on the reclaim policy

If no volume fits a claim, an annotation asks the provisioner of its class for one. The new volume then names the
claim. Source: kubernetes `pkg/controller/volume/persistentvolume/pv_controller.go`.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from typing import Any, Final

from knarr.client.protocol import Object
from knarr.controllers._storage.rows import (
    BIND_COMPLETED,
    BOUND_BY_CONTROLLER,
    PROVISIONED_BY,
    PROVISIONER,
    SELECTED_NODE,
    Claim,
    Class,
    Node,
    Volume,
    best,
    claim_is_gone,
    fits,
)
from knarr.controllers.runtime.declare import Controller, Views, Watch, Writes
from knarr.controllers.runtime.objects import CLAIMS, NODES, STORAGE_CLASSES, VOLUMES, format_time, split
from knarr.controllers.runtime.plan import Event, Plan, Write, reference
from knarr.controllers.runtime.wakes import Every, Itself
from knarr.kits.quantity import amount, quantity

_OLD_PROVISIONER: Final = "volume.beta.kubernetes.io/storage-provisioner"
_PRE_RESIZE_CAPACITY: Final = "volume.alpha.kubernetes.io/pre-resize-capacity"
_NONE: Final = "kubernetes.io/no-provisioner"


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """key: namespace/name of a claim, or /name of a volume."""
    plan = Plan()
    namespace, name = split(key)
    if not namespace:
        volume = views[Volume].get("", name)
        if volume is not None and volume.deleted is None:
            _volume(views, plan, volume, now)
        return plan
    claim = views[Claim].get(namespace, name)
    # Release the volume of an earlier claim with this name.
    for volume in views[Volume].with_field("spec.claimRef.name", name):
        if volume.get("claimRef").get("namespace") == namespace and (claim is None or not volume.is_for(claim)):
            _volume(views, plan, volume, now)
    if claim is not None and claim.deleted is None:
        _claim(views, plan, claim, now)
    return plan


def _claim(views: Views, plan: Plan, claim: Claim, now: datetime) -> None:
    named = claim.get("volumeName")
    if named:
        volume = views[Volume].get("", named)
        if volume is None and claim.says(BIND_COMPLETED):
            if claim.phase != "Lost":
                lost = "Bound claim has lost its PersistentVolume. Data on the volume is lost!"
                plan.events.append(_event(claim, "ClaimLost", lost, "Warning"))
                plan.writes.append(_claim_status(claim, {"phase": "Lost"}))
        elif volume is not None and not volume.get("claimRef") and not _may_take(claim, volume):
            plan.events.append(_mismatch(claim, volume))
        elif volume is not None and (not volume.get("claimRef") or volume.is_for(claim)):
            _bind(plan, claim, volume, now)
        return
    volume = best(views, claim)
    if volume is not None:
        if fits(volume, claim):
            _bind(plan, claim, volume, now)
        else:
            plan.events.append(_mismatch(claim, volume))
        return
    _provision(views, plan, claim)


def _may_take(claim: Claim, volume: Volume) -> bool:
    """Whether a claim gets the free volume that it names. Otherwise it could get, and later delete, the data of a class
    that its quota does not allow."""
    return bool(claim.says(BIND_COMPLETED)) or (volume.deleted is None and fits(volume, claim))


def _mismatch(claim: Claim, volume: Volume) -> Event:
    why = f'Cannot bind to requested volume "{volume.name}": it does not have what the claim asks for'
    return _event(claim, "VolumeMismatch", why, "Warning")


def _provision(views: Views, plan: Plan, claim: Claim) -> None:
    """No volume fits: record who will create one, or what the claim waits for."""
    found = views[Class].get("", claim.storage_class) if claim.storage_class else None
    if found is not None and found.waits and not claim.says(SELECTED_NODE):
        text = "waiting for first consumer to be created before binding"
        plan.events.append(_event(claim, "WaitForFirstConsumer", text))
    elif found is None and claim.storage_class:
        text = f'storageclass.storage.k8s.io "{claim.storage_class}" not found'
        plan.events.append(_event(claim, "ProvisioningFailed", text, "Warning"))
    elif found is None or found.provisioner == _NONE:
        text = "no persistent volumes available for this claim and no storage class is set"
        plan.events.append(_event(claim, "FailedBinding", text))
    elif claim.says(PROVISIONER) != found.provisioner:
        told = {PROVISIONER: found.provisioner, _OLD_PROVISIONER: found.provisioner}
        body = {"metadata": {"annotations": told}}
        plan.writes.append(Write("patch", CLAIMS, claim.namespace, claim.name, body, uid=claim.uid, missing_ok=True))
    else:
        text = (
            f"Waiting for a volume to be created either by the external provisioner '{found.provisioner}' or manually "
            "by the system administrator. If volume creation is delayed, please verify that the provisioner is running "
            "and correctly registered."
        )
        plan.events.append(_event(claim, "ExternalProvisioning", text))


def _bind(plan: Plan, claim: Claim, volume: Volume, now: datetime) -> None:
    """The remaining writes until both are bound. The volume is first, because only one claim can take it."""
    if (volume.get("claimRef") or {}).get("uid") != claim.uid:
        taken = {**reference(CLAIMS, claim.namespace, claim.name, claim.uid), "resourceVersion": str(claim.revision)}
        body: Object = {"spec": {"claimRef": taken}}
        if not volume.get("claimRef"):
            body["metadata"] = {"annotations": {BOUND_BY_CONTROLLER: "yes"}}
        plan.writes.append(
            Write("patch", VOLUMES, "", volume.name, body, uid=volume.uid, revision=volume.revision, group=0)
        )
    if volume.phase != "Bound":
        plan.writes.append(_phase(volume, "Bound", now, group=1))
    annotations = {}
    if not claim.says(BIND_COMPLETED):
        annotations[BIND_COMPLETED] = "yes"
    if not claim.get("volumeName"):
        annotations[BOUND_BY_CONTROLLER] = "yes"
    if annotations:
        body = {"metadata": {"annotations": annotations}, "spec": {"volumeName": volume.name}}
        plan.writes.append(Write("patch", CLAIMS, claim.namespace, claim.name, body, uid=claim.uid, group=2))
    # A CSI volume grows before its file system does, so its resizer or its node reports the claim's new capacity.
    if claim.phase != "Bound" or (claim.capacity != volume.get("capacity") and not volume.get("csi")):
        plan.writes.append(_claim_status(claim, _bound_status(claim, volume), group=3))
    elif volume.get("csi") and amount(claim.requests, "storage") > amount(volume.get("capacity"), "storage"):
        plan.events.append(_event(claim, "ExternalExpanding", "waiting for an external controller to expand this PVC"))


def _bound_status(claim: Claim, volume: Volume) -> Object:
    status = {"phase": "Bound", "accessModes": volume.get("accessModes"), "capacity": volume.get("capacity")}
    with suppress(ValueError):  # the annotation may have any text
        if volume.says(_PRE_RESIZE_CAPACITY) and quantity(volume.says(_PRE_RESIZE_CAPACITY)) > 0:
            status["capacity"] = {"storage": volume.says(_PRE_RESIZE_CAPACITY)}
    if claim.phase == "Pending" and volume.get("volumeAttributesClassName"):
        status["currentVolumeAttributesClassName"] = volume.get("volumeAttributesClassName")
    return status


def _volume(views: Views, plan: Plan, volume: Volume, now: datetime) -> None:
    ref = volume.get("claimRef")
    if not ref:
        if volume.phase != "Available":
            plan.writes.append(_phase(volume, "Available", now))
        else:
            _offer(views, plan, volume, now)
        return
    claim = views[Claim].get(ref.get("namespace") or "", ref.get("name") or "")
    if claim is not None and volume.is_for(claim):
        if claim.get("volumeName") in (None, "", volume.name):
            _bind(plan, claim, volume, now)
    elif not ref.get("uid"):
        if volume.phase != "Available":  # it is reserved for a claim that does not exist yet
            plan.writes.append(_phase(volume, "Available", now))
    elif volume.phase not in ("Released", "Failed"):
        release = replace(_phase(volume, "Released", now, group=1), revision=volume.revision)
        plan.writes += [claim_is_gone(volume), release]
    elif volume.phase == "Released":
        _reclaim(plan, volume, now)


def _offer(views: Views, plan: Plan, volume: Volume, now: datetime) -> None:
    """A volume that has just become free goes to the oldest claim that would choose it."""
    waiting = [claim for claim in views[Claim].with_field("status.phase", "Pending") if claim.deleted is None]
    for claim in sorted(waiting, key=lambda claim: (claim.created or "", claim.uid)):
        named = claim.get("volumeName")
        if (named == volume.name and _may_take(claim, volume)) or (
            not named and fits(volume, claim) and best(views, claim) == volume
        ):
            _bind(plan, claim, volume, now)
            return


def _reclaim(plan: Plan, volume: Volume, now: datetime) -> None:
    """A provisioner deletes its own volumes. Nobody here deletes or empties other volumes."""
    policy = volume.get("persistentVolumeReclaimPolicy")
    if policy == "Recycle":
        reason, text = "VolumeFailedRecycle", "No recycler plugin found for the volume!"
    elif policy == "Delete" and not volume.says(PROVISIONED_BY) and not volume.get("csi"):
        reason = "VolumeFailedDelete"
        text = f'error getting deleter volume plugin for volume "{volume.name}": no deletable volume plugin matched'
    else:
        return
    plan.events.append(Event(reference(VOLUMES, "", volume.name, volume.uid), reason, text, "Warning"))
    plan.writes.append(_phase(volume, "Failed", now, message=text))


def _event(claim: Claim, reason: str, text: str, kind: Any = "Normal") -> Event:
    return Event(reference(CLAIMS, claim.namespace, claim.name, claim.uid), reason, text, kind)


def _phase(volume: Volume, phase: str, now: datetime, group: int = 0, message: str | None = None) -> Write:
    status = {"phase": phase, "message": message, "lastPhaseTransitionTime": format_time(now)}
    return Write(
        "patch", VOLUMES, "", volume.name, {"status": status}, "status", uid=volume.uid, group=group, missing_ok=True
    )


def _claim_status(claim: Claim, status: Object, group: int = 0) -> Write:
    write = Write("patch", CLAIMS, claim.namespace, claim.name, {"status": status}, "status", uid=claim.uid)
    return replace(write, group=group, missing_ok=True)


CONTROLLER = Controller(
    name="persistentvolume-binder",
    account="persistent-volume-binder",
    source="persistentvolume-controller",
    watches=(
        Watch(CLAIMS, Claim, (Itself(),), indexes=("status.phase",)),
        Watch(VOLUMES, Volume, (Itself(),), indexes=("spec.claimRef.name",), labels=True),
        Watch(STORAGE_CLASSES, Class, (Every(Claim),)),
        Watch(NODES, Node),
    ),
    writes=(
        Writes(VOLUMES, ("patch",), fields=("spec.claimRef", "metadata.annotations")),
        Writes(VOLUMES, ("patch",), "status", ("status",)),
        Writes(CLAIMS, ("get", "patch"), fields=("spec.volumeName", "metadata.annotations")),
        Writes(CLAIMS, ("patch",), "status", ("status",)),
    ),
    reconcile=reconcile,
)

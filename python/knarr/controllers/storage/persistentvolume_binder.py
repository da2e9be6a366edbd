"""Binds claims and volumes to each other, one to one.

    claim Pending --a volume fits--> volume.spec.claimRef, Bound --> claim.spec.volumeName, Bound
    claim gone --> volume Released --> kept, or deleted by its provisioner, depending on the reclaim policy
    volume gone, or given to another claim --> claim Lost

If no volume fits a claim, an annotation asks the provisioner of its class for one. If the class waits for a pod, the
scheduler either reserves a volume or names the node for a new one. In all three cases the volume then names the claim,
and the binder completes the binding.

Nothing is reconciled periodically, so a volume's reconcile also handles the affected claims, and vice versa.
Source: kubernetes `pkg/controller/volume/persistentvolume/pv_controller.go` and `pkg/controller/volume/expand`.

Unlike in Kubernetes, a half-finished binding is completed even if its volume is being deleted. If a claim without a
provisioner has the annotation `selected-node`, it gets a free volume on that node, or the annotation is removed. A
tenant's claim gets no free volume.
"""

from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from typing import Final, Literal

from knarr.client.errors import ApiError, NotFound
from knarr.client.protocol import Object
from knarr.client.resources import NAMESPACES, NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, STORAGE_CLASSES
from knarr.controllers._plans import reference_to
from knarr.controllers.runtime.declare import Controller, Identity, Question, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Event, Plan, Write
from knarr.controllers.runtime.wakes import Every, Itself, Related
from knarr.controllers.storage._matching import NO_PROVISIONER, VolumeMatcher, mismatch_reason, volume_modes_differ
from knarr.controllers.storage._rows import (
    BIND_COMPLETED,
    BOUND_BY_CONTROLLER,
    OLD_PROVISIONER,
    PROVISIONED_BY,
    PROVISIONER,
    SELECTED_NODE,
    Claim,
    Namespace,
    Node,
    StorageClass,
    Volume,
    clear_selected_node,
    patch_claim,
    patch_volume,
    pending_claims,
    require_claim_gone,
    require_claim_unchanged,
    volumes_with_claim_ref,
)
from knarr.kits.text.quantity import quantity, resource_amount
from knarr.kits.text.timestamps import format_time

_PRE_RESIZE_CAPACITY: Final = "volume.alpha.kubernetes.io/pre-resize-capacity"
_MIGRATED_TO: Final = "pv.kubernetes.io/migrated-to"
_IN_TREE: Final = "kubernetes.io/"  # the prefix of in-tree provisioners, which external ones may not use
_UNBOUND_STATUS: Final = dict.fromkeys(("accessModes", "capacity", "currentVolumeAttributesClassName"))
_RETRY_SECONDS: Final = 5.0
_NOT_RESERVED: Final = "a tenant gets an existing volume only if an administrator reserves it with a claimRef"


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Sync the binding of a claim (key `namespace/name`) or of a volume (key `/name`)."""
    binder = _Binder(views, now)
    namespace, name = split(key)
    if namespace:
        binder.claim_changed(namespace, name)
    else:
        binder.volume_changed(name)
    return binder.plan


class _Binder:
    """Collects the writes and events of one reconcile of the volume binder."""

    def __init__(self, views: Views, now: datetime) -> None:
        self.plan = Plan()
        self._views = views
        self._now = now
        self._matcher = VolumeMatcher(views)
        self._taken: set[str] = set()  # the volumes that this plan has given to a claim

    def claim_changed(self, namespace: str, name: str) -> None:
        if (claim := self._views[Claim].get(namespace, name)) is not None:
            self._sync_claim(claim)
        for volume in volumes_with_claim_ref(self._views, namespace, name):
            self._sync_volume(volume)

    def volume_changed(self, name: str) -> None:
        claims, volume = self._views[Claim], self._views[Volume].get("", name)
        related = claims.with_field("spec.volumeName", name)
        named = claims.get(*volume.claim_key) if volume is not None else None
        if named is not None and not named.volume_name:
            related.append(named)
        # Bound claims go first, so that a volume whose claimRef was cleared returns to the claim that was bound to it.
        for claim in sorted(related, key=lambda claim: (claim.phase != "Bound", _age_sort_key(claim))):
            self._sync_claim(claim)
        if volume is not None:
            self._sync_volume(volume)
            if volume.is_free and volume.phase == "Available":
                self._offer_to_pending_claims(volume)

    def _offer_to_pending_claims(self, volume: Volume) -> None:
        """Binds the claims that would accept a free volume, oldest first, until one takes it.

        If a claim prefers a different volume, it is bound to that volume right away. It must not wait for that volume's
        own reconcile, because another claim could take the volume first. Nothing would then wake the waiting claim.
        """
        for claim in sorted(self._views[Claim].with_field("status.phase", "Pending"), key=_age_sort_key):
            if volume.name in self._taken:
                return
            is_waiting = not claim.volume_name and not claim.has(BIND_COMPLETED)
            if is_waiting and any(self._matcher.acceptable(claim, [volume])):
                self._sync_claim(claim)

    def _sync_claim(self, claim: Claim) -> None:
        if claim.has(BIND_COMPLETED):
            self._sync_bound(claim)
        elif claim.volume_name:
            self._sync_prebound(claim)
        elif (volume := self._matcher.best(claim, self._taken)) is not None and _may_bind(claim, volume):
            self._bind(claim, volume)
        elif claim.deleted is None:
            self._provision(claim)

    def _sync_bound(self, claim: Claim) -> None:
        name = claim.volume_name
        volume = self._views[Volume].get("", name or "")
        if not name:
            text = "Bound claim has lost reference to PersistentVolume. Data on the volume is lost!"
            self._mark_lost(claim, None, "ClaimLost", text)
        elif volume is None:
            self._mark_lost(
                claim, None, "ClaimLost", "Bound claim has lost its PersistentVolume. Data on the volume is lost!"
            )
        elif not (volume.is_free or volume.is_for(claim) or volume.claim_uid == claim.uid):
            text = "Two claims are bound to the same volume, this one is bound incorrectly"
            self._mark_lost(claim, volume, "ClaimMisbound", text)
        elif volume.is_free and claim.phase != "Bound" and volume.storage_class != claim.storage_class:
            # The claim's author can forge the annotation BIND_COMPLETED, but not the phase. So unless the phase is
            # Bound, the classes must match. Otherwise the author could get a class that their quota does not allow.
            text = f'Cannot bind to requested volume "{name}": storageClassName does not match'
            self.plan.events.append(_event(claim, "VolumeMismatch", text, "Warning"))
        elif volume.is_free and claim.phase != "Bound" and self._matcher.needs_reservation(claim):
            self.plan.events.append(_event(claim, "FailedBinding", _NOT_RESERVED, "Warning"))
        elif name not in self._taken:
            self._bind(claim, volume)

    def _mark_lost(self, claim: Claim, volume: Volume | None, reason: str, text: str) -> None:
        """Mark the claim Lost if the server confirms it. The view of volumes may be behind the view of claims."""
        if claim.phase == "Lost":
            return
        if name := claim.volume_name:
            (stored,) = self._views.ask(Question(PERSISTENT_VOLUMES.path("", name)))
            if isinstance(stored, ApiError):
                is_confirmed = isinstance(stored, NotFound) and volume is None
            else:
                is_confirmed = volume is not None and stored["metadata"]["resourceVersion"] == str(volume.revision)
            if not is_confirmed:
                self.plan.report.append(f"the server has not confirmed the state of volume {name}")
                self.plan.requeue_after = _RETRY_SECONDS
                return
        write = _claim_status_patch(claim, {"phase": "Lost", **_UNBOUND_STATUS})
        self.plan.writes.append(replace(write, on_success=_event(claim, reason, text, "Warning")))

    def _sync_prebound(self, claim: Claim) -> None:
        """Bind a claim to the volume that it names.

        A free volume must still match the claim. Otherwise the claim could get a volume of a class that its quota does
        not allow, and later delete that volume's data.
        """
        volume = self._views[Volume].get("", claim.volume_name or "")
        if volume is None:
            self._keep_pending(claim)
        elif not (volume.is_free or volume.is_for(claim)):
            text = f'volume "{volume.name}" already bound to a different claim.'
            self._keep_pending(claim, _event(claim, "FailedBinding", text, "Warning"))
        elif volume.is_free and self._matcher.needs_reservation(claim):
            self._keep_pending(claim, _event(claim, "FailedBinding", _NOT_RESERVED, "Warning"))
        elif volume.is_free and (why := mismatch_reason(volume, claim)):
            text = f'Cannot bind to requested volume "{volume.name}": {why}'
            self._keep_pending(claim, _event(claim, "VolumeMismatch", text, "Warning"))
        elif volume.name not in self._taken and _may_bind(claim, volume):
            self._bind(claim, volume)

    def _provision(self, claim: Claim) -> None:
        """Request a new volume for a claim that no volume fits, or report what the claim waits for."""
        found = self._views[StorageClass].get("", claim.storage_class)
        if not claim.specifies_class and (default := _default_class(self._views)) is not None:
            self.plan.writes.append(patch_claim(claim, {"spec": {"storageClassName": default.name}}))
        elif (found is None or found.provisioner == NO_PROVISIONER) and self._matcher.needs_reservation(claim):
            text = f'the class "{claim.storage_class}" creates no volumes, and {_NOT_RESERVED}'
            self._keep_pending(claim, _event(claim, "FailedBinding", text, "Warning"))
        elif not claim.storage_class:
            text = "no persistent volumes available for this claim and no storage class is set"
            self._keep_pending(claim, _event(claim, "FailedBinding", text))
        elif found is None:
            text = f'storageclass.storage.k8s.io "{claim.storage_class}" not found'
            self._keep_pending(claim, _event(claim, "ProvisioningFailed", text, "Warning"))
        elif found.waits_for_consumer and not claim.has(SELECTED_NODE):
            text = "waiting for first consumer to be created before binding"
            self._keep_pending(claim, _event(claim, "WaitForFirstConsumer", text))
        elif found.waits_for_consumer and found.provisioner == NO_PROVISIONER:
            self.plan.writes.append(clear_selected_node(claim))  # nobody will create a volume there
        elif (found.provisioner or "").startswith(_IN_TREE):
            text = f"no volume plugin matched name: {found.provisioner}"
            self._keep_pending(claim, _event(claim, "ProvisioningFailed", text, "Warning"))
        elif claim.annotation(PROVISIONER) != found.provisioner:
            annotations = {PROVISIONER: found.provisioner, OLD_PROVISIONER: found.provisioner}
            self.plan.writes.append(patch_claim(claim, {"metadata": {"annotations": annotations}}))
        else:
            text = (
                f"Waiting for a volume to be created either by the external provisioner '{found.provisioner}' or "
                "manually by the system administrator. If volume creation is delayed, please verify that the "
                "provisioner is running and correctly registered."
            )
            self._keep_pending(claim, _event(claim, "ExternalProvisioning", text))

    def _keep_pending(self, claim: Claim, *events: Event) -> None:
        self.plan.events += events
        if claim.phase != "Pending" or claim.capacity or claim.access_modes or claim.attributes_class:
            self.plan.writes.append(_claim_status_patch(claim, {"phase": "Pending", **_UNBOUND_STATUS}))

    def _bind(self, claim: Claim, volume: Volume) -> None:
        """Plan the remaining writes of a binding. The volume goes first, because only one claim can take it. Only the
        first write to each object checks the revision, because later writes cannot know the new revision."""
        self._taken.add(volume.name)
        writes = self.plan.writes
        is_taken_now = volume.claim_uid != claim.uid or not volume.is_for(claim)
        if is_taken_now:
            ref = {
                **reference_to(PERSISTENT_VOLUME_CLAIMS, claim),
                "resourceVersion": str(claim.revision),
            }
            body: Object = {"spec": {"claimRef": ref}}
            if volume.is_free:
                body["metadata"] = {"annotations": {BOUND_BY_CONTROLLER: "yes"}}
            # Check the claim first: a volume that is bound to a deleted claim is released, and perhaps deleted.
            writes += [require_claim_unchanged(claim), patch_volume(volume, body, group=1)]
        if volume.phase != "Bound":
            writes.append(
                replace(self._phase_patch(volume, "Bound"), group=2, revision=0 if is_taken_now else volume.revision)
            )
        is_completed_now = not claim.has(BIND_COMPLETED)
        if is_completed_now:
            annotations = {BIND_COMPLETED: "yes"} | ({} if claim.volume_name else {BOUND_BY_CONTROLLER: "yes"})
            body = {"metadata": {"annotations": annotations}, "spec": {"volumeName": volume.name}}
            writes.append(patch_claim(claim, body, group=3))
        if status := _status_changes(claim, volume):
            revision = 0 if is_completed_now else claim.revision
            writes.append(replace(_claim_status_patch(claim, status), group=4, revision=revision))
        elif resource_amount(claim.requests, "storage") > resource_amount(volume.get("capacity"), "storage"):
            text = "waiting for an external controller to expand this PVC"
            self.plan.events.append(_event(claim, "ExternalExpanding", text))

    def _sync_volume(self, volume: Volume) -> None:
        """Reconcile a volume. Binding is not done here, because it starts from the claim."""
        if volume.name in self._taken:
            return
        claim = self._views[Claim].get(*volume.claim_key)
        if not volume.claim_uid:
            if volume.phase != "Available":
                self.plan.writes.append(self._phase_patch(volume, "Available"))
        elif claim is None or claim.uid != volume.claim_uid:
            self._release(volume, require_claim_gone(volume))
        elif not claim.volume_name:
            if volume_modes_differ(volume, claim):
                self.plan.events += _mode_mismatch_events(claim, volume)
        elif claim.volume_name != volume.name:
            self._unbind(volume)

    def _unbind(self, volume: Volume) -> None:
        """Unbind a volume whose claim is bound to another volume.

        The volume is released only if it was newly provisioned for the claim, because any other volume may hold data.
        The volume is not new if the binder matched it to the claim, or if it was Bound or Available before.
        """
        is_new = volume.has(PROVISIONED_BY) and volume.phase not in ("Bound", "Available")
        if volume.has(BOUND_BY_CONTROLLER):
            body: Object = {"metadata": {"annotations": {BOUND_BY_CONTROLLER: None}}, "spec": {"claimRef": None}}
            self.plan.writes.append(patch_volume(volume, body))
        elif is_new and volume.get("persistentVolumeReclaimPolicy") == "Delete":
            self._release(volume)
        else:
            self.plan.writes.append(patch_volume(volume, {"spec": {"claimRef": {"uid": None}}}))

    def _release(self, volume: Volume, *checks: Write) -> None:
        if volume.phase not in ("Released", "Failed"):
            self.plan.writes += [*checks, replace(self._phase_patch(volume, "Released"), group=1)]
        elif volume.phase == "Released" and (failure := _reclaim_failure(volume)) is not None:
            self.plan.writes.append(replace(self._phase_patch(volume, "Failed", failure.message), on_success=failure))

    def _phase_patch(self, volume: Volume, phase: str, message: str | None = None) -> Write:
        status = {"phase": phase, "message": message, "lastPhaseTransitionTime": format_time(self._now)}
        return replace(patch_volume(volume, {"status": status}), subresource="status")


def _may_bind(claim: Claim, volume: Volume) -> bool:
    """Whether a claim may bind a volume.

    A terminating claim may bind only its reserved volume. Any other volume would be released when the claim disappears.
    """
    return claim.deleted is None or volume.claim_uid == claim.uid


def _age_sort_key(claim: Claim) -> tuple[str, str]:
    return claim.created or "", claim.uid


def _default_class(views: Views) -> StorageClass | None:
    """The newest default class. Ties are broken by name."""
    defaults = sorted((each for each in views[StorageClass].all() if each.is_default), key=lambda each: each.name)
    return max(defaults, key=lambda each: each.created or "", default=None)


def _status_changes(claim: Claim, volume: Volume) -> Object:
    """The changes that a claim's status needs to match this volume."""
    changes: Object = {}
    if claim.access_modes != volume.get("accessModes"):
        changes["accessModes"] = volume.get("accessModes")
    size = resource_amount(claim.capacity, "storage")
    if claim.phase != "Bound":
        changes |= {"phase": "Bound", "capacity": volume.get("capacity")}
        with suppress(ValueError):  # the annotation may have any text
            if quantity(volume.annotation(_PRE_RESIZE_CAPACITY)) > 0:
                changes["capacity"] = {"storage": volume.annotation(_PRE_RESIZE_CAPACITY)}
    # Skip CSI volumes, because they grow before their file system does. The resizer or the node reports the claim's
    # new capacity instead.
    elif not volume.get("csi") and size < min(
        resource_amount(each, "storage") for each in (claim.requests, volume.get("capacity"))
    ):
        changes["capacity"] = volume.get("capacity")
    if claim.phase == "Pending" and volume.get("volumeAttributesClassName"):
        changes["currentVolumeAttributesClassName"] = volume.get("volumeAttributesClassName")
    return changes


def _reclaim_failure(volume: Volume) -> Event | None:
    """A warning if the reclaim policy cannot be carried out. Only a volume's provisioner can delete it."""
    policy, provisioner = volume.get("persistentVolumeReclaimPolicy"), volume.annotation(PROVISIONED_BY)
    if volume.annotation(_MIGRATED_TO):
        return None
    if policy == "Recycle":
        return _event(volume, "VolumeFailedRecycle", "No recycler plugin found for the volume!", "Warning")
    if policy == "Delete" and provisioner.startswith(_IN_TREE):
        return _event(volume, "VolumeFailedDelete", f"no volume plugin matched name: {provisioner}", "Warning")
    if policy == "Delete" and not provisioner and not volume.get("csi"):
        plugin = "volume plugin" if volume.get("local") else "deletable volume plugin"
        text = f'error getting deleter volume plugin for volume "{volume.name}": no {plugin} matched'
        return _event(volume, "VolumeFailedDelete", text, "Warning")
    return None


def _mode_mismatch_events(claim: Claim, volume: Volume) -> list[Event]:
    text = "Cannot bind PersistentVolume{} to requested PersistentVolumeClaim{} due to incompatible volumeMode."
    return [
        _event(volume, "VolumeMismatch", text.format("", f' "{claim.name}"'), "Warning"),
        _event(claim, "VolumeMismatch", text.format(f' "{volume.name}"', ""), "Warning"),
    ]


def _event(row: Claim | Volume, reason: str, text: str, kind: Literal["Normal", "Warning"] = "Normal") -> Event:
    resource = PERSISTENT_VOLUME_CLAIMS if isinstance(row, Claim) else PERSISTENT_VOLUMES
    return Event(reference_to(resource, row), reason, text, kind)


def _claim_status_patch(claim: Claim, status: Object) -> Write:
    return replace(patch_claim(claim, {"status": status}), subresource="status")


CONTROLLER = Controller(
    name="persistentvolume-binder",
    account="persistent-volume-binder",
    source="persistentvolume-controller",
    watches=(
        Watch(PERSISTENT_VOLUME_CLAIMS, Claim, (Itself(),), indexes=("status.phase", "spec.volumeName")),
        Watch(PERSISTENT_VOLUMES, Volume, (Itself(),), indexes=("status.phase", "spec.claimRef.name"), labels=True),
        Watch(STORAGE_CLASSES, StorageClass, (Every(Claim, with_field=("status.phase", "Pending")),)),
        Watch(PERSISTENT_VOLUMES, Identity),
        Watch(NODES, Node),
        Watch(NAMESPACES, Namespace, (Related(Itself(), pending_claims),)),
    ),
    writes=(
        Writes(PERSISTENT_VOLUMES, ("get", "patch"), fields=("spec.claimRef", "metadata.annotations")),
        Writes(PERSISTENT_VOLUMES, ("patch",), "status", ("status",)),
        Writes(
            PERSISTENT_VOLUME_CLAIMS,
            ("get", "patch"),
            fields=("spec.volumeName", "spec.storageClassName", "metadata.annotations"),
        ),
        Writes(
            PERSISTENT_VOLUME_CLAIMS, ("patch",), "status", ("status.phase", "status.accessModes", "status.capacity")
        ),
    ),
    reconcile=reconcile,
)

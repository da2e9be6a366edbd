"""PersistentVolumeClaim: a request for storage, which is bound to one PersistentVolume."""

from knarr.api._shared.claim import CLAIM_SPEC, CLASS_ANNOTATION_WARNING
from knarr.api._shared.shorthands import has_changed
from knarr.declare import AGE, NAME, Column, Kind, set_to, steps
from knarr.declare.kind import status
from knarr.declare.rules import (
    all_of,
    apply,
    at,
    fail,
    is_set,
    is_value,
    meta_create,
    meta_update,
    native,
    ratchet,
    when,
)

_APPLIED = "is forbidden when status.currentVolumeAttributesClassName is not nil"
# Once a driver has applied a VolumeAttributesClass, the class can be changed but not unset.
_KEEP_ATTRIBUTES = at(
    "spec.volumeAttributesClassName",
    when(
        all_of(is_set("old:$.status.currentVolumeAttributesClassName", pointer=True), has_changed(".")),
        when(is_value(".", None), fail("forbidden", f"update to nil {_APPLIED}")),
        when(is_value(".", ""), fail("forbidden", f"update to empty string {_APPLIED}")),
    ),
)

KIND = Kind(
    group="",
    version="v1",
    kind="PersistentVolumeClaim",
    defaults=(set_to("status.phase", "Pending", make=True),),
    types=(CLAIM_SPEC,),
    create=(meta_create(), at("spec", apply("PersistentVolumeClaimSpec"))),
    update=(meta_update(), at("spec", apply("PersistentVolumeClaimSpec")), native("claimUpdate"), _KEEP_ATTRIBUTES),
    warnings=(CLASS_ANNOTATION_WARNING, at("spec", native("claimWarnings"))),
    has_status=True,
    prepare_create=(steps.overwrite("status", {"phase": "Pending"}), steps.native("claimSources")),
    prepare_update=(steps.native("claimSources"),),
    subresources=(status(meta_update(), ratchet(at("status", native("claimStatus")))),),
    returns_deleted=True,
    columns=(
        NAME,
        Column("Status", cell="volume.phase", of="status.phase"),
        Column("Volume", path="spec.volumeName"),
        Column("Capacity", cell="claim.capacity", of="status.capacity"),
        Column("Access Modes", cell="claim.modes", of="status.accessModes"),
        Column("StorageClass", "StorageClass of the pvc", cell="volume.class"),
        Column(
            "VolumeAttributesClass",
            "VolumeAttributesClass of the pvc",
            path="spec.volumeAttributesClassName",
            default="<unset>",
        ),
        AGE,
        Column("VolumeMode", path="spec.volumeMode", default="<unset>", priority=1),
    ),
)

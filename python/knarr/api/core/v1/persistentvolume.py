"""PersistentVolume: a piece of storage, which can be bound to one claim."""

from knarr.api._shared.claim import CLASS_ANNOTATION_WARNING
from knarr.api._shared.persistent_sources import MEMBERS, ONE_SOURCE, SOURCE_DEFAULTS
from knarr.api._shared.scheduling import NODE_SELECTOR
from knarr.api._shared.shorthands import fail_at, has_changed, if_present
from knarr.declare import AGE, NAME, Column, Kind, TypeRules, set_to, steps
from knarr.declare.kind import status
from knarr.declare.rules import (
    all_of,
    any_of,
    apply,
    at,
    fail,
    forbidden_pointer,
    is_set,
    is_unset,
    is_value,
    meta_create,
    meta_update,
    native,
    one_of,
    one_of_pointer,
    ratchet,
    required,
    text,
    when,
)

PERSISTENT_VOLUME_SPEC = TypeRules(
    "PersistentVolumeSpec",
    type="io.k8s.api.core.v1.PersistentVolumeSpec",
    defaults=(set_to("persistentVolumeReclaimPolicy", "Retain"), set_to("volumeMode", "Filesystem")),
    rules=(
        at("accessModes", required(), native("accessModes")),
        at("capacity", required(), native("volumeCapacity")),
        at("persistentVolumeReclaimPolicy", one_of("Delete", "Recycle", "Retain", optional=True)),
        if_present(
            "nodeAffinity",
            when(
                is_set("required", pointer=True),
                at("required", apply("NodeSelector")),
                otherwise=[fail_at("required", "required", "must specify required node constraints")],
            ),
        ),
        *ONE_SOURCE,
        when(is_value("persistentVolumeReclaimPolicy", "Recycle"), native("recycledRoot")),
        at("storageClassName", text("dns1123Subdomain")),
        at("volumeMode", one_of_pointer("Block", "Filesystem")),
        if_present("volumeAttributesClassName", required("an empty string is disallowed"), text("dns1123Subdomain")),
        when(
            all_of(is_set("volumeAttributesClassName", pointer=True), is_unset("csi", pointer=True)),
            fail_at("csi", "required", "has to be specified when using volumeAttributesClassName"),
        ),
    ),
    uses=(NODE_SELECTOR, *SOURCE_DEFAULTS),
)

_MOUNT_OPTIONS = "volume.beta.kubernetes.io/mount-options"
#: The sources that do not allow the mount options annotation.
_WITHOUT_OPTIONS = ("hostPath", "flocker", "fc", "flexVolume", "portworxVolume", "scaleIO", "local", "storageos", "csi")

_RULES = (
    at("spec", apply("PersistentVolumeSpec")),
    when(
        all_of(
            is_set(f"metadata.annotations[{_MOUNT_OPTIONS}]", pointer=True),
            *(is_unset(f"spec.{field}", pointer=True) for field in MEMBERS if field not in _WITHOUT_OPTIONS),
        ),
        fail(
            "forbidden",
            "may not specify mount options for this volume type",
            report=f"metadata.annotations.{_MOUNT_OPTIONS}",
        ),
    ),
)

_CSI_FIELDS = (
    "driver", "volumeHandle", "readOnly", "fsType", "volumeAttributes", "controllerPublishSecretRef",
    "nodeStageSecretRef", "nodePublishSecretRef", "nodeExpandSecretRef",
)  # fmt: skip


# An update may add the Secret for expansion, because a volume may have been created before its driver could expand it.
_EXPAND_SECRET = "spec.csi.controllerExpandSecretRef"
_OTHER_SOURCE = any_of(
    *(has_changed(f"spec.{field}") for field in MEMBERS if field != "csi"),
    *(has_changed(f"spec.csi.{field}") for field in _CSI_FIELDS),
    all_of(is_set(f"old:{_EXPAND_SECRET}", pointer=True), has_changed(_EXPAND_SECRET)),
)

_REMOVED = {
    "cephfs": "deprecated in v1.28, non-functional in v1.31+",
    "glusterfs": "deprecated in v1.25, non-functional in v1.26+",
    "photonPersistentDisk": "deprecated in v1.11, non-functional in v1.16+",
    "rbd": "deprecated in v1.28, non-functional in v1.31+",
    "scaleIO": "deprecated in v1.16, non-functional in v1.22+",
}
_RECYCLE = "The Recycle reclaim policy is deprecated. Instead, the recommended approach is to use dynamic provisioning."
_WARNINGS = (
    CLASS_ANNOTATION_WARNING,
    at(
        f"metadata.annotations[{_MOUNT_OPTIONS}]",
        forbidden_pointer('deprecated since v1.31; use "mountOptions" attribute instead'),
    ),
    at(
        "spec",
        at("persistentVolumeReclaimPolicy", when(is_value(".", "Recycle"), fail("invalid", _RECYCLE))),
        at("nodeAffinity.required.nodeSelectorTerms[*]", native("nodeTermWarnings")),
        *(at(field, forbidden_pointer(words)) for field, words in _REMOVED.items()),
        at("storageos", forbidden_pointer("deprecated in v1.22, non-functional in v1.25+"), report="storageOS"),
    ),
)

KIND = Kind(
    group="",
    version="v1",
    kind="PersistentVolume",
    defaults=(set_to("status.phase", "Pending", make=True),),
    types=(PERSISTENT_VOLUME_SPEC,),
    create=(meta_create(namespaced=False), *_RULES),
    update=(
        meta_update(),
        ratchet(*_RULES),
        when(
            _OTHER_SOURCE,
            fail(
                "forbidden",
                "spec.persistentvolumesource is immutable after creation",
                report="spec.persistentvolumesource",
            ),
        ),
        when(
            has_changed("spec.volumeMode"),
            fail("invalid", "field is immutable", report="volumeMode", value_at="spec.volumeMode"),
        ),
        at("spec.nodeAffinity", native("volumeAffinityUpdate")),
        at(
            "spec.volumeAttributesClassName",
            when(
                all_of(is_set("old:.", pointer=True), is_unset(pointer=True)),
                fail("forbidden", "update from non-nil value to nil is forbidden"),
            ),
        ),
    ),
    warnings=_WARNINGS,
    has_status=True,
    prepare_create=(steps.clear("status"), steps.native("volumePending")),
    behavior="volume",
    subresources=(status(meta_update()),),
    returns_deleted=True,
    columns=(
        NAME,
        Column("Capacity", path="spec.capacity.storage", default="0", of="spec.capacity"),
        Column("Access Modes", cell="volume.modes", of="spec.accessModes"),
        Column("Reclaim Policy", path="spec.persistentVolumeReclaimPolicy"),
        Column("Status", cell="volume.phase", of="status.phase"),
        Column("Claim", cell="volume.claim", of="spec.claimRef"),
        Column("StorageClass", "StorageClass of the pv", cell="volume.class"),
        Column(
            "VolumeAttributesClass",
            "VolumeAttributesClass of the pv",
            path="spec.volumeAttributesClassName",
            default="<unset>",
        ),
        Column("Reason", path="status.reason"),
        AGE,
        Column("VolumeMode", path="spec.volumeMode", default="<unset>", priority=1),
    ),
)

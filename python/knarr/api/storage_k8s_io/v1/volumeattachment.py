"""VolumeAttachment: requests that a volume is attached to a node. The driver's own controller attaches the volume
and reports the result."""

from knarr.api._shared.persistent_sources import ONE_SOURCE
from knarr.api._shared.shorthands import UNCHANGED, fail_at, if_present
from knarr.declare import AGE, NAME, Column, Kind, TypeRules, steps
from knarr.declare.kind import status
from knarr.declare.rules import (
    all_of,
    apply,
    at,
    between,
    fail,
    first,
    forbidden,
    forbidden_pointer,
    is_set,
    is_unset,
    is_value,
    meta_create,
    meta_update,
    native,
    not_,
    ratchet,
    required,
    text,
    text_pointer,
    when,
)

_INLINE = "may not be specified in the context of inline volumes"
_EXACTLY_ONE = "must specify exactly one of inlineVolumeSpec and persistentVolumeName"

#: The rules for an inline CSI volume, which has no PersistentVolume.
INLINE_VOLUME = TypeRules(
    "InlineVolumeSpec",
    rules=(
        at("claimRef", forbidden_pointer(_INLINE)),
        at("capacity", forbidden(_INLINE)),
        when(
            is_unset("csi", pointer=True),
            fail_at("csi", "required", "has to be specified in the context of inline volumes"),
        ),
        at("accessModes", required(), native("accessModes")),
        when(
            all_of(is_set("persistentVolumeReclaimPolicy"), not_(is_value("persistentVolumeReclaimPolicy", "Retain"))),
            fail_at(
                "persistentVolumeReclaimPolicy", "forbidden", "may only be Retain in the context of inline volumes"
            ),
        ),
        at("nodeAffinity", forbidden_pointer(_INLINE)),
        *ONE_SOURCE,
        at("storageClassName", forbidden(_INLINE)),
        when(
            not_(is_value("volumeMode", None, "Filesystem")),
            fail_at(
                "volumeMode",
                "forbidden",
                "may not specify volumeMode other than Filesystem in the context of inline volumes",
            ),
        ),
    ),
)

_SOURCE = when(
    all_of(is_set("persistentVolumeName", pointer=True), is_set("inlineVolumeSpec", pointer=True)),
    fail("forbidden", _EXACTLY_ONE),
    otherwise=[
        when(
            all_of(is_unset("persistentVolumeName", pointer=True), is_unset("inlineVolumeSpec", pointer=True)),
            fail("required", _EXACTLY_ONE),
        ),
        when(
            is_value("persistentVolumeName", ""),
            fail_at("persistentVolumeName", "required", "must specify non empty persistentVolumeName"),
        ),
        if_present("inlineVolumeSpec", apply("InlineVolumeSpec")),
    ],
)

_RULES = (
    at("spec.source", _SOURCE),
    at("spec.nodeName", text("dns1123Subdomain", empty=True)),
    at(
        "status",
        at("attachmentMetadata", native("attachedMetadata")),
        *(
            at(field, native("attachmentError"), at("errorCode", between(0, 2**31 - 1)))
            for field in ("attachError", "detachError")
        ),
    ),
    at("spec.source.persistentVolumeName", text_pointer("dns1123Subdomain")),
)

KIND = Kind(
    group="storage.k8s.io",
    version="v1",
    kind="VolumeAttachment",
    types=(INLINE_VOLUME,),
    create=(
        meta_create(namespaced=False),
        *_RULES,
        at("spec.attacher", first(required(), native("attacherName"))),
    ),
    update=(meta_update(), ratchet(at("spec.attacher", native("driverName")), *_RULES), at("spec", UNCHANGED)),
    has_status=True,
    prepare_status=steps.KEEP_METADATA,
    subresources=(status(meta_update(), ratchet(*_RULES)),),
    unconditional_update=False,
    returns_deleted=True,
    columns=(
        NAME,
        Column("Attacher", path="spec.attacher", format="name"),
        Column("PV", path="spec.source.persistentVolumeName"),
        Column("Node", path="spec.nodeName"),
        Column("Attached", path="status.attached", cell="boolean", type="boolean"),
        AGE,
    ),
)

"""StorageClass: which provisioner creates volumes for claims, and how."""

from knarr.api._shared.shorthands import fail_at, has_changed
from knarr.declare import AGE, Column, Kind, set_to
from knarr.declare.columns import NAME
from knarr.declare.rules import at, immutable, meta_create, meta_update, native, one_of, ratchet, required, when

_RULES = (
    at("provisioner", required(), native("provisionerName")),
    native("provisionerParameters"),
    at("reclaimPolicy", one_of("Delete", "Retain", optional=True)),
    at("volumeBindingMode", one_of("Immediate", "WaitForFirstConsumer")),
    at("allowedTopologies", native("allowedTopologies")),
)

KIND = Kind(
    group="storage.k8s.io",
    version="v1",
    kind="StorageClass",
    defaults=(set_to("reclaimPolicy", "Delete"), set_to("volumeBindingMode", "Immediate")),
    create=(meta_create(namespaced=False), *_RULES),
    update=(
        meta_update(),
        ratchet(*_RULES),
        *(
            when(has_changed(field), fail_at(field, "forbidden", f"updates to {field} are forbidden."))
            for field in ("parameters", "provisioner", "reclaimPolicy")
        ),
        at("volumeBindingMode", immutable()),
    ),
    warnings=(at("allowedTopologies[*].matchLabelExpressions[*].key", native("topologyKeyWarning")),),
    columns=(
        Column("Name", NAME.description, cell="storageClass.name", format="name"),
        Column("Provisioner", path="provisioner"),
        Column("ReclaimPolicy", path="reclaimPolicy"),
        Column("VolumeBindingMode", path="volumeBindingMode"),
        Column("AllowVolumeExpansion", path="allowVolumeExpansion", cell="boolean"),
        AGE,
    ),
)

"""StorageClass: which provisioner creates volumes for claims, and how."""

from knarr.api._shared.shorthands import UNCHANGED
from knarr.declare import AGE, Column, Kind, set_to
from knarr.declare.columns import NAME
from knarr.declare.rules import at, meta_create, meta_update, native, one_of, ratchet, required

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
        *(at(field, UNCHANGED) for field in ("provisioner", "parameters", "reclaimPolicy", "volumeBindingMode")),
    ),
    warnings=(at("allowedTopologies[*].matchLabelExpressions[*].key", native("topologyKeyWarning")),),
    behavior="storageClass",
    returns_deleted=True,
    columns=(
        NAME,
        Column("Provisioner", path="provisioner"),
        Column("ReclaimPolicy", path="reclaimPolicy"),
        Column("VolumeBindingMode", path="volumeBindingMode"),
        Column("AllowVolumeExpansion", path="allowVolumeExpansion", cell="boolean"),
        AGE,
    ),
)

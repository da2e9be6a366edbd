"""VolumeAttributesClass: a driver's volume settings that can be changed while a volume is in use."""

from knarr.declare import AGE, NAME, Column, Kind
from knarr.declare.rules import at, immutable, meta_create, meta_update, native

_RULES = (at("driverName", native("provisioner")), at("parameters", native("storageParameters", required=True)))
_IMMUTABLE = "updates to {field} are forbidden."

KIND = Kind(
    group="storage.k8s.io",
    version="v1",
    kind="VolumeAttributesClass",
    create=(meta_create(namespaced=False), *_RULES),
    update=(
        meta_update(),
        at("driverName", immutable(_IMMUTABLE, forbidden=True)),
        at("parameters", immutable(_IMMUTABLE, forbidden=True)),
        *_RULES,
    ),
    returns_deleted=True,
    columns=(NAME, Column("DriverName", path="driverName"), AGE),
)

"""CSINode: the storage drivers on a node."""

from knarr.declare import AGE, NAME, Column, Kind, steps
from knarr.declare.rules import at, meta_create, meta_update, native

_DRIVERS = at("spec.drivers", native("csiNodeDrivers"))

KIND = Kind(
    group="storage.k8s.io",
    version="v1",
    kind="CSINode",
    create=(meta_create(namespaced=False), _DRIVERS),
    update=(meta_update(), _DRIVERS),
    has_status=True,
    prepare_create=(steps.native("noDrivers"),),
    prepare_update=(steps.native("noDrivers"),),
    unconditional_update=False,
    returns_deleted=True,
    columns=(
        NAME,
        Column(
            "Drivers",
            "Drivers indicates the number of CSI drivers registered on the node",
            path="spec.drivers",
            cell="count",
            type="integer",
        ),
        AGE,
    ),
)

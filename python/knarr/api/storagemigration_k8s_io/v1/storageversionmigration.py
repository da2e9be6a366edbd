"""StorageVersionMigration: asks the controllers to rewrite all objects of a resource in its storage version."""

from dataclasses import replace

from knarr.api._shared.conditions import CONDITIONS
from knarr.declare import NAME, Column, Kind, steps
from knarr.declare.kind import status
from knarr.declare.rules import at, first, immutable, meta_create, meta_update, native, required, text

_RESOURCE = at(
    "spec.resource",
    at("resource", first(required("resource is required to be set"), text("dns1035Label"))),
    at("group", text("dns1123Subdomain")),
)
_STATUS = at(
    "status",
    at("resourceVersion", native("migrationResourceVersion")),
    CONDITIONS,
    at("resourceVersion", immutable(once_set=True)),
    native("migrationOutcome"),
)

KIND = Kind(
    group="storagemigration.k8s.io",
    version="v1",
    kind="StorageVersionMigration",
    create=(meta_create(namespaced=False), _RESOURCE),
    update=(_RESOURCE, meta_update(), at("spec", immutable())),
    has_status=True,
    prepare_status=steps.KEEP_METADATA,
    subresources=(status(meta_update(), _STATUS),),
    columns=(
        replace(NAME, format=""),
        Column("Resource", "GroupResource to migrate", cell="migration.resource"),
        Column("Status", "Status of the migration", cell="migration.status"),
    ),
    unconditional_update=False,
)

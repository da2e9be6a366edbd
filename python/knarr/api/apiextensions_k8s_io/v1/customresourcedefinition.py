"""CustomResourceDefinition: defines a custom kind, which the server then serves (apiserver/crds)."""

from knarr.declare import AGE, NAME, Column, Kind, native_default, steps
from knarr.declare.kind import status
from knarr.declare.rules import at, meta_create, meta_update, native

KIND = Kind(
    group="apiextensions.k8s.io",
    version="v1",
    kind="CustomResourceDefinition",
    defaults=(native_default("definition"),),
    create=(meta_create(namespaced=False, finalizers="any"), native("definition")),
    update=(meta_update(finalizers="any"), native("definition")),
    warnings=(native("definitionWarnings"),),
    has_status=True,
    generation=("spec",),
    prepare_create=(steps.native("storedVersions"),),
    prepare_update=(steps.native("storedVersions"),),
    subresources=(status(meta_update(finalizers="any"), at("status.acceptedNames", native("definitionNames"))),),
    columns=(
        NAME,
        Column("Scope", "Cluster/Namespaced", path="spec.scope"),
        Column("Versions", "Served versions", cell="definition.versions"),
        Column("Created At", AGE.description, path="metadata.creationTimestamp", type="date"),
        Column("Group", "API group", path="spec.group", priority=1),
        Column("Kind", "CustomResource kind", path="spec.names.kind", priority=1),
        Column("ShortNames", "Short names", cell="definition.shortNames", priority=1),
        Column("Established", "Established status", cell="definition.established", type="boolean", priority=1),
    ),
    behavior="definition",
    unconditional_update=False,
)

"""CustomResourceDefinition: defines a custom kind, which the server then serves (apiserver/crds)."""

from knarr.declare import Kind, native_default, steps
from knarr.declare.kind import status
from knarr.declare.rules import at, meta_create, meta_update, native

KIND = Kind(
    group="apiextensions.k8s.io",
    version="v1",
    kind="CustomResourceDefinition",
    defaults=(native_default("definition"),),
    create=(meta_create(namespaced=False, finalizers="any"), native("definition")),
    update=(meta_update(finalizers="any"), native("definition")),
    has_status=True,
    generation=("spec",),
    prepare_create=(steps.native("storedVersions"),),
    prepare_update=(steps.native("storedVersions"),),
    subresources=(status(meta_update(finalizers="any"), at("status.acceptedNames", native("definitionNames"))),),
    columns=(),
    behavior="definition",
    unconditional_update=False,
)

"""Namespace: a scope for names. A deleted namespace disappears once it is empty."""

from knarr.api._shared.shorthands import field_defaults
from knarr.declare import AGE, NAME, Column, Kind, Selectable, Subresource, native_default, steps
from knarr.declare.kind import status
from knarr.declare.rules import at, fail, is_set, is_value, meta_create, meta_update, native, not_, when

_PHASE = at(
    "status.Phase",
    when(
        is_set("$.metadata.deletionTimestamp"),
        when(
            not_(is_value("$.status.phase", "Terminating")),
            fail("invalid", "may only be 'Terminating' if `deletionTimestamp` is not empty", value_at="$.status.phase"),
        ),
        otherwise=[
            when(
                not_(is_value("$.status.phase", "Active")),
                fail("invalid", "may only be 'Active' if `deletionTimestamp` is empty", value_at="$.status.phase"),
            )
        ],
    ),
)

KIND = Kind(
    group="",
    version="v1",
    kind="Namespace",
    defaults=(native_default("namespaceLabel"),),
    types=(field_defaults("NamespaceStatus", phase="Active"),),
    create=(meta_create("dns1123Label", namespaced=False), at("spec.finalizers", native("finalizers"))),
    update=(meta_update(),),
    has_status=True,
    prepare_create=(
        steps.overwrite("status", {"phase": "Active"}),
        steps.native("namespaceFinalizer"),
    ),
    prepare_update=(steps.keep("spec.finalizers"),),
    subresources=(
        status(meta_update(), _PHASE),
        Subresource(
            "finalize",
            ("update",),
            update=(meta_update(), at("spec.finalizers", native("finalizers", each=True))),
            changes=("spec.finalizers",),
        ),
    ),
    selectable=(Selectable("status.phase"),),
    behavior="namespace",
    returns_deleted=True,
    columns=(
        NAME,
        Column("Status", "The status of the namespace", path="status.phase"),
        AGE,
    ),
)

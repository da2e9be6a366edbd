"""ResourceSlice: devices that a driver has found, on one or several nodes."""

from knarr.api._shared.device import bounded_list
from knarr.api._shared.scheduling import NODE_SELECTOR_TERM
from knarr.api._shared.shorthands import fail_at, has_changed
from knarr.declare import AGE, NAME, Column, Kind, Selectable, steps
from knarr.declare.rules import apply, at, between, immutable, meta_create, meta_update, native, text, when

_SPEC = at(
    "spec",
    at("driver", native("driverName")),
    at(
        "pool",
        at("name", native("devicePool")),
        at("resourceSliceCount", between(1, zero=True, detail="must be greater than zero")),
        at("generation", between(0, detail="must be greater than or equal to zero")),
    ),
    at("nodeName", text("dns1123Subdomain")),
    at(
        "nodeSelector.nodeSelectorTerms[*]",
        apply("NodeSelectorTerm"),
        at("matchExpressions[*].values[*]", text("labelValue")),
    ),
    native("sliceNodes"),
    bounded_list(
        "devices",
        128,
        at("name", text("dns1123Label", empty=True)),
        at("attributes{key}", native("deviceAttributeName")),
        at("attributes", native("deviceAttributes")),
        at("capacity{key}", native("deviceAttributeName")),
        key="name",
    ),
)
_DROP = steps.native("disabledDeviceFields")

KIND = Kind(
    group="resource.k8s.io",
    version="v1",
    kind="ResourceSlice",
    types=(NODE_SELECTOR_TERM,),
    create=(meta_create(namespaced=False), _SPEC),
    update=(
        meta_update(),
        _SPEC,
        *(at(f"spec.{field}", immutable()) for field in ("pool.name", "driver")),
        when(has_changed("spec.nodeName"), fail_at("spec.nodeName", "invalid", "field is immutable")),
    ),
    generation=("spec",),
    prepare_create=(_DROP,),
    prepare_update=(_DROP,),
    selectable=(Selectable("spec.nodeName"), Selectable("spec.driver")),
    columns=(
        NAME,
        Column("Node", path="spec.nodeName"),
        Column("Driver", path="spec.driver"),
        Column("Pool", path="spec.pool.name"),
        AGE,
    ),
)

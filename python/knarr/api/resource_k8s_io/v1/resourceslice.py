"""ResourceSlice: devices that a driver has found, on one or several nodes."""

from knarr.api._shared.device import BINDING_CONDITIONS, LABEL_NAME, TAINT, bounded_list, within_limit
from knarr.api._shared.scheduling import NODE_SELECTOR
from knarr.api._shared.shorthands import fail_at, has_changed, if_present
from knarr.declare import AGE, NAME, Column, Kind, Selectable
from knarr.declare.rules import (
    all_of,
    apply,
    at,
    between,
    count_of,
    fail,
    first,
    forbidden_pointer,
    immutable,
    is_set,
    is_value,
    meta_create,
    meta_update,
    name,
    native,
    ratchet,
    required,
    text,
    unique,
    when,
)

_NODES = (at("nodeName", text("dns1123Subdomain")), if_present("nodeSelector", apply("NodeSelector")))
_COUNTERS = within_limit("counters", 32, required(), native("deviceCounterKeys"))
_NOT_PER_DEVICE = (
    "`nodeName`, `nodeSelector` and `allNodes` can only be set if `perDeviceNodeSelection` is set to true in the "
    "ResourceSlice spec"
)

_DEVICE = (
    LABEL_NAME,
    native("deviceAttributeCount"),
    at("attributes", native("deviceAttributeKeys")),
    at("attributes", native("deviceAttributes")),
    at("capacity", native("deviceAttributeKeys")),
    when(
        is_value("allowMultipleAllocations", True),
        at("capacity{*}", native("deviceRequestPolicy")),
        otherwise=[at("capacity{*}.requestPolicy", forbidden_pointer("allowMultipleAllocations must be true"))],
    ),
    bounded_list("taints", 16, *TAINT),
    bounded_list("consumesCounters", 2, at("counterSet", name("shortName")), _COUNTERS, key="counterSet"),
    when(
        is_value("$.spec.perDeviceNodeSelection", True),
        *_NODES,
        native("deviceNodes"),
        otherwise=[
            when(
                count_of(("nodeName", "nodeSelector", "allNodes"), 1),
                fail("invalid", _NOT_PER_DEVICE, value_at="nothing"),
            )
        ],
    ),
    *BINDING_CONDITIONS,
)

_SPEC = at(
    "spec",
    at("driver", native("driverName")),
    at(
        "pool",
        at("name", native("devicePool")),
        at("resourceSliceCount", between(1, zero=True, detail="must be greater than zero")),
        at("generation", between(0, detail="must be greater than or equal to zero")),
    ),
    *_NODES,
    native("sliceNodes"),
    when(
        all_of(is_set("sharedCounters"), is_set("devices")),
        fail("invalid", "only one of `sharedCounters` or `devices` is allowed", value=""),
    ),
    at("devices", first(native("deviceCount"), when(is_set(), at("[*]", *_DEVICE), unique("name")))),
    bounded_list("sharedCounters", 8, at("name", name("shortName")), _COUNTERS, key="name"),
)

KIND = Kind(
    group="resource.k8s.io",
    version="v1",
    kind="ResourceSlice",
    types=(NODE_SELECTOR,),
    create=(meta_create(namespaced=False), _SPEC),
    update=(
        meta_update(),
        ratchet(_SPEC),
        *(at(f"spec.{field}", immutable()) for field in ("pool.name", "driver")),
        when(has_changed("spec.nodeName"), fail_at("spec.nodeName", "invalid", "field is immutable")),
    ),
    generation=("spec",),
    warnings=(at("spec.driver", native("deviceDriverWarning")),),
    behavior="deviceTaints",
    returns_deleted=True,
    selectable=(Selectable("spec.nodeName"), Selectable("spec.driver"), Selectable("spec.pool.name")),
    columns=(
        NAME,
        Column("Node", path="spec.nodeName"),
        Column("Driver", path="spec.driver"),
        Column("Pool", path="spec.pool.name"),
        AGE,
    ),
)

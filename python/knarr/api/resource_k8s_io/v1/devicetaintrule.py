"""DeviceTaintRule: a taint for the devices that it selects."""

from knarr.api._shared.conditions import CONDITIONS
from knarr.api._shared.device import TAINT
from knarr.api._shared.shorthands import if_present
from knarr.declare import AGE, NAME, Column, Kind, steps
from knarr.declare.kind import status
from knarr.declare.rules import at, at_most, meta_create, meta_update, native, text_pointer

_SPEC = at(
    "spec",
    at(
        "deviceSelector",
        if_present("driver", native("driverName")),
        if_present("pool", native("devicePool")),
        at("device", text_pointer("dns1123Label")),
    ),
    at("taint", *TAINT),
)

KIND = Kind(
    group="resource.k8s.io",
    version="v1",
    kind="DeviceTaintRule",
    create=(meta_create(namespaced=False), _SPEC),
    update=(meta_update(), _SPEC),
    unconditional_update=False,
    generation=("spec",),
    behavior="deviceTaints",
    has_status=True,
    prepare_status=steps.KEEP_METADATA,
    subresources=(status(meta_update(), at("status", CONDITIONS, at("conditions", at_most(8)))),),
    columns=(
        NAME,
        Column("Key", path="spec.taint.key"),
        Column("Value", path="spec.taint.value"),
        Column("Effect", path="spec.taint.effect"),
        Column("TimeAdded", path="spec.taint.timeAdded", cell="since"),
        AGE,
    ),
)

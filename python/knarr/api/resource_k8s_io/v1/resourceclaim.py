"""ResourceClaim: a request for devices. knarr allocates none, so a pod with a claim stays Pending, unless another
scheduler binds it."""

from knarr.api._shared.device import CLAIM, CONFIGURATION, REQUESTS, bounded_list
from knarr.api._shared.scheduling import NODE_SELECTOR_TERM
from knarr.api._shared.shorthands import fail_at, if_present
from knarr.declare import AGE, NAME, Column, Kind, steps
from knarr.declare.kind import status
from knarr.declare.rules import (
    all_of,
    apply,
    at,
    at_most,
    immutable,
    is_set,
    is_unset,
    meta_create,
    meta_update,
    native,
    one_of,
    required,
    text,
    unique,
    when,
)

_DEVICE = (
    at("driver", native("driverName")),
    at("pool", native("devicePool")),
    at("device", text("dns1123Label", empty=True)),
)

_ALLOCATION = (
    at(
        "devices",
        bounded_list("results", 32, at("request", native("deviceRequestRef")), *_DEVICE),
        bounded_list(
            "config", 64, at("source", one_of("FromClaim", "FromClass", required=True)), REQUESTS, CONFIGURATION
        ),
    ),
    at("nodeSelector.nodeSelectorTerms[*]", apply("NodeSelectorTerm")),
)

_STATUS = at(
    "status",
    at(
        "reservedFor",
        at("[*]", at("resource", required()), at("name", required()), at("uid", required())),
        at_most(256),
        unique("uid", report="uid"),
    ),
    at(
        "devices[*]",
        *_DEVICE,
        at("conditions", at_most(8)),
        if_present("data", native("deviceParameters")),
        at("networkData", at("interfaceName", at_most(256)), at("hardwareAddress", at_most(128))),
    ),
    native("allocatedDevices"),
    when(
        all_of(is_set("reservedFor"), is_unset("allocation", pointer=True)),
        fail_at("reservedFor", "forbidden", "may not be specified when `allocated` is not set"),
    ),
    when(
        all_of(is_set("allocation", pointer=True), is_set("old:allocation", pointer=True)),
        at("allocation", immutable()),
        otherwise=[if_present("allocation", *_ALLOCATION)],
    ),
)

_DROP = steps.native("disabledDeviceFields")

KIND = Kind(
    group="resource.k8s.io",
    version="v1",
    kind="ResourceClaim",
    types=(CLAIM, NODE_SELECTOR_TERM),
    create=(meta_create(), at("spec.devices", apply("DeviceClaim"))),
    update=(meta_update(), at("spec", immutable()), at("spec.devices", apply("DeviceClaim"))),
    has_status=True,
    prepare_create=(_DROP,),
    prepare_update=(_DROP,),
    prepare_status=(*steps.KEEP_METADATA, _DROP),
    subresources=(status(meta_update(), _STATUS),),
    columns=(
        NAME,
        Column(
            "State", "A summary of the current state (allocated, pending, reserved, etc.).", cell="resourceclaim.state"
        ),
        AGE,
    ),
)

"""ResourceClaim: a request for devices. The scheduler allocates the devices, and reserves the claim for pods."""

from knarr.api._shared.conditions import CONDITIONS
from knarr.api._shared.device import BINDING_CONDITIONS, CLAIM, CONFIGURATION, REQUESTS, bounded_list, within_limit
from knarr.api._shared.scheduling import NODE_SELECTOR
from knarr.api._shared.shorthands import UNCHANGED, fail_at, has_changed, if_present
from knarr.declare import AGE, NAME, Column, Kind, steps
from knarr.declare.kind import status
from knarr.declare.rules import (
    all_of,
    apply,
    at,
    at_most,
    fail,
    is_set,
    is_unset,
    meta_create,
    meta_update,
    native,
    one_of,
    ratchet,
    required,
    text,
    unique,
    when,
)

_DEVICE = (at("device", text("dns1123Label", empty=True)), at("shareID", native("deviceShare")))

_RESULT = (
    at("request", native("deviceRequestRef")),
    at("driver", native("deviceDriver")),
    at("pool", native("allocatedPool")),
    *_DEVICE,
    *BINDING_CONDITIONS,
    at("tolerations[*]", apply("DeviceToleration")),
)

_ALLOCATION = (
    at(
        "devices",
        bounded_list("results", 32, *_RESULT),
        bounded_list(
            "config", 64, at("source", one_of("FromClaim", "FromClass", required=True)), REQUESTS, CONFIGURATION
        ),
    ),
    if_present("nodeSelector", apply("NodeSelector")),
)

_DEVICE_STATUS = at(
    "status.devices[*]",
    at("driver", native("driverName")),
    at("pool", native("devicePool")),
    *_DEVICE,
    at("conditions", at_most(8)),
    CONDITIONS,
    if_present("data", native("deviceParameters")),
    at(
        "networkData",
        at("interfaceName", at_most(256)),
        at("hardwareAddress", at_most(128)),
        within_limit("ips", 16, at("[*]", native("deviceAddress")), unique()),
    ),
)

_MODIFIED = fail("invalid", "field cannot be modified once set", value_at="nothing")

_STATUS = at(
    "status",
    bounded_list("reservedFor", 256, *(at(field, required()) for field in ("resource", "name", "uid")), key="uid"),
    native("allocatedDevices"),
    when(
        all_of(is_set("reservedFor"), is_unset("allocation", pointer=True)),
        fail_at("reservedFor", "forbidden", "may not be specified when `allocated` is not set"),
    ),
    when(
        all_of(is_set("allocation", pointer=True), is_set("old:allocation", pointer=True)),
        when(has_changed("allocation"), at("allocation", _MODIFIED)),
        otherwise=[if_present("allocation", *_ALLOCATION)],
    ),
)


KIND = Kind(
    group="resource.k8s.io",
    version="v1",
    kind="ResourceClaim",
    types=(CLAIM, NODE_SELECTOR),
    create=(meta_create(), at("spec.devices", apply("DeviceClaim"))),
    update=(meta_update(), at("spec", UNCHANGED)),
    has_status=True,
    returns_deleted=True,
    prepare_status=(*steps.KEEP_METADATA, steps.native("deallocatedDevices")),
    subresources=(status(meta_update(), _STATUS, native("claimConsumers"), ratchet(_DEVICE_STATUS)),),
    columns=(
        NAME,
        Column(
            "State", "A summary of the current state (allocated, pending, reserved, etc.).", cell="resourceclaim.state"
        ),
        AGE,
    ),
)

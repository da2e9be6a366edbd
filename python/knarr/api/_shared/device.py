"""The common parts of device claims and classes. The expressions that select devices are stored unchanged, for the
component that allocates devices."""

from knarr.api._shared.shorthands import fail_at, if_present
from knarr.declare import TypeRules, set_to
from knarr.declare.json import Node
from knarr.declare.rules import (
    all_of,
    apply,
    at,
    at_most,
    fail,
    first,
    is_set,
    is_unset,
    is_value,
    less,
    name,
    native,
    one_of,
    required,
    text,
    unique,
    when,
)

_EXPRESSION_MAX = 10 * 1024
_EMPTY = (
    "compilation failed: ERROR: <input>:1:0: Syntax error: mismatched input '<EOF>' expecting "
    "{'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, STRING, BYTES, IDENTIFIER}"
)
_EXPRESSION = when(is_set(), at_most(_EXPRESSION_MAX), otherwise=[fail("invalid", _EMPTY, value="")])
_EFFECTS = ("NoExecute", "NoSchedule")


def bounded_list(path: str, limit: int, *rules: Node, key: str = "") -> Node:
    """Validate a list of at most `limit` items. If `key` is given, that field must be unique."""
    return at(path, at("[*]", *rules), at_most(limit), *((unique(key, report=key),) if key else ()))


#: A list of references to requests, by name.
REQUESTS = at("requests", at("[*]", native("deviceRequestRef")), at_most(32), unique())

SELECTORS = bounded_list("selectors", 32, at("cel", first(required(pointer=True), at("expression", _EXPRESSION))))

#: Validates opaque, driver-specific configuration.
CONFIGURATION = at(
    "opaque",
    required(pointer=True),
    when(is_set(pointer=True), at("driver", native("driverName")), at("parameters", native("deviceParameters"))),
)

TOLERATION = TypeRules(
    "DeviceToleration",
    type="io.k8s.api.resource.v1.DeviceToleration",
    defaults=(set_to("operator", "Equal", zero=True),),
    rules=(
        at("key", text("qualifiedName")),
        when(
            all_of(is_value("operator", "Exists"), is_set("value")),
            fail_at("value", "invalid", "must be empty for operator `Exists`"),
        ),
        when(is_value("operator", "Equal"), at("value", text("labelValue"))),
        at("operator", one_of("Equal", "Exists", required=True)),
        at("effect", one_of(*_EFFECTS, optional=True)),
    ),
)


def _count_defaults(type_: str) -> TypeRules:
    """Default a device request to exactly one device."""
    return TypeRules(
        f"{type_}.default",
        type=f"io.k8s.api.resource.v1.{type_}",
        defaults=(
            set_to("allocationMode", "ExactCount", zero=True),
            set_to("count", 1, when=is_value("allocationMode", "ExactCount"), zero=True),
        ),
    )


DEVICES = TypeRules(
    "RequestedDevices",
    rules=(
        at("deviceClassName", name()),
        SELECTORS,
        when(
            all_of(is_value("allocationMode", "All"), is_set("count", pointer=True)),
            fail_at("count", "invalid", "must not be specified when allocationMode is 'All'"),
        ),
        when(
            all_of(is_value("allocationMode", "ExactCount"), less("count", 1)),
            fail_at("count", "invalid", "must be greater than zero"),
        ),
        at("allocationMode", one_of("All", "ExactCount")),
        at("tolerations[*]", apply("DeviceToleration")),
    ),
    uses=(TOLERATION, _count_defaults("ExactDeviceRequest"), _count_defaults("DeviceSubRequest")),
)

_EXACTLY_ONE = "exactly one of `exactly` or `firstAvailable` is required"

CLAIM = TypeRules(
    "DeviceClaim",
    rules=(
        bounded_list(
            "requests",
            32,
            at("name", text("dns1123Label", empty=True)),
            at("firstAvailable", when(is_set(), at_most(8), unique("name", report="name"))),
            at("firstAvailable[*]", at("name", text("dns1123Label", empty=True)), apply("RequestedDevices")),
            if_present("exactly", apply("RequestedDevices")),
            when(all_of(is_unset("exactly", pointer=True), is_unset("firstAvailable")), fail("required", _EXACTLY_ONE)),
            when(
                all_of(is_set("exactly", pointer=True), is_set("firstAvailable")),
                fail("invalid", f"{_EXACTLY_ONE}, but multiple fields are set", value_at="nothing"),
            ),
            key="name",
        ),
        bounded_list(
            "constraints",
            32,
            REQUESTS,
            when(
                is_set("matchAttribute", pointer=True),
                at("matchAttribute", native("deviceAttributeName", full=True)),
                otherwise=[
                    when(
                        is_set("distinctAttribute", pointer=True),
                        at("distinctAttribute", native("deviceAttributeName", full=True)),
                        otherwise=[fail_at("matchAttribute", "required")],
                    )
                ],
            ),
        ),
        bounded_list("config", 32, REQUESTS, CONFIGURATION),
    ),
    uses=(DEVICES,),
)

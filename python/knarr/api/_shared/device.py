"""The common parts of the kinds for devices."""

from knarr.api._shared.shorthands import fail_at, if_present
from knarr.declare import TypeRules, set_to
from knarr.declare.json import Node
from knarr.declare.rules import (
    all_of,
    apply,
    at,
    at_most,
    count_of,
    entries,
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
_EFFECTS = ("NoExecute", "NoSchedule", "None")


def within_limit(path: str, limit: int, *rules: Node) -> Node:
    """Reject a list or map that has more than `limit` entries. Otherwise apply `rules` to it."""
    return at(path, when(entries(".", limit + 1), at_most(limit), otherwise=rules))


def bounded_list(path: str, limit: int, *rules: Node, key: str = "") -> Node:
    """Validate a list of at most `limit` items. If `key` is given, that field must be unique."""
    return within_limit(path, limit, at("[*]", *rules), *((unique(key, show="item"),) if key else ()))


#: A list of references to requests, by name.
REQUESTS = within_limit("requests", 32, at("[*]", native("deviceRequestRef")), unique())

LABEL_NAME = at("name", text("dns1123Label", empty=True))

TAINT = (
    at("key", text("qualifiedName", empty=True)),
    at("value", text("labelValue")),
    at("effect", one_of(*_EFFECTS, required=True)),
)


def _binding_conditions(field: str, other: str) -> tuple[Node, ...]:
    missing = fail("invalid", f"{field} are required to use {other}", value_at="nothing")
    return (
        bounded_list(field, 4, text("qualifiedName", empty=True)),
        at(field, unique()),
        when(all_of(is_unset(field), is_set(other)), at(field, missing)),
    )


BINDING_CONDITIONS = (
    *_binding_conditions("bindingConditions", "bindingFailureConditions"),
    *_binding_conditions("bindingFailureConditions", "bindingConditions"),
    native("deviceBindingOverlap"),
)

SELECTORS = bounded_list("selectors", 32, at("cel", first(required(pointer=True), at("expression", _EXPRESSION))))

#: Validates opaque, driver-specific configuration.
CONFIGURATION = at(
    "opaque",
    required(pointer=True),
    when(is_set(pointer=True), at("driver", native("deviceDriver")), at("parameters", native("deviceParameters"))),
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
_NO_ATTRIBUTE = 'exactly one of "matchAttribute" or "distinctAttribute" is required, but multiple fields are set'
_ATTRIBUTES = ("matchAttribute", "distinctAttribute")

_REQUEST = first(
    when(all_of(is_unset("exactly", pointer=True), is_unset("firstAvailable")), fail("required", _EXACTLY_ONE)),
    when(
        all_of(is_set("exactly", pointer=True), is_set("firstAvailable")),
        fail("invalid", f"{_EXACTLY_ONE}, but multiple fields are set", value_at="nothing"),
    ),
    if_present("exactly", at("deviceClassName", name()), apply("RequestedDevices")),
    bounded_list(
        "firstAvailable", 8, LABEL_NAME, at("deviceClassName", name("longName")), apply("RequestedDevices"), key="name"
    ),
)

CLAIM = TypeRules(
    "DeviceClaim",
    rules=(
        bounded_list("requests", 32, LABEL_NAME, _REQUEST, key="name"),
        native("deviceSelectors"),
        bounded_list(
            "constraints",
            32,
            REQUESTS,
            *(if_present(field, native("deviceAttributeName", full=True)) for field in _ATTRIBUTES),
            when(count_of(_ATTRIBUTES, 1), otherwise=[fail("required", _NO_ATTRIBUTE)]),
        ),
        bounded_list("config", 32, REQUESTS, CONFIGURATION),
    ),
    uses=(DEVICES,),
)

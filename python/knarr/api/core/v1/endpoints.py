"""Endpoints: the addresses behind a Service in one object (replaced by EndpointSlice)."""

from knarr.api._shared.shorthands import fail_at, field_defaults, unless_unchanged
from knarr.declare import AGE, NAME, Column, Kind
from knarr.declare.json import Nodes
from knarr.declare.rules import (
    all_of,
    at,
    between,
    entries,
    fail,
    is_unset,
    meta_create,
    meta_update,
    native,
    one_of,
    ratchet,
    text,
    when,
)

_ADDRESS: Nodes = (
    at("ip", native("endpointAddress")),
    at("hostname", text("dns1123Label")),
    at("nodeName", text("dns1123Subdomain")),
)
_SUBSETS = at(
    "subsets[*]",
    when(
        all_of(is_unset("addresses"), is_unset("notReadyAddresses")),
        fail("required", "must specify `addresses` or `notReadyAddresses`"),
    ),
    at("addresses[*]", *_ADDRESS),
    at("notReadyAddresses[*]", *_ADDRESS),
    when(entries("ports", 2), at("ports[*]", when(is_unset("name"), fail_at("name", "required")))),
    at(
        "ports[*]",
        at("name", text("dns1123Label")),
        at("port", between(1, 65535, zero=True)),
        at("protocol", one_of("SCTP", "TCP", "UDP", required=True)),
        at("appProtocol", text("qualifiedName")),
    ),
)
# Validate `subsets` only if it changed, so that objects stored before a rule existed can still be updated.
_UNLESS_UNCHANGED = unless_unchanged("subsets", ratchet(_SUBSETS))
_DEPRECATED = fail("invalid", "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice")

KIND = Kind(
    group="",
    version="v1",
    kind="Endpoints",
    types=(field_defaults("EndpointPort", protocol="TCP"),),
    create=(meta_create(), _SUBSETS),
    update=(meta_update(), _UNLESS_UNCHANGED),
    warnings=(_DEPRECATED,),
    create_on_update=True,
    columns=(
        NAME,
        Column("Endpoints", of="subsets", cell="endpoints.endpoints"),
        AGE,
    ),
)

"""EndpointSlice: some of the addresses behind a Service."""

from knarr.api._shared.shorthands import UNCHANGED, unless_unchanged
from knarr.declare import AGE, NAME, Column, Kind, TypeRules, set_to
from knarr.declare.rules import (
    at,
    at_most,
    first,
    meta_create,
    meta_update,
    native,
    one_of,
    ratchet,
    text,
    unique,
)

_PORTS = at(
    "ports",
    at_most(20_000),
    at(
        "[*]",
        at("name", text("dns1123Label")),
        at("protocol", one_of("SCTP", "TCP", "UDP", required=True)),
        at("appProtocol", text("qualifiedName")),
    ),
    unique("name", report="name"),
)
_ENDPOINTS = first(
    at("endpoints", at_most(1_000)),
    native("sliceEndpoints"),
)
_TYPE = at("addressType", one_of("FQDN", "IPv4", "IPv6", required=True))

KIND = Kind(
    group="discovery.k8s.io",
    version="v1",
    kind="EndpointSlice",
    types=(
        TypeRules(
            "discovery.EndpointPort.default",
            type="io.k8s.api.discovery.v1.EndpointPort",
            defaults=(set_to("name", ""), set_to("protocol", "TCP")),
        ),
    ),
    create=(meta_create(), _TYPE, _PORTS, _ENDPOINTS),
    update=(
        meta_update(),
        meta_create(),
        _TYPE,
        _PORTS,
        unless_unchanged("endpoints", ratchet(_ENDPOINTS)),
        at("addressType", UNCHANGED),
    ),
    generation=("addressType", "endpoints", "ports"),
    columns=(
        NAME,
        Column("AddressType", path="addressType"),
        Column("Ports", of="ports", cell="endpointslice.ports"),
        Column("Endpoints", of="endpoints", cell="endpointslice.endpoints"),
        AGE,
    ),
)

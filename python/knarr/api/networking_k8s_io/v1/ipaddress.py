"""IPAddress: records who owns a cluster IP, and is named after that IP. A controller creates one per Service."""

from knarr.api._shared.shorthands import UNCHANGED
from knarr.declare import NAME, Column, Kind
from knarr.declare.rules import at, is_set, meta_create, meta_update, name, required, text, when

_PARENT = at(
    "spec.parentRef",
    required(pointer=True),
    when(
        is_set(pointer=True),
        at("group", text("dns1123Subdomain")),
        at("resource", name("pathSegment")),
        at("name", name("pathSegment")),
        at("namespace", text("pathSegment")),
    ),
)

KIND = Kind(
    group="networking.k8s.io",
    version="v1",
    kind="IPAddress",
    create=(meta_create("ip", namespaced=False), _PARENT),
    update=(meta_update(), _PARENT, at("spec.parentRef", UNCHANGED)),
    behavior="ipAddress",
    columns=(NAME, Column("ParentRef", of="spec.parentRef", cell="ipaddress.parent")),
)

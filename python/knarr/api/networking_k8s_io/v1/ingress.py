"""Ingress: routes requests for a host and path to a Service. It needs an ingress controller, such as the one
that `knarr ingress enable` installs."""

from knarr.api._shared.reference import OBJECT_REFERENCE
from knarr.api._shared.shorthands import fail_at, if_present, on_create
from knarr.declare import AGE, NAME, Column, Kind, TypeRules
from knarr.declare.kind import status
from knarr.declare.rules import (
    all_of,
    apply,
    at,
    between,
    contains,
    ends,
    fail,
    is_set,
    is_unset,
    is_value,
    meta_create,
    meta_update,
    name,
    native,
    not_,
    one_of,
    ratchet,
    required,
    starts,
    text,
    text_pointer,
    when,
)

_SERVICE = (
    at("service.name", name("dns1123Label")),
    when(
        all_of(is_set("service.port.name"), not_(is_value("service.port.number", None, 0))),
        fail("invalid", "cannot set both port name & port number", value=""),
        otherwise=[
            when(
                all_of(is_unset("service.port.name"), is_value("service.port.number", None, 0)),
                fail("required", "port name or number is required"),
                otherwise=[
                    at("service.port.name", text("portName")),
                    at("service.port.number", when(not_(is_value(".", 0)), between(1, 65535))),
                ],
            )
        ],
    ),
)

BACKEND = TypeRules(
    "IngressBackend",
    rules=(
        when(
            all_of(is_set("resource", pointer=True), is_set("service", pointer=True)),
            fail("invalid", "cannot set both resource and service backends", value=""),
            otherwise=[
                if_present("resource", apply("ObjectReference")),
                when(is_set("service", pointer=True), *_SERVICE),
                when(
                    all_of(is_unset("resource", pointer=True), is_unset("service", pointer=True)),
                    fail("invalid", "resource or service backend is required", value=""),
                ),
            ],
        ),
    ),
    uses=(OBJECT_REFERENCE,),
)

_ABSOLUTE = when(not_(starts(".", "/")), fail("invalid", "must be an absolute path"))
_NORMALIZED_PATH = (
    _ABSOLUTE,
    *(
        when(contains(".", part), fail("invalid", f"must not contain '{part}'"))
        for part in ("//", "/./", "/../", "%2f", "%2F")
    ),
    *(when(ends(".", end), fail("invalid", f"cannot end with '{end}'")) for end in ("/..", "/.")),
)

PATH = TypeRules(
    "HTTPIngressPath",
    rules=(
        when(
            is_unset("pathType", pointer=True),
            fail_at("pathType", "required", "pathType must be specified"),
            otherwise=[
                when(
                    is_value("pathType", "Exact", "Prefix"),
                    at(
                        "path",
                        when(
                            is_set(),
                            *_NORMALIZED_PATH,
                            otherwise=[fail("invalid", "must be an absolute path", value="")],
                        ),
                    ),
                ),
                when(is_value("pathType", "ImplementationSpecific"), at("path", when(is_set(), _ABSOLUTE))),
                at("pathType", one_of("Exact", "ImplementationSpecific", "Prefix")),
                at("backend", apply("IngressBackend")),
            ],
        ),
    ),
    uses=(BACKEND,),
)

SPEC = TypeRules(
    "IngressSpec",
    rules=(
        when(
            all_of(is_unset("rules"), is_unset("defaultBackend", pointer=True)),
            fail("invalid", "either `defaultBackend` or `rules` must be specified", value_at="rules"),
        ),
        if_present("defaultBackend", apply("IngressBackend")),
        at(
            "rules[*]",
            at(
                "host",
                text("notIp"),
                when(contains(".", "*"), text("wildcardDns1123Subdomain"), otherwise=[text("dns1123Subdomain")]),
            ),
            if_present("http", at("paths", required(), at("[*]", apply("HTTPIngressPath")))),
        ),
        at(
            "tls[*]",
            at(
                "hosts[*]",
                when(
                    contains(".", "*"),
                    text("wildcardDns1123Subdomain"),
                    otherwise=[text("dns1123Subdomain", empty=True)],
                ),
            ),
            at("secretName", text("dns1123Subdomain")),
        ),
        at("ingressClassName", text_pointer("dns1123Subdomain")),
    ),
    uses=(PATH,),
)

KIND = Kind(
    group="networking.k8s.io",
    version="v1",
    kind="Ingress",
    types=(SPEC,),
    create=(meta_create(), at("spec", apply("IngressSpec")), native("ingressClassAnnotation")),
    update=(meta_update(), at("spec", apply("IngressSpec"))),
    warnings=(on_create(native("ingressClassWarning")),),
    has_status=True,
    generation=("spec",),
    subresources=(
        status(
            meta_update(),
            ratchet(
                at(
                    "status.loadBalancer.ingress[*]",
                    at("ip", text("ipUnambiguous")),
                    at("hostname", text("dns1123Subdomain"), text("notIp")),
                )
            ),
        ),
    ),
    columns=(
        NAME,
        Column(
            "Class",
            "The name of the IngressClass resource that should be used for additional configuration",
            path="spec.ingressClassName",
            default="<none>",
        ),
        Column(
            "Hosts", "Hosts that incoming requests are matched against before the ingress rule", cell="ingress.hosts"
        ),
        Column("Address", "Address is a list containing ingress points for the load-balancer", cell="ingress.address"),
        Column("Ports", "Ports of TLS configurations that open", cell="ingress.ports"),
        AGE,
    ),
)

"""IngressClass: selects the controller for an Ingress. An annotation marks one class as the default."""

from knarr.api._shared.reference import OBJECT_REFERENCE
from knarr.api._shared.shorthands import fail_at, if_present
from knarr.declare import AGE, NAME, Column, Kind, TypeRules, set_to
from knarr.declare.rules import (
    all_of,
    apply,
    at,
    at_most,
    immutable,
    is_set,
    is_unset,
    is_value,
    meta_create,
    meta_update,
    native,
    one_of,
    text,
    when,
)

PARAMETERS = TypeRules(
    "IngressClassParametersReference",
    type="io.k8s.api.networking.v1.IngressClassParametersReference",
    defaults=(set_to("scope", "Cluster"),),
    rules=(
        apply("ObjectReference"),
        at("scope", one_of("Cluster", "Namespace")),
        when(
            is_value("scope", "Namespace"),
            when(
                is_unset("namespace", pointer=True),
                fail_at("namespace", "required", "`parameters.scope` is set to 'Namespace'"),
                otherwise=[at("namespace", text("dns1123Label", empty=True))],
            ),
        ),
        when(
            all_of(is_value("scope", "Cluster"), is_set("namespace", pointer=True)),
            fail_at("namespace", "forbidden", "`parameters.scope` is set to 'Cluster'"),
        ),
    ),
    uses=(OBJECT_REFERENCE,),
)

_RULES = (
    at("spec.controller", at_most(250), native("domainPrefixedPath")),
    if_present("spec.parameters", apply("IngressClassParametersReference")),
)

KIND = Kind(
    group="networking.k8s.io",
    version="v1",
    kind="IngressClass",
    types=(PARAMETERS,),
    create=(meta_create(namespaced=False), *_RULES),
    update=(meta_update(), at("spec.controller", immutable()), *_RULES),
    generation=("spec",),
    columns=(
        Column("Name", NAME.description, cell="ingressclass.name", format="name"),
        Column("Controller", "Controller that is responsible for handling this class", path="spec.controller"),
        Column("Parameters", "A reference to a resource with additional parameters", cell="ingressclass.parameters"),
        AGE,
    ),
)

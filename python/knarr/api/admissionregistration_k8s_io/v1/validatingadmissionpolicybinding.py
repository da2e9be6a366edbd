"""ValidatingAdmissionPolicyBinding: where a ValidatingAdmissionPolicy applies, with which parameters, and what happens
to a request that violates the policy."""

from knarr.api._shared.admission import BINDING_COLUMNS, MATCH_RESOURCES, RESERVED_NAME
from knarr.api._shared.shorthands import if_present
from knarr.declare import Kind
from knarr.declare.rules import apply, at, meta_create, meta_update, name, native

_SPEC = at(
    "spec",
    at("policyName", name()),
    if_present("paramRef", native("paramRef")),
    if_present("matchResources", apply("MatchResources")),
    at("validationActions", native("validationActions")),
)

KIND = Kind(
    group="admissionregistration.k8s.io",
    version="v1",
    kind="ValidatingAdmissionPolicyBinding",
    types=(MATCH_RESOURCES,),
    create=(meta_create(namespaced=False), _SPEC, RESERVED_NAME),
    update=(meta_update(), _SPEC),
    warnings=(RESERVED_NAME,),
    generation=("spec",),
    unconditional_update=False,
    columns=BINDING_COLUMNS,
)

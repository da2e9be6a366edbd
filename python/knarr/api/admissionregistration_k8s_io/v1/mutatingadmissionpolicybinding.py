"""MutatingAdmissionPolicyBinding: where a MutatingAdmissionPolicy applies, and with which parameters."""

from knarr.api._shared.admission import BINDING_COLUMNS, MATCH_RESOURCES, RESERVED_NAME
from knarr.api._shared.shorthands import if_present
from knarr.declare import Kind
from knarr.declare.rules import apply, at, meta_create, meta_update, name, native

_SPEC = at(
    "spec",
    at("policyName", name()),
    if_present("paramRef", native("paramRef")),
    if_present("matchResources", apply("MatchResources")),
    at("matchResources.resourceRules", native("mutatingOperations")),
)

KIND = Kind(
    group="admissionregistration.k8s.io",
    version="v1",
    kind="MutatingAdmissionPolicyBinding",
    types=(MATCH_RESOURCES,),
    create=(meta_create(namespaced=False), _SPEC, RESERVED_NAME),
    update=(meta_update(), _SPEC),
    generation=("spec",),
    unconditional_update=False,
    columns=BINDING_COLUMNS,
)

"""ValidatingAdmissionPolicyBinding: where a ValidatingAdmissionPolicy applies, with which parameters, and what happens
to a request that it does not allow."""

from knarr.api._shared.admission import MATCH_RESOURCES
from knarr.api._shared.shorthands import if_present
from knarr.declare import AGE, NAME, Column, Kind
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
    create=(meta_create(namespaced=False), _SPEC),
    update=(meta_update(), _SPEC),
    generation=("spec",),
    unconditional_update=False,
    columns=(
        NAME,
        Column(
            "PolicyName",
            "PolicyName indicates the policy definition which the policy binding binded to",
            path="spec.policyName",
        ),
        Column(
            "ParamRef",
            "ParamRef indicates the param resource which sets the configration param",
            cell="policybinding.params",
        ),
        AGE,
    ),
)

"""MutatingAdmissionPolicy: patches in CEL for the objects that are written. It takes effect through its bindings."""

from knarr.api._shared.admission import PARAM_KIND, RESERVED_NAME, policy_spec
from knarr.declare import AGE, NAME, Column, Kind
from knarr.declare.rules import apply, at, is_set, meta_create, meta_update, native, one_of, required, when

_RULES = (
    at("spec", apply("MutatingAdmissionPolicySpec")),
    at("spec.matchConstraints.resourceRules", native("mutatingOperations")),
    native("policyMutations"),
    at("spec.reinvocationPolicy", when(is_set(), one_of("IfNeeded", "Never"), otherwise=[required()])),
)

KIND = Kind(
    group="admissionregistration.k8s.io",
    version="v1",
    kind="MutatingAdmissionPolicy",
    types=(policy_spec("MutatingAdmissionPolicySpec"),),
    create=(meta_create(namespaced=False), *_RULES, RESERVED_NAME),
    update=(meta_update(), *_RULES),
    generation=("spec",),
    unconditional_update=False,
    columns=(
        NAME,
        Column(
            "Mutations",
            "Mutation indicates the number of mutations rules defined in this configuration",
            path="spec.mutations",
            cell="count",
            type="integer",
        ),
        PARAM_KIND,
        AGE,
    ),
)

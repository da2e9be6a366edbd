"""ValidatingAdmissionPolicy: rules in CEL for the objects that are written. It takes effect through its bindings."""

from knarr.api._shared.admission import PARAM_KIND, RESERVED_NAME, policy_spec
from knarr.api._shared.conditions import CONDITIONS
from knarr.declare import AGE, NAME, Column, Kind, steps
from knarr.declare.kind import status
from knarr.declare.rules import apply, at, meta_create, meta_update, native, required

_RULES = (at("spec", apply("ValidatingAdmissionPolicySpec")), native("policyExpressions"))

KIND = Kind(
    group="admissionregistration.k8s.io",
    version="v1",
    kind="ValidatingAdmissionPolicy",
    types=(policy_spec("ValidatingAdmissionPolicySpec"),),
    create=(meta_create(namespaced=False), *_RULES, RESERVED_NAME),
    update=(meta_update(), *_RULES),
    warnings=(RESERVED_NAME,),
    has_status=True,
    generation=("spec",),
    prepare_status=steps.KEEP_METADATA,
    unconditional_update=False,
    subresources=(
        status(
            meta_update(),
            at(
                "status",
                at(
                    "typeChecking.expressionWarnings[*]",
                    at("warning", required()),
                    at("fieldRef", native("policyFieldRef")),
                ),
                CONDITIONS,
            ),
        ),
    ),
    columns=(
        NAME,
        Column(
            "Validations",
            "Validations indicates the number of validation rules defined in this configuration",
            path="spec.validations",
            cell="count",
            type="integer",
        ),
        PARAM_KIND,
        AGE,
    ),
)

"""ValidatingAdmissionPolicy: rules in CEL for the objects that are written. It takes effect through its bindings."""

from knarr.api._shared.admission import MATCH_RESOURCES
from knarr.api._shared.conditions import CONDITIONS
from knarr.api._shared.shorthands import if_present
from knarr.declare import AGE, NAME, Column, Kind, TypeRules, set_to, steps
from knarr.declare.kind import status
from knarr.declare.rules import apply, at, is_set, meta_create, meta_update, native, one_of, required, when

_SPEC = TypeRules(
    "ValidatingAdmissionPolicySpec",
    type="io.k8s.api.admissionregistration.v1.ValidatingAdmissionPolicySpec",
    defaults=(set_to("failurePolicy", "Fail"),),
    rules=(
        at("failurePolicy", one_of("Fail", "Ignore")),
        if_present("paramKind", native("paramKind")),
        at(
            "matchConstraints",
            when(
                is_set(pointer=True),
                apply("MatchResources"),
                at("resourceRules", required()),
                otherwise=[required(pointer=True)],
            ),
        ),
    ),
    uses=(MATCH_RESOURCES,),
)

_RULES = (at("spec", apply("ValidatingAdmissionPolicySpec")), native("policyExpressions"))

KIND = Kind(
    group="admissionregistration.k8s.io",
    version="v1",
    kind="ValidatingAdmissionPolicy",
    types=(_SPEC,),
    create=(meta_create(namespaced=False), *_RULES),
    update=(meta_update(), *_RULES),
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
        Column(
            "ParamKind",
            "ParamKind specifies the kind of resources used to parameterize this policy",
            cell="policy.params",
        ),
        AGE,
    ),
)

"""FlowSchema: assigns requests to a PriorityLevelConfiguration. If several match a request, the one with the lowest
precedence value applies."""

from knarr.api._shared.shorthands import if_present
from knarr.declare import AGE, NAME, Column, Kind, TypeRules, set_to
from knarr.declare.json import Node
from knarr.declare.kind import status
from knarr.declare.rules import (
    all_of,
    at,
    between,
    fail,
    forbidden_pointer,
    is_set,
    is_value,
    meta_create,
    meta_update,
    native,
    not_,
    one_of,
    required,
    text,
    unique,
    when,
)

#: The field that holds each kind of subject.
_SUBJECTS = {"ServiceAccount": "serviceAccount", "User": "user", "Group": "group"}


def _subject_rule(kind: str) -> Node:
    """Require the field that matches the subject's `kind`, and forbid the fields of the other kinds."""
    field = _SUBJECTS[kind]
    inner = [at("name", required())]
    if kind == "ServiceAccount":
        inner = [
            at("name", required(), when(not_(is_value(".", "*")), text("dns1123Subdomain"))),
            at("namespace", required("must specify namespace for service account"), text("dns1123Label")),
        ]
    others = (
        at(other, forbidden_pointer(f"{other} is forbidden when subject kind is not '{its}'"))
        for its, other in _SUBJECTS.items()
        if its != kind
    )
    missing = fail("required", f"{field} is required when subject kind is '{kind}'")
    return when(
        is_value("kind", kind),
        at(field, when(is_set(pointer=True), *inner, otherwise=[missing])),
        *others,
    )


SPEC = TypeRules(
    "FlowSchemaSpec",
    type="io.k8s.api.flowcontrol.v1.FlowSchemaSpec",
    defaults=(set_to("matchingPrecedence", 1000, zero=True),),
)

CONDITIONS = at("status.conditions", unique("type", report="type"), at("[*].type", required()))

_RULES = (
    at(
        "spec.matchingPrecedence",
        between(1, detail="must be a positive value"),
        between(high=10000, detail="must not be greater than 10000"),
        when(
            all_of(is_value(".", 1), not_(is_value("$.metadata.name", "exempt"))),
            fail("invalid", "only the schema named 'exempt' may have matchingPrecedence 1", value=1),
        ),
    ),
    if_present("spec.distinguisherMethod", native("distinguisherMethod")),
    at("spec.priorityLevelConfiguration.name", required("must reference a priority level"), text("dns1123Subdomain")),
    at(
        "spec.rules[*]",
        at("subjects", required("subjects must contain at least one value")),
        at(
            "subjects[*]",
            *(_subject_rule(kind) for kind in _SUBJECTS),
            at("kind", one_of("Group", "ServiceAccount", "User")),
        ),
        native("flowRule"),
    ),
    native("mandatoryFlowSchema"),
    CONDITIONS,
)

KIND = Kind(
    group="flowcontrol.apiserver.k8s.io",
    version="v1",
    kind="FlowSchema",
    types=(SPEC,),
    create=(meta_create(namespaced=False), *_RULES),
    update=(meta_update(), *_RULES),
    has_status=True,
    generation=("spec",),
    subresources=(status(CONDITIONS),),
    columns=(
        NAME,
        Column("PriorityLevel", path="spec.priorityLevelConfiguration.name"),
        Column("MatchingPrecedence", path="spec.matchingPrecedence"),
        Column(
            "DistinguisherMethod", path="spec.distinguisherMethod.type", default="<none>", of="spec.distinguisherMethod"
        ),
        AGE,
        Column(
            "MissingPL", "references a broken or non-existent PriorityLevelConfiguration", cell="flowschema.dangling"
        ),
    ),
)

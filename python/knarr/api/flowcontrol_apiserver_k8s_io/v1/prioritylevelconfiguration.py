"""PriorityLevelConfiguration: how many requests of a level run at the same time, and whether further ones wait or
are refused."""

from knarr.api._shared.shorthands import fail_at
from knarr.api.flowcontrol_apiserver_k8s_io.v1.flowschema import CONDITIONS
from knarr.declare import AGE, NAME, Column, Kind, TypeRules, set_to
from knarr.declare.kind import status
from knarr.declare.rules import (
    all_of,
    any_of,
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
    when,
)

_TYPE = "io.k8s.api.flowcontrol.v1."

TYPES = (
    TypeRules(
        "ExemptPriorityLevelConfiguration",
        type=f"{_TYPE}ExemptPriorityLevelConfiguration",
        defaults=(set_to("nominalConcurrencyShares", 0), set_to("lendablePercent", 0)),
    ),
    TypeRules(
        "LimitedPriorityLevelConfiguration",
        type=f"{_TYPE}LimitedPriorityLevelConfiguration",
        defaults=(set_to("nominalConcurrencyShares", 30), set_to("lendablePercent", 0)),
    ),
    TypeRules(
        "QueuingConfiguration",
        type=f"{_TYPE}QueuingConfiguration",
        defaults=(
            set_to("handSize", 8, zero=True),
            set_to("queues", 64, zero=True),
            set_to("queueLengthLimit", 50, zero=True),
        ),
    ),
)

_SHARES = at("nominalConcurrencyShares", between(0, detail="must be a non-negative integer"))
_LENDABLE = at("lendablePercent", between(0, 100, detail="must be between 0 and 100, inclusive"))
_POSITIVE = between(1, detail="must be positive", zero=True)

_QUEUING = at(
    "queuing",
    at("queueLengthLimit", _POSITIVE),
    at("queues", _POSITIVE, between(high=10_000_000, detail="must not be greater than 10000000")),
    at("handSize", _POSITIVE),
    native("handSize"),
)

_LIMITED = (
    _SHARES,
    at(
        "limitResponse",
        when(
            is_value("type", "Queue"),
            when(is_set("queuing", pointer=True), _QUEUING, otherwise=[fail_at("queuing", "required")]),
            otherwise=[at("queuing", forbidden_pointer(""))],
        ),
        at("type", one_of("Queue", "Reject", required=True)),
    ),
    _LENDABLE,
    at("borrowingLimitPercent", between(0, detail="if specified, must be a non-negative integer")),
)

_EXEMPT = is_value("$.metadata.name", "exempt")
_RULES = (
    at(
        "spec",
        when(
            any_of(
                all_of(_EXEMPT, not_(is_value("type", "Exempt"))), all_of(not_(_EXEMPT), is_value("type", "Exempt"))
            ),
            at("type", fail("invalid", "must be 'Exempt' if and only if `name` is 'exempt'", value_at=".")),
        ),
        when(
            is_value("type", "Exempt"),
            at("exempt", _SHARES, _LENDABLE),
            otherwise=[at("exempt", forbidden_pointer(""))],
        ),
        when(
            is_value("type", "Limited"),
            at("limited", when(is_set(pointer=True), *_LIMITED, otherwise=[fail("required")])),
            otherwise=[at("limited", forbidden_pointer(""))],
        ),
        at("type", one_of("Exempt", "Limited", required=True)),
    ),
    native("mandatoryPriorityLevel"),
    CONDITIONS,
)

KIND = Kind(
    group="flowcontrol.apiserver.k8s.io",
    version="v1",
    kind="PriorityLevelConfiguration",
    types=TYPES,
    create=(meta_create(namespaced=False), *_RULES),
    update=(meta_update(), *_RULES),
    has_status=True,
    generation=("spec",),
    subresources=(status(CONDITIONS),),
    columns=(
        NAME,
        Column("Type", path="spec.type"),
        Column("NominalConcurrencyShares", path="spec.limited.nominalConcurrencyShares", default="<none>"),
        Column("Queues", path="spec.limited.limitResponse.queuing.queues", default="<none>"),
        Column("HandSize", path="spec.limited.limitResponse.queuing.handSize", default="<none>"),
        Column("QueueLengthLimit", path="spec.limited.limitResponse.queuing.queueLengthLimit", default="<none>"),
        AGE,
    ),
)

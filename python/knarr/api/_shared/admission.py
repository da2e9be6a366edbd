"""The match rules of webhooks and policies, and the client configuration of webhooks."""

from knarr.api._shared.shorthands import if_present
from knarr.declare import AGE, NAME, Column, Kind, TypeRules, set_to
from knarr.declare.json import Node
from knarr.declare.rules import (
    apply,
    at,
    between,
    ends,
    fail,
    is_set,
    label_selector,
    meta_create,
    meta_update,
    native,
    one_of,
    one_of_pointer,
    required,
    text,
    unique,
    when,
)

_GROUP = "io.k8s.api.admissionregistration.v1"

RULE = TypeRules(
    "RuleWithOperations",
    type=f"{_GROUP}.RuleWithOperations",
    defaults=(set_to("scope", "*"),),
    rules=(native("admissionRule"),),
)

#: An element of `resourceRules`, which can also name objects.
_NAMED_RULE = TypeRules(
    "NamedRuleWithOperations",
    type=f"{_GROUP}.NamedRuleWithOperations",
    defaults=(set_to("scope", "*"),),
    rules=(at("resourceNames", at("[*]", text("pathSegment")), unique()), native("admissionRule")),
)

#: Selects the requests that a policy or its binding applies to.
MATCH_RESOURCES = TypeRules(
    "MatchResources",
    type=f"{_GROUP}.MatchResources",
    defaults=(
        set_to("matchPolicy", "Equivalent"),
        set_to("namespaceSelector", {}),
        set_to("objectSelector", {}),
    ),
    rules=(
        at("matchPolicy", one_of("Equivalent", "Exact")),
        at("namespaceSelector", label_selector()),
        at("objectSelector", label_selector()),
        at("resourceRules[*]", apply("NamedRuleWithOperations")),
        at("excludeResourceRules[*]", apply("NamedRuleWithOperations")),
    ),
    uses=(_NAMED_RULE,),
)

_RESERVED = (
    'names ending with ".static.k8s.io" are reserved for static manifest-based configurations and cannot be managed '
    "via the API"
)
#: Rejects a reserved name on create. Also used as a warning for an object that already has such a name.
RESERVED_NAME = when(ends("metadata.name", ".static.k8s.io"), at("metadata.name", fail("invalid", _RESERVED)))

PARAM_KIND = Column(
    "ParamKind", "ParamKind specifies the kind of resources used to parameterize this policy", cell="policy.params"
)
BINDING_COLUMNS = (
    NAME,
    Column(
        "PolicyName",
        "PolicyName indicates the policy definition which the policy binding binded to",
        path="spec.policyName",
    ),
    Column(
        "ParamRef",
        "ParamRef indicates the param resource which sets the configuration param",
        cell="policybinding.params",
    ),
    AGE,
)

SERVICE = TypeRules("ServiceReference", type=f"{_GROUP}.ServiceReference", defaults=(set_to("port", 443),))


def policy_spec(name: str) -> TypeRules:
    """The defaults and rules that the specs of validating and mutating policies share."""
    constraints = apply("MatchResources"), at("resourceRules", required())
    return TypeRules(
        name,
        type=f"{_GROUP}.{name}",
        defaults=(set_to("failurePolicy", "Fail"),),
        rules=(
            at("failurePolicy", one_of("Fail", "Ignore")),
            if_present("paramKind", native("paramKind")),
            at("matchConstraints", when(is_set(pointer=True), *constraints, otherwise=[required(pointer=True)])),
        ),
        uses=(MATCH_RESOURCES,),
    )


def webhook_configuration_kind(*, mutating: bool) -> Kind:
    """Declare the kind MutatingWebhookConfiguration or ValidatingWebhookConfiguration."""
    name = "MutatingWebhook" if mutating else "ValidatingWebhook"
    webhooks = at("webhooks", at("[*]", apply(name)), unique("name", report="name", skip_empty=True))
    return Kind(
        group="admissionregistration.k8s.io",
        version="v1",
        kind=f"{name}Configuration",
        types=(_webhook_rules(name, mutating=mutating),),
        create=(meta_create(namespaced=False), webhooks, RESERVED_NAME),
        update=(meta_update(), webhooks),
        warnings=(RESERVED_NAME, at("webhooks[*].rules[*]", native("webhookExclusions"))),
        generation=("webhooks",),
        unconditional_update=False,
        columns=(NAME, Column("Webhooks", path="webhooks", cell="count", type="integer"), AGE),
    )


def _webhook_rules(type_: str, *, mutating: bool) -> TypeRules:
    reinvocation: tuple[Node, ...] = (at("reinvocationPolicy", one_of("IfNeeded", "Never")),) if mutating else ()
    selectors = ("namespaceSelector", "objectSelector")
    return TypeRules(
        type_,
        type=f"{_GROUP}.{type_}",
        defaults=(
            set_to("failurePolicy", "Fail"),
            set_to("matchPolicy", "Equivalent"),
            *(set_to(selector, {}) for selector in selectors),
            set_to("timeoutSeconds", 10),
            *([set_to("reinvocationPolicy", "Never")] if mutating else []),
        ),
        rules=(
            at("name", native("webhookName")),
            at("rules[*]", apply("RuleWithOperations")),
            at("failurePolicy", one_of("Fail", "Ignore")),
            at("matchPolicy", one_of("Equivalent", "Exact")),
            at("sideEffects", required("must specify one of None, NoneOnDryRun", pointer=True)),
            at("sideEffects", one_of_pointer("None", "NoneOnDryRun")),
            at("timeoutSeconds", between(1, 30, detail="the timeout value must be between 1 and 30 seconds")),
            *(at(selector, label_selector()) for selector in selectors),
            *reinvocation,
            at("clientConfig", native("webhookClient")),
            at("admissionReviewVersions", native("reviewVersions")),
            at("matchConditions", native("matchConditions")),
        ),
        uses=(RULE, SERVICE),
    )

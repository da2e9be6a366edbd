"""JobSpec, which a Job and the template in a CronJob share."""

from knarr.api._shared.pod_spec import POD_TEMPLATE
from knarr.api._shared.shorthands import fail_at, if_present, non_negative, unless_unchanged
from knarr.declare import TypeRules, set_to
from knarr.declare.json import Node
from knarr.declare.rules import (
    all_of,
    apply,
    at,
    between,
    fail,
    first,
    is_set,
    is_unset,
    is_value,
    less,
    native,
    not_,
    one_of,
    one_of_pointer,
    over,
    required,
    when,
)

_INDEXED_MAX = 100_000  # limits parallelism and maxFailedIndexes, to keep the status small
# If a Job has backoffLimitPerIndex and more completions than this, _MANY_MAX limits parallelism and maxFailedIndexes.
_MANY_COMPLETIONS = 100_000
_MANY_MAX = 10_000

_MANY = f"when completions are above {_MANY_COMPLETIONS} and used with backoff limit per index"


def _is_greater_than(place: str, bound: int) -> Node:
    return not_(less(place, bound + 1))


CONDITION_PATTERN = TypeRules(
    "PodFailurePolicyOnPodConditionsPattern",
    type="io.k8s.api.batch.v1.PodFailurePolicyOnPodConditionsPattern",
    defaults=(set_to("status", "True", zero=True),),
)

_INDEXED = (
    at("completions", required("when completion mode is Indexed", pointer=True)),
    at(
        "parallelism",
        between(
            high=_INDEXED_MAX, detail=f"must be less than or equal to {_INDEXED_MAX} when completion mode is Indexed"
        ),
    ),
    when(
        all_of(is_set("completions", pointer=True), over("maxFailedIndexes", "completions")),
        fail_at("maxFailedIndexes", "invalid", "must be less than or equal to completions"),
    ),
    at("maxFailedIndexes", between(high=_INDEXED_MAX)),
    when(
        all_of(_is_greater_than("completions", _MANY_COMPLETIONS), is_set("backoffLimitPerIndex", pointer=True)),
        at(
            "maxFailedIndexes",
            required(f"must be specified when completions is above {_MANY_COMPLETIONS}", pointer=True),
        ),
        at("parallelism", between(high=_MANY_MAX, detail=f"must be less than or equal to {_MANY_MAX} {_MANY}")),
        at("maxFailedIndexes", between(high=_MANY_MAX, detail=f"must be less than or equal to {_MANY_MAX} {_MANY}")),
    ),
)

_RESTART = first(
    when(
        is_value("template.spec.restartPolicy", "Always", "", None),
        fail_at("template.spec.restartPolicy", "required", 'valid values: "OnFailure", "Never"'),
    ),
    at("template.spec.restartPolicy", one_of("OnFailure", "Never")),
    when(
        all_of(is_set("podFailurePolicy", pointer=True), not_(is_value("template.spec.restartPolicy", "Never"))),
        fail_at(
            "template.spec.restartPolicy", "invalid", 'only "Never" is supported when podFailurePolicy is specified'
        ),
    ),
)

JOB_SPEC = TypeRules(
    "JobSpec",
    rules=(
        *non_negative(
            "parallelism",
            "completions",
            "activeDeadlineSeconds",
            "backoffLimit",
            "ttlSecondsAfterFinished",
            "backoffLimitPerIndex",
            "maxFailedIndexes",
        ),
        when(
            all_of(is_set("maxFailedIndexes", pointer=True), is_unset("backoffLimitPerIndex", pointer=True)),
            fail_at("backoffLimitPerIndex", "required", "when maxFailedIndexes is specified"),
        ),
        if_present("managedBy", native("jobManagedBy")),
        at("completionMode", one_of_pointer("NonIndexed", "Indexed")),
        when(is_value("completionMode", "Indexed"), *_INDEXED),
        when(
            is_value("completionMode", "NonIndexed", None),
            *(
                if_present(field, fail("invalid", "requires indexed completion mode"))
                for field in ("backoffLimitPerIndex", "maxFailedIndexes")
            ),
        ),
        when(is_set("podFailurePolicy", pointer=True), native("jobFailurePolicy")),
        when(is_set("successPolicy", pointer=True), native("jobSuccessPolicy")),
        if_present(
            "podReplacementPolicy",
            when(
                is_set("$.podFailurePolicy", pointer=True),
                one_of("Failed"),
                otherwise=[one_of("Failed", "TerminatingOrFailed")],
            ),
        ),
        at("template", apply("PodTemplateSpec")),
        _RESTART,
    ),
    uses=(POD_TEMPLATE, CONDITION_PATTERN),
)


def job_warnings(spec: str) -> Node:
    """Warn about likely mistakes in a new or changed JobSpec. `spec` is the path of the JobSpec."""
    many = (
        "In Indexed Jobs with a number of completions higher than 10^5 and a parallelism higher than 10^4, "
        "Kubernetes might not be able to track completedIndexes when a big number of indexes fail"
    )
    rules = (
        at(
            spec,
            when(
                all_of(
                    is_value("completionMode", "Indexed"),
                    _is_greater_than("completions", _MANY_COMPLETIONS),
                    _is_greater_than("parallelism", _MANY_MAX),
                ),
                fail("invalid", many),
            ),
        ),
        at(f"{spec}.template", native("podWarnings")),
    )
    return unless_unchanged("spec", *rules)

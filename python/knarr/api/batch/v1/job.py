"""Job: runs pods until enough of them have succeeded."""

from knarr.api._shared.job import JOB_SPEC, job_warnings
from knarr.api._shared.pod_spec import LATE_DEFAULTS
from knarr.api._shared.shorthands import fail_at
from knarr.api._shared.workload import NAME_WARNING, template_columns
from knarr.declare import AGE, NAME, Column, Kind, Selectable, TypeRules, set_to, steps
from knarr.declare.kind import status
from knarr.declare.rules import (
    all_of,
    any_of,
    apply,
    at,
    immutable,
    is_set,
    is_unset,
    is_value,
    label_selector,
    meta_create,
    meta_update,
    native,
    required,
    same,
    when,
)

_INT32_MAX = 2**31 - 1

_SPEC = TypeRules(
    "JobSpec.whole",
    rules=(
        apply("JobSpec"),
        at("selector", required(pointer=True), label_selector()),
        native("templateLabels"),
    ),
    uses=(JOB_SPEC,),
)

_UPDATE = TypeRules(
    "JobSpec.update",
    rules=(
        when(
            is_value("completionMode", "Indexed"),
            when(
                any_of(same("completions", "old:completions"), same("completions", "parallelism")),
                otherwise=[
                    fail_at("completions", "invalid", "can only be modified in tandem with spec.parallelism"),
                ],
            ),
            otherwise=[at("completions", immutable())],
        ),
        at("selector", immutable()),
        at("template", native("jobTemplateUpdate")),
        at("completionMode", immutable()),
        at("podFailurePolicy", native("jobPolicyFixed")),
        at("backoffLimitPerIndex", immutable()),
        when(
            all_of(is_unset("managedBy", pointer=True), is_set("old:managedBy", pointer=True)),
            fail_at("managedBy", "invalid", "field is immutable"),
            otherwise=[at("managedBy", immutable())],
        ),
        at("successPolicy", native("jobPolicyFixed")),
    ),
)

KIND = Kind(
    group="batch",
    version="v1",
    kind="Job",
    defaults=(
        set_to("spec.completions", 1, when=is_unset("spec.parallelism", pointer=True)),
        set_to("spec.parallelism", 1),
        set_to("spec.backoffLimit", _INT32_MAX, when=is_set("spec.backoffLimitPerIndex", pointer=True)),
        set_to("spec.backoffLimit", 6),
        set_to("spec.completionMode", "NonIndexed"),
        set_to("spec.suspend", False),
        set_to("spec.podReplacementPolicy", "Failed", when=is_set("spec.podFailurePolicy", pointer=True)),
        set_to("spec.podReplacementPolicy", "TerminatingOrFailed"),
        set_to("spec.manualSelector", False),
    ),
    types=(_SPEC, _UPDATE),
    create=(meta_create(), native("jobSelector"), at("spec", apply("JobSpec.whole")), native("jobHostNames")),
    update=(
        meta_create(),
        meta_update(),
        at("spec", apply("JobSpec.whole"), apply("JobSpec.update")),
        native("jobHostNames"),
    ),
    warnings=(NAME_WARNING, job_warnings("spec")),
    has_status=True,
    generation=("spec",),
    prepare_create=(LATE_DEFAULTS, steps.native("jobSelector"), steps.native("jobLabels")),
    prepare_update=(LATE_DEFAULTS, steps.native("jobLabels")),
    prepare_status=(steps.native("jobLabels"),),
    subresources=(status(meta_update(), native("jobStatusUpdate")),),
    selectable=(Selectable("status.successful", ("status.succeeded",), default="0"),),
    columns=(
        NAME,
        Column("Status", "Status of the job.", cell="job.status"),
        Column("Completions", of="status.succeeded", cell="job.completions"),
        Column("Duration", "Time required to complete the job.", cell="job.duration"),
        AGE,
        *template_columns(
            Column("Selector", of="spec.selector", cell="workload.selector", priority=1),
        ),
    ),
    dependents="orphan",
    delete_warning=(
        "child pods are preserved by default when jobs are deleted; set propagationPolicy=Background to remove them "
        "or set propagationPolicy=Orphan to suppress this warning"
    ),
)

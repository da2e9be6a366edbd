"""CronJob: creates Jobs on a schedule."""

from knarr.api._shared.job import JOB_SPEC, job_warnings
from knarr.api._shared.pod_spec import LATE_DEFAULTS
from knarr.api._shared.shorthands import if_present, unless_unchanged
from knarr.api._shared.workload import NAME_WARNING, template_columns
from knarr.declare import AGE, NAME, Column, Kind, TypeRules, set_to
from knarr.declare.kind import status
from knarr.declare.rules import (
    apply,
    at,
    at_most,
    between,
    fail,
    is_set,
    meta_create,
    meta_update,
    native,
    one_of,
    required,
    when,
)

_NAME_MAX = 52  # a Job's name may have 63 characters, and the timestamp suffix takes 11

_SPEC = TypeRules(
    "CronJobSpec",
    type="io.k8s.api.batch.v1.CronJobSpec",
    defaults=(
        set_to("concurrencyPolicy", "Allow", zero=True),
        set_to("suspend", False),
        set_to("successfulJobsHistoryLimit", 3),
        set_to("failedJobsHistoryLimit", 1),
    ),
    rules=(
        at("schedule", required(), when(is_set(), native("cronSchedule"))),
        at("startingDeadlineSeconds", between(0)),
        unless_unchanged("timeZone", if_present("timeZone", native("timeZone"))),
        at("concurrencyPolicy", one_of("Allow", "Forbid", "Replace", required=True)),
        at(
            "jobTemplate.spec",
            apply("JobSpec"),
            if_present("selector", fail("invalid", "`selector` will be auto-generated")),
            at("manualSelector", native("noManualSelector")),
        ),
        at("successfulJobsHistoryLimit", between(0)),
        at("failedJobsHistoryLimit", between(0)),
    ),
    uses=(JOB_SPEC,),
)


KIND = Kind(
    group="batch",
    version="v1",
    kind="CronJob",
    types=(_SPEC,),
    create=(
        meta_create(),
        at("spec", apply("CronJobSpec")),
        at("metadata.name", at_most(_NAME_MAX, invalid=f"must be no more than {_NAME_MAX} characters")),
    ),
    update=(meta_update(), at("spec", apply("CronJobSpec"))),
    warnings=(NAME_WARNING, job_warnings("spec.jobTemplate.spec")),
    has_status=True,
    generation=("spec",),
    subresources=(status(),),
    prepare_create=(LATE_DEFAULTS,),
    prepare_update=(LATE_DEFAULTS,),
    columns=(
        NAME,
        Column("Schedule", path="spec.schedule"),
        Column("Timezone", path="spec.timeZone", default="<none>"),
        Column("Suspend", of="spec.suspend", cell="cronjob.suspended", type="boolean"),
        Column("Active", path="status.active", cell="count", type="integer"),
        Column("Last Schedule", path="status.lastScheduleTime", cell="cronjob.lastSchedule"),
        AGE,
        *template_columns(containers="spec.jobTemplate.spec.template.spec.containers"),
        Column(
            "Selector",
            of="spec.jobTemplate.spec.selector",
            path="spec.jobTemplate.spec.selector.matchLabels",
            default="<none>",
            priority=1,
        ),
    ),
)

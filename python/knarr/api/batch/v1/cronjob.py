"""CronJob: creates Jobs on a schedule."""

from knarr.declare import AGE, NAME, Column, Kind, TypeRules, set_to
from knarr.declare.kind import status
from knarr.declare.rules import (
    all_of,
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
    same,
    updating,
    when,
)

from ..._shared.job import JOB_SPEC, job_warnings
from ..._shared.pod_spec import DROP_GATED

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
        when(
            all_of(updating(), same("timeZone", "old:timeZone")),
            otherwise=[at("timeZone", when(is_set(pointer=True), native("timeZone")))],
        ),
        at("concurrencyPolicy", one_of("Allow", "Forbid", "Replace", required=True)),
        at(
            "jobTemplate.spec",
            apply("JobSpec"),
            at("selector", when(is_set(pointer=True), fail("invalid", "`selector` will be auto-generated"))),
            at("manualSelector", native("noManualSelector")),
        ),
        at("successfulJobsHistoryLimit", between(0)),
        at("failedJobsHistoryLimit", between(0)),
    ),
    uses=(JOB_SPEC,),
)

_TEMPLATE = "spec.jobTemplate.spec.template.spec.containers"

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
    warnings=(
        when(updating(), otherwise=[native("nameWarning", becomes="Pod names and hostnames")]),
        job_warnings("spec.jobTemplate.spec"),
    ),
    has_status=True,
    generation=("spec",),
    subresources=(status(),),
    prepare_create=(DROP_GATED,),
    prepare_update=(DROP_GATED,),
    columns=(
        NAME,
        Column("Schedule", path="spec.schedule"),
        Column("Timezone", path="spec.timeZone", default="<none>"),
        Column("Suspend", of="spec.suspend", cell="cronjob.suspended", type="boolean"),
        Column("Active", path="status.active", cell="count", type="integer"),
        Column("Last Schedule", path="status.lastScheduleTime", cell="cronjob.lastSchedule"),
        AGE,
        Column(
            "Containers",
            "Names of each container in the template.",
            path=_TEMPLATE,
            cell="workload.containers",
            priority=1,
        ),
        Column(
            "Images",
            "Images referenced by each container in the template.",
            path=_TEMPLATE,
            cell="workload.images",
            priority=1,
        ),
        Column(
            "Selector",
            of="spec.jobTemplate.spec.selector",
            path="spec.jobTemplate.spec.selector.matchLabels",
            default="<none>",
            priority=1,
        ),
    ),
)

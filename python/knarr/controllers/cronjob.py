"""CronJob: creates a Job at each time of a schedule.

A Job's name contains the minute at which it was due, so no Job is created twice, whatever fails in between. Each
reconcile first updates the status of existing Jobs, then deletes old ones, then starts what is due, and finally
waits for the next time. Source: kubernetes `pkg/controller/cronjob/cronjob_controllerv2.go`.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Annotated, Any, Final, Literal, NamedTuple
from zoneinfo import ZoneInfoNotFoundError

from knarr.client.protocol import Object, Resource
from knarr.controllers._cronjob.schedule import Schedule, due
from knarr.controllers._job.pods import JOBS
from knarr.controllers._ownership import beside
from knarr.controllers.runtime.declare import Controller, Views, Watch, Writes
from knarr.controllers.runtime.objects import controller_reference, format_time, parse_time, split
from knarr.controllers.runtime.plan import Event, Plan, Write, reference
from knarr.controllers.runtime.wakes import ItsController, Itself

CRON_JOBS: Final = Resource("batch", "v1", "cronjobs", "CronJob")
_SCHEDULED: Final = "batch.kubernetes.io/cronjob-scheduled-timestamp"
_LATE: Final = 0.1  # seconds that are added to a time before it is checked, because clocks differ


class CronJob(NamedTuple):
    namespace: str
    name: str
    uid: str
    revision: int
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    created: Annotated[str | None, "metadata.creationTimestamp"]
    spec: Annotated[dict[str, Any] | None, "spec"]
    status: Annotated[dict[str, Any] | None, "status"]


class Child(NamedTuple):
    """A Job of a CronJob."""

    namespace: str
    name: str
    uid: str
    revision: int
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    scheduled: Annotated[str | None, f"metadata.annotations['{_SCHEDULED}']"]
    started: Annotated[str | None, "status.startTime"]
    completed: Annotated[str | None, "status.completionTime"]
    complete: Annotated[str | None, "status.conditions[type=Complete].status"]
    failed: Annotated[str | None, "status.conditions[type=Failed].status"]

    @property
    def outcome(self) -> str:
        """Complete, Failed, or "" while it is running."""
        return "Complete" if self.complete == "True" else "Failed" if self.failed == "True" else ""


@dataclass(slots=True)
class _Work:
    """The state of one reconcile. active: the running Jobs, as in the new status."""

    plan: Plan
    cronjob: CronJob
    jobs: list[Child]
    now: int
    spec: Object
    status: Object
    active: list[Object]
    told: Object = field(default_factory=dict)

    def say(self, reason: str, message: str, kind: Literal["Normal", "Warning"] = "Normal") -> None:
        self.plan.events.append(self.event(reason, message, kind))

    def event(self, reason: str, message: str, kind: Literal["Normal", "Warning"] = "Normal") -> Event:
        found = self.cronjob
        return Event(reference(CRON_JOBS, found.namespace, found.name, found.uid), reason, message, kind)


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """key: namespace/name of a CronJob."""
    plan = Plan()
    cronjob = views[CronJob].get(*split(key))
    if cronjob is None:
        return plan
    status = cronjob.status or {}
    jobs = beside(cronjob, views[Child].controlled_by(cronjob.uid))
    instant = int(now.timestamp())
    active = [{"name": "", "uid": ""} | entry for entry in status.get("active") or ()]
    work = _Work(plan, cronjob, jobs, instant, cronjob.spec or {}, status, active)
    _take_in(work)
    _clean_up(work)
    if cronjob.deleted is None:
        schedule = _schedule(work)
        if schedule is not None:
            _start(work, schedule)
    if work.active != (status.get("active") or []):
        work.told["active"] = work.active or None
    if work.told:
        body = {"status": work.told}
        plan.writes.append(
            Write("patch", CRON_JOBS, cronjob.namespace, cronjob.name, body, "status", uid=cronjob.uid, group=2)
        )
    return plan


def _take_in(work: _Work) -> None:
    """Updates the list of running Jobs, and the last success."""
    known = {entry["uid"] for entry in work.active}
    success = parse_time(work.status.get("lastSuccessfulTime"))
    for job in work.jobs:
        if job.uid in known and job.outcome:
            work.active = [entry for entry in work.active if entry["uid"] != job.uid]
            work.say("SawCompletedJob", f"Saw completed job: {job.name}, condition: {job.outcome}")
        elif job.uid not in known and not job.outcome and job.deleted is None:
            if job.scheduled:
                work.active.append(_entry(job))
            else:
                words = f"Saw a job that the controller did not create or forgot: {job.name}"
                work.say("UnexpectedJob", words, "Warning")
        completed = parse_time(job.completed) if job.outcome == "Complete" else None
        if completed is not None and (success is None or completed > success):
            success = completed
            work.told["lastSuccessfulTime"] = job.completed
    there = {job.uid for job in work.jobs}
    for entry in work.active:
        if entry["uid"] not in there:
            work.say("MissingJob", f"Active job went missing: {entry['name']}")
    work.active = [entry for entry in work.active if entry["uid"] in there]


def _entry(job: Child) -> Object:
    return reference(JOBS, job.namespace, job.name, job.uid) | {"resourceVersion": str(job.revision)}


def _clean_up(work: _Work) -> None:
    """Keeps only the last finished Jobs."""
    for outcome, limit in (("Complete", "successfulJobsHistoryLimit"), ("Failed", "failedJobsHistoryLimit")):
        kept = work.spec.get(limit)
        if kept is None:
            continue
        ended = [job for job in work.jobs if job.outcome == outcome and job.deleted is None]
        ended.sort(key=lambda job: (job.started is None, job.started or "", job.name))
        for job in ended[: max(0, len(ended) - kept)]:
            _delete(work, job.name, job.uid)


def _delete(work: _Work, name: str, uid: str) -> None:
    work.plan.writes.append(
        Write(
            "delete",
            JOBS,
            work.cronjob.namespace,
            name,
            uid=uid,
            propagation="Background",
            missing_ok=True,
            on_success=work.event("SuccessfulDelete", f"Deleted job {name}"),
            on_failure=work.event("FailedDelete", "Deleted job: {error}", "Warning"),
        )
    )


def _schedule(work: _Work) -> Schedule | None:
    """None if nothing should be started; an event says why."""
    text, zone = work.spec.get("schedule", ""), work.spec.get("timeZone")
    if work.spec.get("suspend"):
        return None
    try:
        return Schedule(text, zone)
    except ZoneInfoNotFoundError:
        work.say("UnknownTimeZone", f'invalid timeZone: "{zone}": unknown time zone {zone}', "Warning")
    except ValueError as error:
        work.say("UnparseableSchedule", f'unparseable schedule: "{text}" : {error}', "Warning")
    return None


def _start(work: _Work, schedule: Schedule) -> None:
    """Plan the Job that is due, if one may be started, and requeue for the next time."""
    spec, cronjob, now = work.spec, work.cronjob, work.now
    last = parse_time(work.status.get("lastScheduleTime"))
    since = last or parse_time(cronjob.created)
    begin = int(since.timestamp()) if since else now
    try:
        found = due(schedule, begin, now)
    except ValueError as error:
        work.say("InvalidSchedule", f"invalid schedule: {spec.get('schedule')} : {error}", "Warning")
        return
    following = schedule.after(begin if found.latest is None else found.latest)
    if following is not None:
        work.plan.requeue_after = following - now + _LATE
    if found.latest is None:
        return
    deadline = spec.get("startingDeadlineSeconds")
    if deadline is not None and found.latest + deadline < now:
        when = datetime.fromtimestamp(found.latest, UTC).strftime("%a, %d %b %Y %H:%M:%S UTC")
        work.say("MissSchedule", f"Missed scheduled time to start a job: {when}", "Warning")
        return
    if found.many and (deadline is None or due(schedule, max(begin, now - deadline), now).many):
        words = "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew"
        work.say("TooManyMissedTimes", words, "Warning")
    _start_at(work, schedule, found.latest)


def _start_at(work: _Work, schedule: Schedule, time: int) -> None:
    spec, cronjob = work.spec, work.cronjob
    name = _job_name(cronjob, time)
    if any(entry["name"] == name for entry in work.active):
        return
    policy = spec.get("concurrencyPolicy")
    if policy == "Forbid" and work.active:
        words = "Not starting job because prior execution is running and concurrency policy is Forbid"
        work.say("JobAlreadyActive", words)
        return
    if policy == "Replace":
        for entry in work.active:
            _delete(work, entry["name"], entry["uid"])
        work.active = []
    work.plan.writes.append(
        Write(
            "create",
            JOBS,
            cronjob.namespace,
            body=_job(cronjob, name, time, schedule),
            group=1,
            exists_ok=True,
            on_success=work.event("SuccessfulCreate", f"Created job {name}"),
            on_failure=work.event("FailedCreate", "Error creating job: {error}", "Warning"),
        )
    )
    # The next reconcile sees the Job and adds it to the list of running ones.
    work.told["lastScheduleTime"] = format_time(datetime.fromtimestamp(time, UTC))


def _job_name(cronjob: CronJob, time: int) -> str:
    return f"{cronjob.name}-{time // 60}"


def _job(cronjob: CronJob, name: str, time: int, schedule: Schedule) -> Object:
    template = (cronjob.spec or {}).get("jobTemplate") or {}
    metadata = template.get("metadata") or {}
    when = datetime.fromtimestamp(time, schedule.clock.zone or UTC).isoformat().replace("+00:00", "Z")
    made: Object = {
        "name": name,
        "annotations": (metadata.get("annotations") or {}) | {_SCHEDULED: when},
        "ownerReferences": [controller_reference(CRON_JOBS, cronjob.name, cronjob.uid)],
    }
    if metadata.get("labels"):
        made["labels"] = metadata["labels"]
    return {
        "apiVersion": JOBS.api_version,
        "kind": JOBS.kind,
        "metadata": made,
        "spec": template.get("spec") or {},
    }


CONTROLLER = Controller(
    name="cronjob",
    account="cronjob-controller",
    watches=(
        Watch(CRON_JOBS, CronJob, (Itself(),)),
        Watch(JOBS, Child, (ItsController("CronJob"),)),
    ),
    writes=(
        Writes(CRON_JOBS, ("patch",), "status", ("status",)),
        Writes(JOBS, ("create", "delete")),
    ),
    reconcile=reconcile,
    extra_rules=({"apiGroups": ["batch"], "resources": ["cronjobs/finalizers"], "verbs": ["update"]},),
)

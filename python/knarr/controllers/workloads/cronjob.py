"""CronJob: creates a Job at each time of a schedule.

A Job's name contains the minute at which it was due, and the Job is not cleaned up before the status has that time. So
no time runs twice, whatever fails in between. Each reconcile first updates the status from the existing Jobs, then
deletes old ones and starts what is due, and finally waits for the next time.
Source: kubernetes `pkg/controller/cronjob/cronjob_controllerv2.go`.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Annotated, Any, Final, Literal, NamedTuple
from zoneinfo import ZoneInfoNotFoundError

from knarr.client.errors import ApiError, NotFound
from knarr.client.protocol import Object
from knarr.client.resources import CRON_JOBS, JOBS
from knarr.controllers._ownership import in_same_namespace
from knarr.controllers._plans import patch_status, reference_to, with_kind
from knarr.controllers.runtime.declare import Controller, ObjectRow, Question, Views, Watch, Writes
from knarr.controllers.runtime.objects import controller_reference, split
from knarr.controllers.runtime.plan import Event, Plan, Write
from knarr.controllers.runtime.wakes import ItsController, Itself
from knarr.controllers.workloads._cronjob.schedule import Clock, Schedule, latest_due_run
from knarr.kits.text.timestamps import format_time, time_or_none

_SCHEDULED: Final = "batch.kubernetes.io/cronjob-scheduled-timestamp"
_JOB_NAME: Final = re.compile(r"[a-z0-9][a-z0-9.-]*")
_CLOCK_SKEW_SECONDS: Final = 0.1  # added to each wait, because clocks differ
# The groups of writes. Old Jobs are deleted together with the start, so that neither can block the other.
_REPLACE, _START, _STATUS = range(3)


class CronJob(ObjectRow):
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    created: Annotated[str | None, "metadata.creationTimestamp"]
    spec: Annotated[dict[str, Any] | None, "spec"]
    status: Annotated[dict[str, Any] | None, "status"]


class ChildJob(ObjectRow):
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


class _LastSchedule(NamedTuple):
    """The schedule that a CronJob had at its last reconcile."""

    uid: str
    schedule: str | None
    zone: str | None
    changed: int = 0  # when the schedule last changed; 0 if unknown


@dataclass(slots=True)
class _ReconcileState:
    views: Views
    plan: Plan
    cronjob: CronJob
    jobs: list[ChildJob]
    now: float
    spec: Object
    status: Object
    active: list[Object]  # the running Jobs, as in the new status
    changes: Object = field(default_factory=dict)  # the changes of the status

    def add_event(self, reason: str, message: str, kind: Literal["Normal", "Warning"] = "Normal") -> None:
        self.plan.events.append(self.event(reason, message, kind))

    def event(self, reason: str, message: str, kind: Literal["Normal", "Warning"] = "Normal") -> Event:
        return Event(reference_to(CRON_JOBS, self.cronjob), reason, message, kind)


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """The key is the `namespace/name` of a CronJob."""
    plan = Plan()
    cronjob = views[CronJob].get(*split(key))
    if cronjob is None:
        views.memory.pop(key, None)
        return plan
    status = cronjob.status or {}
    jobs = in_same_namespace(cronjob, views[ChildJob].controlled_by(cronjob.uid))
    active = [{"name": "", "uid": ""} | entry for entry in status.get("active") or ()]
    work = _ReconcileState(views, plan, cronjob, jobs, now.timestamp(), cronjob.spec or {}, status, active)
    _prune_active_jobs(work)
    _record_jobs(work)
    # Keep old Jobs until the status has recorded their times. The status write wakes this key again.
    if not work.changes:
        _prune_finished_jobs(work)
    observed = _status_writes(work)
    changed = _schedule_changed_at(work, key)
    if cronjob.deleted is None:
        schedule = _parse_schedule(work)
        if schedule is not None:
            _start_due_job(work, schedule, changed)
    if plan.writes:
        plan.failed = lambda error: observed
    plan.writes += _status_writes(work)
    return plan


def _status_writes(work: _ReconcileState) -> list[Write]:
    cronjob, changes = work.cronjob, dict(work.changes)
    if work.active != (work.status.get("active") or []):
        changes["active"] = work.active or None
    if not changes:
        return []
    body = {"status": changes}
    return [patch_status(CRON_JOBS, cronjob, body, group=_STATUS)]


def _prune_active_jobs(work: _ReconcileState) -> None:
    """Removes the Jobs that have finished or disappeared from the list of running ones. The view may not have a new Job
    yet, so the server confirms that one is missing. Raises ApiError if it cannot tell."""
    namespace, running = work.cronjob.namespace, []
    for entry in work.active:
        job = work.views[ChildJob].get(namespace, entry["name"])
        if job is not None and job.uid == entry["uid"]:
            if job.outcome:
                work.add_event("SawCompletedJob", f"Saw completed job: {job.name}, condition: {job.outcome}")
            else:
                running.append(entry)
        elif _job_exists(work, entry["name"], entry["uid"]):
            running.append(entry)
        else:
            work.add_event("MissingJob", f"Active job went missing: {entry['name']}")
    work.active = running


def _job_exists(work: _ReconcileState, name: str, uid: str) -> bool:
    if not _JOB_NAME.fullmatch(name):  # The name comes from the status, which is not validated.
        return False
    (found,) = work.views.ask(Question(JOBS.path(work.cronjob.namespace, name)))
    if isinstance(found, NotFound):
        return False
    if isinstance(found, ApiError):
        raise found
    return bool(found["metadata"]["uid"] == uid)


def _record_jobs(work: _ReconcileState) -> None:
    """Adds new Jobs to the list of running ones, and updates the times of the last start and the last success."""
    known = {entry["uid"] for entry in work.active}
    for job in work.jobs:
        scheduled = _scheduled_time(work.cronjob, job)
        if job.uid not in known and not job.outcome and job.deleted is None:
            if scheduled is not None:
                work.active.append(_job_reference(job))
            else:
                message = f"Saw a job that the controller did not create or forgot: {job.name}"
                work.add_event("UnexpectedJob", message, "Warning")
        if scheduled is not None and scheduled.timestamp() <= work.now:
            _advance_time(work, "lastScheduleTime", scheduled)
        if job.outcome == "Complete" and (completed := time_or_none(job.completed)) is not None:
            _advance_time(work, "lastSuccessfulTime", completed)


def _scheduled_time(cronjob: CronJob, job: ChildJob) -> datetime | None:
    """The time for which this controller created the Job. None for any other Job, such as a copy of one."""
    time = time_or_none(job.scheduled)
    return time if time is not None and job.name == _job_name(cronjob, int(time.timestamp())) else None


def _status_time(work: _ReconcileState, name: str) -> datetime | None:
    """A timestamp field of the status, including pending changes."""
    return time_or_none(work.changes.get(name) or work.status.get(name))


def _advance_time(work: _ReconcileState, name: str, time: datetime) -> None:
    before = _status_time(work, name)
    if before is None or time.replace(microsecond=0) > before:
        work.changes[name] = format_time(time)


def _job_reference(job: ChildJob) -> Object:
    return reference_to(JOBS, job) | {"resourceVersion": str(job.revision)}


def _prune_finished_jobs(work: _ReconcileState) -> None:
    """Keeps only the last finished Jobs."""
    for outcome, limit in (("Complete", "successfulJobsHistoryLimit"), ("Failed", "failedJobsHistoryLimit")):
        kept = work.spec.get(limit)
        if kept is None:
            continue
        ended = [job for job in work.jobs if job.outcome == outcome and job.deleted is None]
        ended.sort(key=lambda job: (job.started is None, job.started or "", job.name))
        for job in ended[: max(0, len(ended) - kept)]:
            _delete_job(work, job.name, job.uid, _START)


def _delete_job(work: _ReconcileState, name: str, uid: str, group: int) -> None:
    work.plan.writes.append(
        Write(
            "delete",
            JOBS,
            work.cronjob.namespace,
            name,
            uid=uid,
            propagation="Background",
            group=group,
            missing_ok=True,
            on_success=work.event("SuccessfulDelete", f"Deleted job {name}"),
            on_failure=work.event("FailedDelete", "Deleted job: {error}", "Warning"),
        )
    )


def _schedule_changed_at(work: _ReconcileState, key: str) -> int:
    """When this process last saw the schedule or the time zone change; 0 if never."""
    current = _LastSchedule(work.cronjob.uid, work.spec.get("schedule"), work.spec.get("timeZone"))
    before: _LastSchedule = work.views.memory.get(key, current)
    if before.uid == current.uid:
        same = (before.schedule, before.zone) == (current.schedule, current.zone)
        current = before if same else current._replace(changed=int(work.now))
    work.views.memory[key] = current
    return current.changed


def _parse_schedule(work: _ReconcileState) -> Schedule | None:
    """The parsed schedule, or None if no Job should be started. An event then says why."""
    text, zone = work.spec.get("schedule", ""), work.spec.get("timeZone")
    try:
        Clock(zone)
        return None if work.spec.get("suspend") else Schedule(text, zone)
    except ZoneInfoNotFoundError:
        work.add_event("UnknownTimeZone", f'invalid timeZone: "{zone}": unknown time zone {zone}', "Warning")
    except ValueError as error:
        work.add_event("UnparseableSchedule", f'unparseable schedule: "{text}" : {error}', "Warning")
    return None


def _start_due_job(work: _ReconcileState, schedule: Schedule, changed: int) -> None:
    """Plan the Job that is due, if one may be started, and requeue for the next time. changed: when the schedule was
    changed. Its times before that were never due, so they are not missed."""
    spec, now = work.spec, int(work.now)
    since = _status_time(work, "lastScheduleTime") or time_or_none(work.cronjob.created)
    begin = int(since.timestamp()) if since else now
    try:
        found = latest_due_run(schedule, begin, now)
    except ValueError as error:
        work.add_event("InvalidSchedule", f"invalid schedule: {spec.get('schedule')} : {error}", "Warning")
        return
    following = schedule.after(begin if found.latest is None else found.latest)
    if following is not None:
        work.plan.requeue_after = following - work.now + _CLOCK_SKEW_SECONDS
    if found.latest is None or found.latest < changed:
        return
    deadline = spec.get("startingDeadlineSeconds")
    if deadline is not None and found.latest + deadline < now:
        when = datetime.fromtimestamp(found.latest, UTC).strftime("%a, %d %b %Y %H:%M:%S %z")
        work.add_event("MissSchedule", f"Missed scheduled time to start a job: {when}", "Warning")
        return
    if found.many and (deadline is None or latest_due_run(schedule, max(begin, now - deadline), now).many):
        message = "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew"
        work.add_event("TooManyMissedTimes", message, "Warning")
    _start_at(work, schedule, found.latest)


def _start_at(work: _ReconcileState, schedule: Schedule, time: int) -> None:
    spec, cronjob = work.spec, work.cronjob
    name = _job_name(cronjob, time)
    if any(entry["name"] == name for entry in work.active):
        return
    started = datetime.fromtimestamp(time, UTC)
    if work.views[ChildJob].get(cronjob.namespace, name) is not None:
        # The name is taken: by an earlier time in the same minute, or by a Job of another owner.
        if any(job.name == name for job in work.jobs):
            _advance_time(work, "lastScheduleTime", started)
        return
    policy = spec.get("concurrencyPolicy")
    if policy == "Forbid" and work.active:
        message = "Not starting job because prior execution is running and concurrency policy is Forbid"
        work.add_event("JobAlreadyActive", message)
        return
    if policy == "Replace":
        for entry in work.active:
            _delete_job(work, entry["name"], entry["uid"], _REPLACE)
        work.active = []
    work.plan.writes.append(
        Write(
            "create",
            JOBS,
            cronjob.namespace,
            body=_new_job(cronjob, name, time, schedule),
            group=_START,
            exists_ok=True,
            on_success=work.event("SuccessfulCreate", f"Created job {name}"),
            on_failure=work.event("FailedCreate", "Error creating job: {error}", "Warning"),
        )
    )
    # The next reconcile sees the Job and adds it to the list of running ones.
    _advance_time(work, "lastScheduleTime", started)


def _job_name(cronjob: CronJob, time: int) -> str:
    return f"{cronjob.name}-{time // 60}"


def _new_job(cronjob: CronJob, name: str, time: int, schedule: Schedule) -> Object:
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
    return with_kind(JOBS, metadata=made, spec=template.get("spec") or {})


CONTROLLER = Controller(
    name="cronjob",
    account="cronjob-controller",
    watches=(
        Watch(CRON_JOBS, CronJob, (Itself(),)),
        Watch(JOBS, ChildJob, (ItsController("CronJob"),)),
    ),
    writes=(
        Writes(CRON_JOBS, ("patch",), "status", ("status",)),
        Writes(JOBS, ("create", "delete", "get")),
    ),
    reconcile=reconcile,
    extra_rules=({"apiGroups": ["batch"], "resources": ["cronjobs/finalizers"], "verbs": ["update"]},),
)

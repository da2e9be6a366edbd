"""CronJob: creates a Job at each time of a schedule.

A Job's name contains the minute at which it was due, and the Job is kept until the status records that time. So
no scheduled time gets two Jobs, whatever fails in between. Each reconcile first updates the status from the existing
Jobs, then deletes old ones and starts what is due, and finally waits for the next time.
Source: kubernetes `pkg/controller/cronjob/cronjob_controllerv2.go`.

Unlike in Kubernetes, a Job that is missing from `status.active` is added again. Days on which the clock changes at
midnight, or by half an hour, are not skipped.
"""

import re
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Annotated, Any, Final, Literal, NamedTuple

from knarr.client.errors import ApiError, NotFound
from knarr.client.protocol import Object
from knarr.client.resources import CRON_JOBS, JOBS
from knarr.controllers._ownership import in_same_namespace
from knarr.controllers._plans import patch_status, reference_to, with_kind
from knarr.controllers.runtime.declare import Controller, ObjectRow, Question, Views, Watch, Writes
from knarr.controllers.runtime.objects import controller_reference, split
from knarr.controllers.runtime.plan import Event, Plan, Write
from knarr.controllers.runtime.wakes import ItsController, Itself
from knarr.kits.cron import Schedule, ZoneClock, latest_due_run
from knarr.kits.text.timestamps import format_time, time_or_none

_SCHEDULED: Final = "batch.kubernetes.io/cronjob-scheduled-timestamp"
_JOB_NAME: Final = re.compile(r"[a-z0-9][a-z0-9.-]*")
_CLOCK_SKEW_SECONDS: Final = 0.1  # added to each wait, because clocks differ
# The groups of writes. Old Jobs are deleted in the group that creates the new Job, so that neither blocks the other.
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
    """Start a CronJob's due Job, and delete its old Jobs. The key is the CronJob's `namespace/name`."""
    plan = Plan()
    cronjob = views[CronJob].get(*split(key))
    if cronjob is None:
        views.memory.pop(key, None)
        return plan
    status = cronjob.status or {}
    jobs = in_same_namespace(cronjob, views[ChildJob].controlled_by(cronjob.uid))
    active = [{"name": "", "uid": ""} | entry for entry in status.get("active") or ()]
    state = _ReconcileState(
        views=views,
        plan=plan,
        cronjob=cronjob,
        jobs=jobs,
        now=now.timestamp(),
        spec=cronjob.spec or {},
        status=status,
        active=active,
    )
    _prune_active_jobs(state)
    _record_jobs(state)
    # Keep old Jobs until the status has recorded their times. The status write wakes this key again.
    if not state.changes:
        _prune_finished_jobs(state)
    observed = _status_writes(state)
    changed = _schedule_changed_at(state, key)
    if cronjob.deleted is None:
        schedule = _parse_schedule(state)
        if schedule is not None:
            _start_due_job(state, schedule, changed)
    if plan.writes:
        plan.failed = lambda error: observed
    plan.writes += _status_writes(state)
    return plan


def _status_writes(state: _ReconcileState) -> list[Write]:
    cronjob, changes = state.cronjob, dict(state.changes)
    if state.active != (state.status.get("active") or []):
        changes["active"] = state.active or None
    if not changes:
        return []
    body = {"status": changes}
    return [patch_status(CRON_JOBS, cronjob, body, group=_STATUS)]


def _prune_active_jobs(state: _ReconcileState) -> None:
    """Remove finished and missing Jobs from `state.active`.

    The view may lack a new Job, so the server must confirm that a Job is missing. Raises ApiError if the request fails.
    """
    namespace, running = state.cronjob.namespace, []
    for entry in state.active:
        job = state.views[ChildJob].get(namespace, entry["name"])
        if job is not None and job.uid == entry["uid"]:
            if job.outcome:
                state.add_event("SawCompletedJob", f"Saw completed job: {job.name}, condition: {job.outcome}")
            else:
                running.append(entry)
        elif _job_exists(state, entry["name"], entry["uid"]):
            running.append(entry)
        else:
            state.add_event("MissingJob", f"Active job went missing: {entry['name']}")
    state.active = running


def _job_exists(state: _ReconcileState, name: str, uid: str) -> bool:
    if not _JOB_NAME.fullmatch(name):  # The name comes from the status, which is not validated.
        return False
    (found,) = state.views.ask(Question(JOBS.path(state.cronjob.namespace, name)))
    if isinstance(found, NotFound):
        return False
    if isinstance(found, ApiError):
        raise found
    return bool(found["metadata"]["uid"] == uid)


def _record_jobs(state: _ReconcileState) -> None:
    """Adds new Jobs to the list of running ones, and updates the times of the last start and the last success."""
    known = {entry["uid"] for entry in state.active}
    for job in state.jobs:
        scheduled = _scheduled_time(state.cronjob, job)
        if job.uid not in known and not job.outcome and job.deleted is None:
            if scheduled is not None:
                state.active.append(_job_reference(job))
            else:
                message = f"Saw a job that the controller did not create or forgot: {job.name}"
                state.add_event("UnexpectedJob", message, "Warning")
        if scheduled is not None and scheduled.timestamp() <= state.now:
            _advance_status_time(state, "lastScheduleTime", scheduled)
        if job.outcome == "Complete" and (completed := time_or_none(job.completed)) is not None:
            _advance_status_time(state, "lastSuccessfulTime", completed)


def _scheduled_time(cronjob: CronJob, job: ChildJob) -> datetime | None:
    """The Job's scheduled time. None if this controller did not create the Job, as with a copy of a scheduled Job."""
    time = time_or_none(job.scheduled)
    return time if time is not None and job.name == _job_name(cronjob, int(time.timestamp())) else None


def _status_time(state: _ReconcileState, name: str) -> datetime | None:
    """A timestamp field of the status, including pending changes."""
    return time_or_none(state.changes.get(name) or state.status.get(name))


def _advance_status_time(state: _ReconcileState, name: str, time: datetime) -> None:
    before = _status_time(state, name)
    if before is None or time.replace(microsecond=0) > before:
        state.changes[name] = format_time(time)


def _job_reference(job: ChildJob) -> Object:
    return reference_to(JOBS, job) | {"resourceVersion": str(job.revision)}


def _prune_finished_jobs(state: _ReconcileState) -> None:
    """Delete the oldest finished Jobs beyond the CronJob's history limits."""
    for outcome, limit in (("Complete", "successfulJobsHistoryLimit"), ("Failed", "failedJobsHistoryLimit")):
        kept = state.spec.get(limit)
        if kept is None:
            continue
        ended = [job for job in state.jobs if job.outcome == outcome and job.deleted is None]
        ended.sort(key=lambda job: (job.started is None, job.started or "", job.name))
        for job in ended[: max(0, len(ended) - kept)]:
            _delete_job(state, job.name, job.uid, _START)


def _delete_job(state: _ReconcileState, name: str, uid: str, group: int) -> None:
    state.plan.writes.append(
        Write(
            "delete",
            JOBS,
            state.cronjob.namespace,
            name,
            uid=uid,
            propagation="Background",
            group=group,
            missing_ok=True,
            on_success=state.event("SuccessfulDelete", f"Deleted job {name}"),
            on_failure=state.event("FailedDelete", "Deleted job: {error}", "Warning"),
        )
    )


def _schedule_changed_at(state: _ReconcileState, key: str) -> int:
    """When this process last saw the schedule or the time zone change; 0 if never."""
    current = _LastSchedule(state.cronjob.uid, state.spec.get("schedule"), state.spec.get("timeZone"))
    before: _LastSchedule = state.views.memory.get(key, current)
    if before.uid == current.uid:
        same = (before.schedule, before.zone) == (current.schedule, current.zone)
        current = before if same else current._replace(changed=int(state.now))
    state.views.memory[key] = current
    return current.changed


def _parse_schedule(state: _ReconcileState) -> Schedule | None:
    """The parsed schedule, or None if no Job should be started. An event then says why."""
    text, zone = state.spec.get("schedule", ""), state.spec.get("timeZone")
    try:
        ZoneClock(zone)
        return None if state.spec.get("suspend") else Schedule(text, zone)
    except KeyError:  # Catches ZoneInfoNotFoundError, so that zoneinfo is imported only if a time zone is set.
        state.add_event("UnknownTimeZone", f'invalid timeZone: "{zone}": unknown time zone {zone}', "Warning")
    except ValueError as error:
        state.add_event("UnparseableSchedule", f'unparseable schedule: "{text}" : {error}', "Warning")
    return None


def _start_due_job(state: _ReconcileState, schedule: Schedule, changed: int) -> None:
    """Plan the Job that is due, if it may be started, and requeue for the next scheduled time.

    changed: when the schedule was changed. Earlier times were never due, so they do not count as missed.
    """
    spec, now = state.spec, int(state.now)
    since = _status_time(state, "lastScheduleTime") or time_or_none(state.cronjob.created)
    begin = int(since.timestamp()) if since else now
    try:
        found = latest_due_run(schedule, begin, now)
    except ValueError as error:
        state.add_event("InvalidSchedule", f"invalid schedule: {spec.get('schedule')} : {error}", "Warning")
        return
    following = schedule.after(begin if found.latest is None else found.latest)
    if following is not None:
        state.plan.requeue_after = following - state.now + _CLOCK_SKEW_SECONDS
    if found.latest is None or found.latest < changed:
        return
    deadline = spec.get("startingDeadlineSeconds")
    if deadline is not None and found.latest + deadline < now:
        when = datetime.fromtimestamp(found.latest, UTC).strftime("%a, %d %b %Y %H:%M:%S %z")
        state.add_event("MissSchedule", f"Missed scheduled time to start a job: {when}", "Warning")
        return
    if found.many and (deadline is None or latest_due_run(schedule, max(begin, now - deadline), now).many):
        message = "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew"
        state.add_event("TooManyMissedTimes", message, "Warning")
    _start_job(state, schedule, found.latest)


def _start_job(state: _ReconcileState, schedule: Schedule, time: int) -> None:
    spec, cronjob = state.spec, state.cronjob
    name = _job_name(cronjob, time)
    if any(entry["name"] == name for entry in state.active):
        return
    started = datetime.fromtimestamp(time, UTC)
    if state.views[ChildJob].get(cronjob.namespace, name) is not None:
        # The name is taken: by an earlier time in the same minute, or by a Job of another owner.
        if any(job.name == name for job in state.jobs):
            _advance_status_time(state, "lastScheduleTime", started)
        return
    policy = spec.get("concurrencyPolicy")
    if policy == "Forbid" and state.active:
        message = "Not starting job because prior execution is running and concurrency policy is Forbid"
        state.add_event("JobAlreadyActive", message)
        return
    if policy == "Replace":
        for entry in state.active:
            _delete_job(state, entry["name"], entry["uid"], _REPLACE)
        state.active = []
    state.plan.writes.append(
        Write(
            "create",
            JOBS,
            cronjob.namespace,
            body=_new_job(cronjob, name, time, schedule),
            group=_START,
            exists_ok=True,
            on_success=state.event("SuccessfulCreate", f"Created job {name}"),
            on_failure=state.event("FailedCreate", "Error creating job: {error}", "Warning"),
        )
    )
    # The next reconcile sees the Job and adds it to the list of running ones.
    _advance_status_time(state, "lastScheduleTime", started)


def _job_name(cronjob: CronJob, time: int) -> str:
    return f"{cronjob.name}-{time // 60}"


def _new_job(cronjob: CronJob, name: str, time: int, schedule: Schedule) -> Object:
    template = (cronjob.spec or {}).get("jobTemplate") or {}
    metadata = template.get("metadata") or {}
    when = datetime.fromtimestamp(time, schedule.clock.zone or UTC).isoformat().replace("+00:00", "Z")
    job_metadata: Object = {
        "name": name,
        "annotations": (metadata.get("annotations") or {}) | {_SCHEDULED: when},
        "ownerReferences": [controller_reference(CRON_JOBS, cronjob.name, cronjob.uid)],
    }
    if metadata.get("labels"):
        job_metadata["labels"] = metadata["labels"]
    return with_kind(JOBS, metadata=job_metadata, spec=template.get("spec") or {})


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

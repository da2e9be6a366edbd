"""Judges a CronJob by its last success, because the Jobs of failed runs may be gone, or may never have existed.

    last success      due        due        now
    -----|-------------|----------|----------|
                       '- missed, unless its Job is still active; then it hangs if it has run for too long

The start of a later run does not change the verdict. The verdict changes when a run succeeds.
"""

import math
from dataclasses import dataclass
from typing import Final, NamedTuple

from knarr.client.protocol import Object
from knarr.client.resources import JOBS
from knarr.conventions.faults import ref_of
from knarr.conventions.workload_kinds import BATCH_KINDS
from knarr.diagnosis.due_runs import COUNTED_MAX, DueRuns
from knarr.diagnosis.inquiry import REACTION_SECONDS, Cause, Inquiry, Verdict, has_error
from knarr.diagnosis.jobs import failure_condition
from knarr.diagnosis.object_refs import uid_or_name
from knarr.diagnosis.rejections import creation_causes
from knarr.kits.objects import at, condition, controller_uid, name_of, namespace_of, title
from knarr.kits.text.human_time import duration
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.kits.text.wording import command, format_count

_SCHEDULE_WARNINGS: Final = ("MissSchedule", "UnknownTimeZone", "UnparseableSchedule", "InvalidSchedule")
_LATE_START_SECONDS: Final = 60
_STATUS_DELAY_SECONDS: Final = 5  # A CronJob and its Jobs are not read at the same moment.
#: A run counts as hung only if it has taken at least this long. It must also have taken twice its usual time, and the
#: next run must be due.
_HANG_SECONDS_MIN: Final = 120
#: If no successful Job shows the usual duration, a run may take two periods, but not longer than this.
_FIRST_RUN_SECONDS_MAX: Final = 6 * 3600


class _Run(NamedTuple):
    """An active Job that the schedule has started."""

    name: str
    due: float
    started: float


@dataclass(frozen=True, slots=True)
class _RunHistory:
    """What a CronJob and its Jobs show of its runs. Times are Unix seconds, and 0 means never."""

    item: Object
    scheduled: float
    succeeded: float
    active: list[_Run]  # the runs that matter for the next success, the oldest first
    usual_seconds: float | None

    @property
    def counted_from(self) -> float:
        """The time from which missed runs count.

        Earlier runs do not count, because the CronJob was suspended, had another schedule, or has succeeded since.
        """
        return max(self.succeeded, float(self.item["scheduleWritten"]))


async def check_cron_job(inquiry: Inquiry, item: Object) -> Verdict:
    jobs = await inquiry.reader.grouped(JOBS, namespace_of(item), controller_uid, uid_or_name(item))
    inquiry.covered.add(uid_or_name(item))
    jobs = sorted(jobs or (), key=lambda job: (_creation_time(job), name_of(job)))
    record = _run_history(item, jobs)
    active = [job for job in jobs if not _is_finished(job)]
    latest = [job for job in jobs if _is_finished(job) and _creation_time(job) >= record.succeeded][-1:]
    failures = await inquiry.causes_of(latest)
    known = {(each.reason, each.message) for each in failures}
    # Starts and retries are normal for a CronJob. If they take too long, the run counts as hung.
    current = [each for each in await inquiry.causes_of(active) if each.severity != "progressing"]
    current = [each for each in current if (each.reason, each.message) not in known]
    if item["spec"].get("suspend"):
        return Verdict("it is suspended", inquiry.softened([*failures, *current], "warning"), conclusive=False)
    if failures and _creation_time(latest[0]) < item["resumed"]:
        failures = inquiry.softened(failures, "warning")
    causes = await creation_causes(inquiry, item)
    if has_error(causes) or (has_error(failures) and _keeps_evidence(item, failures)):
        causes = [*failures, *current, *causes]
    elif lapse := _overdue_cause(inquiry, record, failures, current):
        return Verdict("its runs do not succeed", [lapse, *inquiry.softened(current, "warning"), *causes])
    else:
        causes = [*failures, *current, *causes]
    causes += await _skipped_run_causes(inquiry, record)
    if latest and failure_condition(latest[0]):
        return Verdict("its last finished run failed", causes)
    if active:
        return Verdict(f"it has {format_count(len(active), 'active Job')}", causes)
    if latest or (record.succeeded and record.succeeded >= record.scheduled):
        when = f" {inquiry.ago(record.succeeded)}" if record.succeeded else ""
        return Verdict(f"its last run succeeded{when}", causes)
    if record.scheduled:
        summary = f"the result of the run that was due {inquiry.ago(record.scheduled)} is not recorded"
        return Verdict(summary, causes, conclusive=False)
    return Verdict("it has not run yet", causes, conclusive=False)


def _creation_time(job: Object) -> float:
    return seconds_or_zero(job["metadata"]["creationTimestamp"])


def _is_finished(job: Object) -> bool:
    return bool(condition(job, "Complete", "True") or failure_condition(job))


def _run_history(item: Object, jobs: list[Object]) -> _RunHistory:
    status = item.get("status") or {}
    times = [
        (seconds_or_zero(at(job, "status", "startTime")), seconds_or_zero(at(job, "status", "completionTime")))
        for job in jobs
        if condition(job, "Complete", "True")
    ]
    succeeded = max([seconds_or_zero(status.get("lastSuccessfulTime")), *(end for _, end in times)])
    by_name = {name_of(job): job for job in jobs}
    active = []
    for name in {*by_name, *(each.get("name", "") for each in status.get("active") or ())}:
        # The controller ends a Job's name with the minute at which it is due. Other Jobs were created by hand.
        minute, job = name.removeprefix(f"{name_of(item)}-"), by_name.get(name)
        if minute.isdecimal() and not (job and _is_finished(job)):
            active.append(_Run(name, int(minute) * 60, _creation_time(job) if job else int(minute) * 60))
    # An active run delays later runs only under Forbid. Under other policies, ignore runs from before the last success.
    if item["spec"].get("concurrencyPolicy") != "Forbid":
        active = [each for each in active if each.started >= succeeded]
    return _RunHistory(
        item=item,
        scheduled=seconds_or_zero(status.get("lastScheduleTime")),
        succeeded=succeeded,
        active=sorted(active, key=lambda each: each.due),
        usual_seconds=max((end - start for start, end in times if start and end), default=None),
    )


def _keeps_evidence(item: Object, failures: list[Cause]) -> bool:
    """Whether the causes found in the last failed Job stay available and unchanged until a run succeeds."""
    has_ttl = at(item, "spec", "jobTemplate", "spec", "ttlSecondsAfterFinished") is not None
    is_kept = item["spec"].get("failedJobsHistoryLimit") != 0 and not has_ttl
    return is_kept and all(each.object.kind != "Job" for each in failures)


def _overdue_cause(inquiry: Inquiry, record: _RunHistory, failures: list[Cause], current: list[Cause]) -> Cause | None:
    """A single cause for an overdue success, whatever the reason. `current` are the causes of the active Jobs."""
    item, now = record.item, inquiry.now
    last_run = record.scheduled if record.scheduled > item["scheduleWritten"] else 0
    try:
        runs = DueRuns(item["spec"]["schedule"], item["spec"].get("timeZone"), last_run)
    except ValueError as error:
        return _never_scheduled_cause(inquiry, item, str(error))
    if runs.after(now) == math.inf:
        return _never_scheduled_cause(inquiry, item, f"no date matches {item['spec']['schedule']}")
    has_vanished = not record.active and _has_ended_without_success(record, now)
    end = record.active[0].due - 1 if record.active else now - _LATE_START_SECONDS
    is_missed = has_error(failures) or has_vanished or runs.is_any_between(record.counted_from, end)
    hung = _hung_run(record, runs, now)
    # A hung run needs no cause of its own if an error of an active Job already explains the hang.
    if not is_missed and (hung is None or has_error(current)):
        return None
    text = f"{title(item)} {'no longer succeeds' if record.succeeded else 'has never succeeded'}"
    cause = inquiry.cause("error", "NoRecentSuccess", text, ref_of(item))
    _add_due_run_count(inquiry, cause, record, runs)
    if reasons := [each for each in (*current, *failures) if each.severity == "error"]:
        cause.evidence += [f"in its last run, {reasons[0].message}", *reasons[0].evidence]
        cause.hint = reasons[0].hint
        cause.logs = reasons[0].logs
        cause.oldest_pod = reasons[0].oldest_pod
        cause.explained_by = tuple({each.reason: None for each in reasons if each.object.kind not in BATCH_KINDS})
    elif hung:
        _explain_hang(inquiry, cause, record, hung)
    else:
        _explain_absence(cause, record, has_vanished)
    return cause


def _never_scheduled_cause(inquiry: Inquiry, item: Object, evidence: str) -> Cause:
    hint = "correct the schedule; if the CronJob is only run by hand, set `suspend: true`"
    text = f"the schedule of {title(item)} never starts a run"
    return inquiry.cause("error", "NeverScheduled", text, ref_of(item), evidence, hint=hint)


def _has_ended_without_success(record: _RunHistory, now: float) -> bool:
    return bool(max(record.succeeded, record.item["resumed"]) < record.scheduled < now - _STATUS_DELAY_SECONDS)


def _hung_run(record: _RunHistory, runs: DueRuns, now: float) -> _Run | None:
    if not record.active:
        return None
    run = record.active[0]
    if not runs.is_any_between(run.started, now - REACTION_SECONDS, allow_clock_change=False):
        return None
    if record.usual_seconds is None:
        following = runs.after(run.started)
        limit = min(2 * (runs.after(following) - following), _FIRST_RUN_SECONDS_MAX)
    else:
        limit = 2 * record.usual_seconds
    return run if now - run.started > max(limit, _HANG_SECONDS_MIN) else None


def _add_due_run_count(inquiry: Inquiry, cause: Cause, record: _RunHistory, runs: DueRuns) -> None:
    since = record.succeeded or _creation_time(record.item)
    count = runs.count_between(since, inquiry.now)
    due = format_count(count, "run")
    if count == COUNTED_MAX:
        due = f"at least {due}"
    start = "its last success was" if record.succeeded else "it was created"
    missed = f", and its schedule has had {due} since" if count else ""
    cause.evidence.append(f"{start} {inquiry.ago(since)}{missed}")
    cause.fields = {"runsDue": str(count)}


def _explain_hang(inquiry: Inquiry, cause: Cause, record: _RunHistory, run: _Run) -> None:
    usual = "" if record.usual_seconds is None else f"; earlier runs took up to {duration(record.usual_seconds)}"
    cause.evidence.append(f"Job {run.name} has been active for {duration(inquiry.now - run.started)}{usual}")
    target = run.name, namespace_of(record.item)
    cause.hint = command("see what it waits for: knarr logs job/{} -n {}", *target)
    cause.hint += command("; to abort that run: knarr delete job {} -n {}", *target)
    cause.hint += ". With activeDeadlineSeconds, such runs end by themselves"


def _explain_absence(cause: Cause, record: _RunHistory, has_vanished: bool) -> None:
    spec = record.item["spec"]
    if record.active:
        name = record.active[0].name
        cause.evidence.append(f"no Job is left of the run that failed or did not start; Job {name} is under way")
        if spec.get("concurrencyPolicy") == "Replace":
            cause.evidence.append("the policy Replace ends each run when the next is due")
        cause.hint = command("see how this run goes: knarr logs job/{} -n {} --follow", name, namespace_of(record.item))
    elif has_vanished:
        cause.evidence.append("its last run did not succeed, and its Job is gone")
        cause.hint = "to see why, keep failed Jobs: check failedJobsHistoryLimit and ttlSecondsAfterFinished"
    else:
        cause.evidence.append("the last run that was due did not start")
        deadline = spec.get("startingDeadlineSeconds")
        cause.hint = "" if deadline is None else f"raise startingDeadlineSeconds from {deadline}, and "
        cause.hint += "check that the controllers run"


async def _skipped_run_causes(inquiry: Inquiry, record: _RunHistory) -> list[Cause]:
    item = record.item
    for event in await inquiry.reader.events(item):
        if event.time <= record.scheduled:
            break
        if event.reason in _SCHEDULE_WARNINGS or (event.reason == "JobAlreadyActive" and record.active):
            hint = "check its schedule and startingDeadlineSeconds"
            if record.active:
                hint = "its active Job takes longer than the schedule allows: make it faster, or run it less often"
            text, evidence = f"{title(item)} skipped a run", f"{inquiry.ago(event.time)}: {event.message}"
            return [inquiry.cause("warning", "RunSkipped", text, ref_of(item), evidence, hint=hint)]
    return []

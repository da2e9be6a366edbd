"""Checks Jobs. A failure is ignored if a later attempt has succeeded, or is likely to succeed."""

from typing import Final

from knarr.client.protocol import Object
from knarr.codec import json_loads
from knarr.conventions.faults import ref_of
from knarr.diagnosis.fault_times import restart_count
from knarr.diagnosis.inquiry import START_SECONDS, Cause, Inquiry, Verdict, only_warnings
from knarr.diagnosis.object_refs import uid_or_name
from knarr.diagnosis.pod_index import CRASH_LOOP_RESTARTS, Pod
from knarr.diagnosis.pod_troubles import trouble_causes
from knarr.diagnosis.rejections import creation_causes
from knarr.diagnosis.restarts import next_start_causes
from knarr.diagnosis.workloads import pods_of
from knarr.kits.objects import at, condition, name_of, namespace_of, reason_and_message, title
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.kits.text.wording import command, format_count

_ENDED_ATTEMPTS: Final = ("ContainerExited", "ContainerLost", "ContainerStopped", "OutOfMemory", "ProbeFailed")


def failure_condition(job: Object) -> Object:
    return condition(job, "Failed", "True") or condition(job, "FailureTarget", "True")


async def check_job(inquiry: Inquiry, job: Object) -> Verdict:
    status, where = job.get("status") or {}, ref_of(job)
    inquiry.covered.add(uid_or_name(job))
    if condition(job, "Complete", "True") or condition(job, "SuccessCriteriaMet", "True"):
        return Verdict("it has completed")
    if job["spec"].get("suspend") and not failure_condition(job):
        return Verdict("it is suspended", conclusive=False)
    pods = await pods_of(inquiry, job, {uid_or_name(job)})
    failed = [pod for pod in pods or () if pod.phase == "Failed" and not pod.deleted]
    if failure_condition(job):
        return Verdict("it has failed", await _failure_causes(inquiry, job, failed))
    active = [pod for pod in pods or () if not pod.ended]
    causes = await _attempt_causes(inquiry, job, active, failed) + await next_start_causes(inquiry, active)
    causes += await trouble_causes(inquiry, active)
    if active and status.get("failed"):
        text = f"{title(job)} has had {format_count(status['failed'], 'failed pod')}"
        hint = command("knarr why pod/{} -n {}", failed[-1].name, where.namespace) if failed else ""
        causes.append(inquiry.cause("warning", "FailedPods", text, where, hint=hint))
    if pods is not None and not active and only_warnings(causes):
        severity = inquiry.severity(status.get("startTime") or job["metadata"]["creationTimestamp"], START_SECONDS)
        text = f"{title(job)} has not finished, and has no active pod"
        causes.append(inquiry.cause(severity, "Incomplete", text, where))
    counts = (f"{status.get(field, 0)} {field}" for field in ("active", "succeeded", "failed"))
    return Verdict(f"it has not finished (pods: {', '.join(counts)})", causes)


async def _attempt_causes(inquiry: Inquiry, job: Object, active: list[Pod], failed: list[Pod]) -> list[Cause]:
    """The causes of a Job's failed attempts.

    The first failures are only `progressing`, because a retry may pass. After repeated failures, the failed attempts
    are reported even while the next retry runs.
    """
    causes = await inquiry.causes_of_pods(active)
    if not active and (rejections := await creation_causes(inquiry, job)):
        return rejections
    restarts = max((restart_count(json_loads(pod.encoded)) for pod in active if pod.encoded), default=0)
    failures = 0 if at(job, "status", "succeeded") else at(job, "status", "failed") or 0
    if failures + restarts >= CRASH_LOOP_RESTARTS:
        return causes + await inquiry.causes_of_pods(failed)
    ended = [each for each in causes if each.reason in _ENDED_ATTEMPTS]
    ended += [] if active else await inquiry.causes_of_pods(failed)
    return [*(each for each in causes if each.reason not in _ENDED_ATTEMPTS), *inquiry.softened(ended, "progressing")]


async def _failure_causes(inquiry: Inquiry, job: Object, pods: list[Pod]) -> list[Cause]:
    failure = failure_condition(job)
    final = f"{title(job)} failed {inquiry.age(failure.get('lastTransitionTime'))} ago, and is not retried"
    if failure.get("reason") != "DeadlineExceeded" and (causes := await inquiry.causes_of_pods(pods)):
        causes[0].evidence.append(f"{final}: {reason_and_message(failure)}")
        return causes
    hint = "fix the cause, and create the Job again"
    if failure.get("reason") == "DeadlineExceeded":
        hint = f"make it faster, or raise activeDeadlineSeconds from {job['spec'].get('activeDeadlineSeconds')}"
    cause = inquiry.cause(
        "error", "JobFailed", f"{title(job)} has failed", ref_of(job), final, reason_and_message(failure), hint=hint
    )
    # Read only the logs since this Job's start, because an earlier Job may have had the same name.
    started = at(job, "status", "startTime")
    cause.logs = await inquiry.reader.stored_log(
        namespace_of(job), workload=f"Job/{name_of(job)}", since=seconds_or_zero(started)
    )
    if not cause.logs and at(job, "spec", "template", "spec", "restartPolicy") == "OnFailure":
        cause.hint = "its pods are deleted when it fails: to keep their logs, run it with restartPolicy: Never"
    return [cause]

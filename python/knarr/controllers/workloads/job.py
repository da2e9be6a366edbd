"""Job: runs pods until enough of them have succeeded, or too many have failed.

Each reconcile first adopts pods. Then it checks whether the Job has to end. If so, it deletes the running pods,
otherwise it creates or deletes pods as needed. Then it counts the pods that have terminated (`_job/count.py`).
Source: kubernetes `pkg/controller/job/job_controller.go`. Kubernetes' controller waits for pods that are missing in
its cache; here the runner does that.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Final

from knarr.client.protocol import Object
from knarr.client.resources import JOBS, PODS
from knarr.controllers._ownership import confirm_adoptable, in_same_namespace
from knarr.controllers._pods import pods_per_plan_max
from knarr.controllers.runtime.declare import Controller, Views, Watch, Writes
from knarr.controllers.runtime.objects import controller_reference, split
from knarr.controllers.runtime.plan import Event, Plan, Write, reference, slow_start
from knarr.controllers.runtime.wakes import ItsController, Itself, SelectedBy
from knarr.controllers.workloads._job import backoff, indexes, policy
from knarr.controllers.workloads._job.count import (
    Change,
    FinishCondition,
    JobState,
    PodCounts,
    accounting_writes,
    remove_tracking_finalizer,
)
from knarr.controllers.workloads._job.pods import TRACKING, Job, Outcome, Pod, PodBuilder, PodDetail, deletion_order
from knarr.controllers.workloads._job.restarts import Restarts
from knarr.kits.text.timestamps import time_or_none

_BURST: Final = 500  # pods created or deleted per reconcile; more for a large Job, see _burst_limit
# A reconcile of a large Job reads all its pods, so it may create one new pod per this many existing pods.
_PODS_PER_CREATION: Final = 20
# The delay until the next reconcile: one second per this many pods, because with thousands of pods some end all the
# time. A reconcile takes a tenth of that.
_PODS_PER_SECOND: Final = 20_000
_SMALL_JOB_PODS: Final = 100  # up to this many pods, each change leads to a reconcile
_REREAD_SECONDS: Final = 1.0  # seconds until more pods with restarts are read


@dataclass(slots=True)
class _JobMemory:
    """What is known about one Job beyond the views."""

    uid: str
    rests_until: datetime | None = None  # the earliest next reconcile of a large Job
    streak: backoff.FailureStreak = field(default_factory=backoff.FailureStreak)
    restarts: Restarts = field(default_factory=Restarts)


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """The key is the `namespace/name` of a Job."""
    plan = Plan()
    job = views[Job].get(*split(key))
    if job is None or job.finished or not job.is_managed:
        known = views.memory.pop(key, None)
        if job is not None and known is not None and known.uid == job.uid and _too_many_succeeded(job):
            words = "Too many succeeded pods running after completion count reached"
            plan.events.append(_warning(job, "TooManySucceededPods", words))
        return plan
    if (job.spec or {}).get("completionMode") not in (None, "NonIndexed", "Indexed"):
        words = "Skipped Job sync because completion mode is unknown"
        return Plan(events=[_warning(job, "UnknownCompletionMode", words)])
    memory: _JobMemory | None = views.memory.get(key)
    if memory is None or memory.uid != job.uid:
        memory = views.memory[key] = _JobMemory(job.uid)
    plan.requeue_after = _throttle_delay(memory.rests_until, now)
    if plan.requeue_after is not None:
        return plan
    pods = _claim_pods(views, plan, job)
    if plan.writes:
        return plan
    count = JobState(job, pods, views[PodDetail], views[Outcome], now)
    numbers = count.seen()
    ending = _finish_condition(count, plan, _exceeds_restart_limit(views, count, plan, memory.restarts))
    if count.index_limit is None:
        memory.streak.update(pods, count.has_outcome, count.ended_at)
    change: Change = ""
    if ending is not None:
        _delete_pods(count, plan, count.active, tracked=True)
        numbers = _subtract_pods(numbers, count.active)
    else:
        if job.deleted is None:
            numbers = _scale_pods(count, plan, numbers, memory.streak.wait(now))
        if _is_complete(count, numbers):
            ending = FinishCondition(True, "CompletionsReached", "Reached expected number of succeeded pods")
        elif job.deleted is None:
            change = _suspension_change(count)
    if plan.writes:
        # Even if a creation or deletion fails, ended pods are counted and a resumed Job starts its deadline.
        plan.failed = lambda error: accounting_writes(count, count.seen(), None, change, 0)
    group = max((write.group for write in plan.writes), default=-1) + 1
    plan.writes += accounting_writes(count, numbers, ending, change, group)
    if len(pods) > _SMALL_JOB_PODS and len(plan.writes) < _BURST:
        memory.rests_until = now + timedelta(seconds=len(pods) / _PODS_PER_SECOND)
    return plan


def _too_many_succeeded(job: Job) -> bool:
    completions = (job.spec or {}).get("completions")
    return job.is_true("Complete") and completions is not None and (job.status or {}).get("succeeded", 0) > completions


def _warning(job: Job, reason: str, message: str) -> Event:
    return Event(reference(JOBS, job.namespace, job.name, job.uid), reason, message, "Warning")


def _throttle_delay(until: datetime | None, now: datetime) -> float | None:
    """Seconds until the next reconcile of a large Job; None: now."""
    left = (until - now).total_seconds() if until is not None else 0.0
    return left if left > 0 else None


def _claim_pods(views: Views, plan: Plan, job: Job) -> list[Pod]:
    """The Job's pods. If some are being adopted or released, decide nothing else before that is done."""
    pods = views[Pod]
    if job.deleted is None:
        owner = controller_reference(JOBS, job.name, job.uid)
        for pod in in_same_namespace(job, pods.strays(job.uid, job.selector)):
            body: Object = {
                "metadata": {
                    "ownerReferences": [{"$patch": "delete", "uid": job.uid}],
                    "$deleteFromPrimitiveList/finalizers": [TRACKING],
                }
            }
            plan.writes.append(_patch_pod(pod, body))
        orphans = (pod for pod in pods.orphans(job.selector, job.namespace) if pod.deleted is None)
        for pod in confirm_adoptable(views, JOBS, job, orphans):
            body = {"metadata": {"ownerReferences": [owner], "finalizers": [TRACKING]}}
            plan.writes.append(_patch_pod(pod, body))
    return in_same_namespace(job, pods.controlled_by(job.uid))


def _patch_pod(pod: Pod, body: Object) -> Write:
    return Write("patch", PODS, pod.namespace, pod.name, body, patch_type="strategic", uid=pod.uid, missing_ok=True)


def _finish_condition(count: JobState, plan: Plan, restarted: bool) -> FinishCondition | None:
    """Why the Job ends early. An earlier decision stays. restarted: its containers have restarted too often."""
    spec = count.spec
    for each in count.status.get("conditions") or ():
        if each["type"] in ("SuccessCriteriaMet", "FailureTarget") and each["status"] == "True":
            return FinishCondition(
                each["type"] == "SuccessCriteriaMet", each.get("reason", ""), each.get("message", "")
            )
    if spec.get("podFailurePolicy"):
        for pod in count.pods:
            message = count.verdict(pod).message if count.failed(pod) else ""
            if message:
                return FinishCondition(False, "PodFailurePolicy", message)
    if count.failures > spec.get("backoffLimit", 6) or restarted:
        return FinishCondition(False, "BackoffLimitExceeded", "Job has reached the specified backoff limit")
    deadline = spec.get("activeDeadlineSeconds")
    if deadline is not None and not spec.get("suspend"):
        # A resumed Job starts its deadline again.
        started = None if count.job.is_true("Suspended") else time_or_none(count.status.get("startTime"))
        left = deadline - (count.now - (started or count.now)).total_seconds()
        if left <= 0:
            return FinishCondition(False, "DeadlineExceeded", "Job was active longer than specified deadline")
        _requeue(plan, left)
    if not count.indexed:
        return None
    failed, completions = indexes.total(count.failed_indexes or []), count.completions or 0
    if failed > spec.get("maxFailedIndexes", completions):
        words = "Job has exceeded the specified maximal number of failed indexes"
        return FinishCondition(False, "MaxFailedIndexesExceeded", words)
    if failed and failed + count.successes >= completions:
        return FinishCondition(False, "FailedIndexes", "Job has failed indexes")
    met = policy.match_success_policy(spec.get("successPolicy"), completions, count.succeeded_indexes)
    return FinishCondition(True, "SuccessPolicy", met) if met else None


def _exceeds_restart_limit(views: Views, count: JobState, plan: Plan, restarts: Restarts) -> bool:
    """Whether containers that are restarted in place have failed too often."""
    if ((count.spec.get("template") or {}).get("spec") or {}).get("restartPolicy") != "OnFailure":
        return False
    if restarts.reach_limit(max(count.spec.get("backoffLimit", 6), 1), count.pods, views):
        return True
    if not restarts.complete:
        _requeue(plan, _REREAD_SECONDS)
    return False


def _is_complete(count: JobState, numbers: PodCounts) -> bool:
    """Whether enough pods have succeeded and none is active. Without `completions`, one success is enough."""
    return numbers.active == 0 and count.successes >= (1 if count.completions is None else count.completions)


def _suspension_change(count: JobState) -> Change:
    if count.spec.get("suspend"):
        return "" if count.job.is_true("Suspended") else "Suspended"
    return "Resumed" if count.job.is_true("Suspended") else ""


def _scale_pods(count: JobState, plan: Plan, numbers: PodCounts, pause: float) -> PodCounts:
    """Create or delete pods as needed; returns the numbers after the plan. pause: the rest of the Job's back-off."""
    spec, active = count.spec, count.active
    parallelism = spec.get("parallelism", 1)
    if spec.get("suspend"):
        wanted = 0
    elif count.completions is None:
        # After one success the running pods may finish, but no new ones are created.
        wanted = len(active) if count.successes else parallelism
    else:
        wanted = max(0, min(count.completions - count.successes, parallelism))
    surplus = _surplus_pods(count, len(active) - wanted)
    if surplus:
        if not spec.get("suspend"):
            surplus = surplus[: _burst_limit(count)]
        _delete_pods(count, plan, surplus, tracked=False)
        return _subtract_pods(numbers, surplus)
    missing = wanted - len(active) - (numbers.terminating if count.waits_for_termination else 0)
    if missing <= 0 or spec.get("suspend"):
        return numbers
    if pause:
        _requeue(plan, pause)
        return numbers
    made = _create_pods(count, plan, min(missing, _burst_limit(count), pods_per_plan_max(spec.get("template"))))
    return PodCounts(numbers.active + made, numbers.ready, numbers.terminating)


def _burst_limit(count: JobState) -> int:
    return max(_BURST, len(count.active), len(count.pods) // _PODS_PER_CREATION)


def _surplus_pods(count: JobState, too_many: int) -> list[Pod]:
    """The active pods to delete: those whose index is invalid or has another pod, and the surplus."""
    own = {pod.number for pod in count.active if count.valid(pod)}
    doubled = count.indexed and len(own) < len(count.active)
    if too_many <= 0 and not doubled:
        return []
    going: list[Pod] = []
    staying = sorted(count.active, key=lambda pod: deletion_order(count.detail(pod)))
    if doubled:
        last = {pod.number: pod for pod in staying if count.valid(pod)}
        going = [pod for pod in staying if last.get(pod.number) is not pod]
        staying = [pod for pod in staying if last.get(pod.number) is pod]
    return going + staying[: max(0, too_many - len(going))]


def _create_pods(count: JobState, plan: Plan, missing: int) -> int:
    """Plan new pods, or requeue for the end of their back-off; returns how many."""
    job = count.job
    regarding = reference(JOBS, job.namespace, job.name, job.uid)
    numbered: list[int | None] = [None] * missing
    if count.indexed:
        numbered = list(_indexes_to_start(count, plan, missing))
    maker = PodBuilder(job)
    done = Event(regarding, "SuccessfulCreate", "Created pod: {name}")
    failed = Event(regarding, "FailedCreate", "Error creating: {error}", "Warning")
    for index, group in zip(numbered, slow_start(len(numbered)), strict=True):
        body = maker.pod(index, None if count.index_limit is None or index is None else _failures_before(count, index))
        plan.writes.append(
            Write("create", PODS, job.namespace, body=body, group=group, on_success=done, on_failure=failed)
        )
    return len(numbered)


def _indexes_to_start(count: JobState, plan: Plan, missing: int) -> list[int]:
    """The indexes that get a pod now."""
    busy = [
        pod.number
        for pod in count.pods
        if pod.number >= 0 and (pod.active or (count.waits_for_termination and pod.terminating))
    ]
    taken = indexes.union(count.succeeded_indexes, count.failed_indexes or [], indexes.from_indexes(busy))
    found = indexes.missing(taken, missing, count.completions or 0)
    pauses = {index: _index_backoff(count, index) for index in found if index in count.replaced}
    now = [index for index in found if not pauses.get(index)]
    if pauses and not now:
        _requeue(plan, min(pauses.values()))
    return now


def _index_backoff(count: JobState, index: int) -> float:
    pod = count.replaced[index]
    return backoff.remaining_delay(sum(count.index_failures(pod)) + 1, count.ended_at(pod), count.now)


def _failures_before(count: JobState, index: int) -> tuple[int, int]:
    """The counts that a new pod takes over from the one that it replaces."""
    before = count.replaced.get(index)
    if before is None:
        return 0, 0
    counted, ignored = count.index_failures(before)
    return (counted + 1, ignored) if count.verdict(before).counted else (counted, ignored + 1)


def _delete_pods(count: JobState, plan: Plan, pods: list[Pod], *, tracked: bool) -> None:
    """Plan deletions. tracked: the pods still have to be counted, so they keep their finalizer."""
    job = count.job
    regarding = reference(JOBS, job.namespace, job.name, job.uid)
    if not tracked:
        plan.writes += [remove_tracking_finalizer(pod.namespace, pod.name, pod.uid, 0) for pod in pods if pod.tracked]
    for pod in pods:
        plan.writes.append(
            Write(
                "delete",
                PODS,
                pod.namespace,
                pod.name,
                uid=pod.uid,
                # A pod that has lost its finalizer is never counted, so it must not wait for the others.
                group=1 if pod.tracked else 0,
                missing_ok=True,
                on_success=Event(regarding, "SuccessfulDelete", f"Deleted pod: {pod.name}"),
                on_failure=Event(regarding, "FailedDelete", "Error deleting: {error}", "Warning"),
            )
        )


def _subtract_pods(numbers: PodCounts, pods: list[Pod]) -> PodCounts:
    ready = sum(pod.ready == "True" for pod in pods)
    return PodCounts(numbers.active - len(pods), numbers.ready - ready, numbers.terminating + len(pods))


def _requeue(plan: Plan, seconds: float) -> None:
    plan.requeue_after = min(seconds, plan.requeue_after or seconds)


CONTROLLER = Controller(
    name="job",
    account="job-controller",
    watches=(
        Watch(JOBS, Job, (Itself(),)),
        Watch(
            PODS,
            Pod,
            (
                ItsController("Job"),
                SelectedBy(Job, "spec.selector", orphans=True, fields=("metadata.labels", "metadata.ownerReferences")),
            ),
            labels=True,
        ),
        Watch(PODS, PodDetail),
        Watch(PODS, Outcome),
    ),
    writes=(
        Writes(JOBS, ("get",)),
        Writes(JOBS, ("patch",), "status", ("status",)),
        Writes(PODS, ("create", "delete", "get", "patch"), fields=("metadata.finalizers",)),
    ),
    reconcile=reconcile,
    extra_rules=({"apiGroups": ["batch"], "resources": ["jobs/finalizers"], "verbs": ["update"]},),
)

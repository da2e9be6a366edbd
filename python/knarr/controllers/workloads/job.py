"""Job: runs pods until enough of them have succeeded, or too many have failed.

Each reconcile first adopts pods. Then it checks whether the Job has to end. If so, it deletes the running pods,
otherwise it creates or deletes pods as needed. Then it counts the pods that have terminated (`_job/count.py`).
Source: kubernetes `pkg/controller/job/job_controller.go`. Kubernetes' Job controller itself waits for new pods to
reach its cache. In knarr, the runner does that waiting.
"""

from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Final

from knarr.client.protocol import Object
from knarr.client.resources import JOBS, PODS
from knarr.controllers._ownership import confirm_adoptable, in_same_namespace, wake_possible_adopters
from knarr.controllers._plans import patch_object, reference_to, requeue
from knarr.controllers._pods import create_pods, delete_pod, pods_per_plan_max
from knarr.controllers.runtime.cached import RowSummaries
from knarr.controllers.runtime.declare import Controller, Views, Watch, Writes
from knarr.controllers.runtime.objects import controller_reference, split
from knarr.controllers.runtime.plan import Event, Plan, Write
from knarr.controllers.runtime.wakes import ItsController, Itself
from knarr.controllers.workloads._backoff import JOB_DELAY
from knarr.controllers.workloads._job import backoff, indexes, policy
from knarr.controllers.workloads._job.count import (
    Change,
    FinishCondition,
    JobState,
    PodCounts,
    accounting_writes,
    remove_tracking_finalizer,
)
from knarr.controllers.workloads._job.pods import TRACKING, Job, Pod, PodBuilder, PodDetail, PodFailure, deletion_order
from knarr.controllers.workloads._job.restarts import RestartCountCache
from knarr.kits.text.timestamps import time_or_none

_BURST: Final = 500  # pods created or deleted per reconcile; more for a large Job, see _burst_limit
# A reconcile of a large Job is slow, because it reads all pods except the counted successes. To make up for that, the
# reconcile may create one new pod per this many existing pods.
_PODS_PER_CREATION: Final = 20
# In a large Job, pods finish all the time, so reconciles are throttled. The delay between them is one second for each
# _PODS_PER_SECOND pods. A reconcile takes about a tenth of that delay.
_PODS_PER_SECOND: Final = 20_000
_SMALL_JOB_PODS: Final = 100  # up to this many pods, each change leads to a reconcile
_REREAD_SECONDS: Final = 1.0  # the requeue delay while some pods' restart counts are unread


@dataclass(slots=True)
class _JobMemory:
    """The state that the controller keeps in memory between a Job's reconciles."""

    uid: str
    throttled_until: datetime | None = None  # the earliest next reconcile of a large Job
    streak: backoff.FailureStreak = field(default_factory=backoff.FailureStreak)
    restarts: RestartCountCache = field(default_factory=RestartCountCache)
    pods: RowSummaries[Pod] = field(default_factory=RowSummaries)  # Without the pods that were counted as succeeded.


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Sync the pods and status of the Job with the key `namespace/name`."""
    plan = Plan()
    job = views[Job].get(*split(key))
    if job is None or job.finished or not job.is_managed:
        known = views.memory.pop(key, None)
        if job is not None and known is not None and known.uid == job.uid and _too_many_succeeded(job):
            message = "Too many succeeded pods running after completion count reached"
            plan.events.append(_warning(job, "TooManySucceededPods", message))
        return plan
    if (job.spec or {}).get("completionMode") not in (None, "NonIndexed", "Indexed"):
        message = "Skipped Job sync because completion mode is unknown"
        return Plan(events=[_warning(job, "UnknownCompletionMode", message)])
    memory: _JobMemory | None = views.memory.get(key)
    if memory is None or memory.uid != job.uid:
        memory = views.memory[key] = _JobMemory(job.uid)
    if memory.throttled_until is not None and memory.throttled_until > now:
        return Plan(requeue_after=(memory.throttled_until - now).total_seconds())
    _claim_pods(views, plan, job)
    if plan.writes:
        return plan
    pods = in_same_namespace(job, memory.pods.update(views, Pod, lambda pod: pod, job.uid))
    state = JobState(job, pods, views[PodDetail], views[PodFailure], now)
    counts = state.pod_counts()
    ending = _finish_condition(state, plan, _exceeds_restart_limit(views, state, plan, memory.restarts))
    if state.index_limit is None:
        memory.streak.update(pods, state.has_outcome, state.ended_at)
    for pod in pods:
        if pod.phase == "Succeeded" and not pod.tracked:
            del memory.pods.by_uid[pod.uid]
    change: Change = ""
    if ending is not None:
        _delete_pods(state, plan, state.active, tracked=True)
        counts = _subtract_pods(counts, state.active)
    else:
        if job.deleted is None:
            counts = _scale_pods(state, plan, counts, memory.streak.wait(now))
        if _is_complete(state, counts):
            ending = FinishCondition(True, "CompletionsReached", "Reached expected number of succeeded pods")
        elif job.deleted is None:
            change = _suspension_change(state)
    if plan.writes:
        # Even if a creation or deletion fails, ended pods are counted and a resumed Job starts its deadline.
        plan.failed = lambda error: accounting_writes(state, state.pod_counts(), None, change, 0)
    group = max((write.group for write in plan.writes), default=-1) + 1
    plan.writes += accounting_writes(state, counts, ending, change, group)
    if len(pods) > _SMALL_JOB_PODS and len(plan.writes) < _BURST:
        memory.throttled_until = now + timedelta(seconds=len(pods) / _PODS_PER_SECOND)
    return plan


def _too_many_succeeded(job: Job) -> bool:
    completions = (job.spec or {}).get("completions")
    return job.is_true("Complete") and completions is not None and (job.status or {}).get("succeeded", 0) > completions


def _warning(job: Job, reason: str, message: str) -> Event:
    return Event(reference_to(JOBS, job), reason, message, "Warning")


def _claim_pods(views: Views, plan: Plan, job: Job) -> None:
    """Adopt and release pods. Nothing else may be decided before that is done."""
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


def _patch_pod(pod: Pod, body: Object) -> Write:
    return patch_object(PODS, pod, body, patch_type="strategic", missing_ok=True)


def _finish_condition(state: JobState, plan: Plan, restarted: bool) -> FinishCondition | None:
    """Decide whether the Job ends early. A recorded decision is final. `restarted` means too many restarts."""
    spec = state.spec
    for each in state.status.get("conditions") or ():
        if each["type"] in ("SuccessCriteriaMet", "FailureTarget") and each["status"] == "True":
            return FinishCondition(
                each["type"] == "SuccessCriteriaMet", each.get("reason", ""), each.get("message", "")
            )
    if spec.get("podFailurePolicy"):
        for pod in state.pods:
            message = state.verdict(pod).message if state.failed(pod) else ""
            if message:
                return FinishCondition(False, "PodFailurePolicy", message)
    if state.failures > spec.get("backoffLimit", 6) or restarted:
        return FinishCondition(False, "BackoffLimitExceeded", "Job has reached the specified backoff limit")
    deadline = spec.get("activeDeadlineSeconds")
    if deadline is not None and not spec.get("suspend"):
        # A resumed Job starts its deadline again.
        started = None if state.job.is_true("Suspended") else time_or_none(state.status.get("startTime"))
        left = deadline - (state.now - (started or state.now)).total_seconds()
        if left <= 0:
            return FinishCondition(False, "DeadlineExceeded", "Job was active longer than specified deadline")
        requeue(plan, left)
    if not state.indexed:
        return None
    failed, completions = indexes.count_indexes(state.failed_indexes or []), state.completions or 0
    if failed > spec.get("maxFailedIndexes", completions):
        message = "Job has exceeded the specified maximal number of failed indexes"
        return FinishCondition(False, "MaxFailedIndexesExceeded", message)
    if failed and failed + state.successes >= completions:
        return FinishCondition(False, "FailedIndexes", "Job has failed indexes")
    met = policy.match_success_policy(spec.get("successPolicy"), completions, state.succeeded_indexes)
    return FinishCondition(True, "SuccessPolicy", met) if met else None


def _exceeds_restart_limit(views: Views, state: JobState, plan: Plan, restarts: RestartCountCache) -> bool:
    """Whether containers that are restarted in place have failed too often."""
    if ((state.spec.get("template") or {}).get("spec") or {}).get("restartPolicy") != "OnFailure":
        return False
    if restarts.have_reached_limit(max(state.spec.get("backoffLimit", 6), 1), state.pods, views):
        return True
    if not restarts.complete:
        requeue(plan, _REREAD_SECONDS)
    return False


def _is_complete(state: JobState, counts: PodCounts) -> bool:
    """Whether enough pods have succeeded and none is active. Without `completions`, one success is enough."""
    return counts.active == 0 and state.successes >= (1 if state.completions is None else state.completions)


def _suspension_change(state: JobState) -> Change:
    if state.spec.get("suspend"):
        return "" if state.job.is_true("Suspended") else "Suspended"
    return "Resumed" if state.job.is_true("Suspended") else ""


def _scale_pods(state: JobState, plan: Plan, counts: PodCounts, pause: float) -> PodCounts:
    """Create or delete pods as needed, and return the resulting pod counts. pause: the Job's remaining back-off."""
    spec, active = state.spec, state.active
    parallelism = spec.get("parallelism", 1)
    if spec.get("suspend"):
        wanted = 0
    elif state.completions is None:
        # After one success the running pods may finish, but no new ones are created.
        wanted = len(active) if state.successes else parallelism
    else:
        wanted = max(0, min(state.completions - state.successes, parallelism))
    surplus = _surplus_pods(state, len(active) - wanted)
    if surplus:
        if not spec.get("suspend"):
            surplus = surplus[: _burst_limit(state)]
        _delete_pods(state, plan, surplus, tracked=False)
        return _subtract_pods(counts, surplus)
    missing = wanted - len(active) - (counts.terminating if state.waits_for_termination else 0)
    if missing <= 0 or spec.get("suspend"):
        return counts
    if pause:
        requeue(plan, pause)
        return counts
    created = _create_pods(state, plan, min(missing, _burst_limit(state), pods_per_plan_max(spec.get("template"))))
    return PodCounts(counts.active + created, counts.ready, counts.terminating)


def _burst_limit(state: JobState) -> int:
    return max(_BURST, len(state.active), len(state.pods) // _PODS_PER_CREATION)


def _surplus_pods(state: JobState, too_many: int) -> list[Pod]:
    """The active pods to delete: pods with an invalid or duplicate index, then more pods up to `too_many` in all."""
    own = {pod.number for pod in state.active if state.has_valid_index(pod)}
    has_duplicates = state.indexed and len(own) < len(state.active)
    if too_many <= 0 and not has_duplicates:
        return []
    duplicates: list[Pod] = []
    staying = sorted(state.active, key=lambda pod: deletion_order(state.detail(pod)))
    if has_duplicates:
        last = {pod.number: pod for pod in staying if state.has_valid_index(pod)}
        duplicates = [pod for pod in staying if last.get(pod.number) is not pod]
        staying = [pod for pod in staying if last.get(pod.number) is pod]
    return duplicates + staying[: max(0, too_many - len(duplicates))]


def _create_pods(state: JobState, plan: Plan, missing: int) -> int:
    """Plan new pods, or requeue for the end of their back-off. Returns the number of planned pods."""
    builder = PodBuilder(state.job)
    if state.indexed:
        bodies = [
            builder.pod(index, None if state.index_limit is None else _inherited_failures(state, index))
            for index in _indexes_to_start(state, plan, missing)
        ]
    else:
        bodies = [builder.pod(None, None)] * missing
    plan.writes += create_pods(reference_to(JOBS, state.job), bodies)
    return len(bodies)


def _indexes_to_start(state: JobState, plan: Plan, missing: int) -> list[int]:
    """The indexes that get a pod now."""
    busy = [
        pod.number
        for pod in state.pods
        if pod.number >= 0 and (pod.active or (state.waits_for_termination and pod.terminating))
    ]
    taken = indexes.union(state.succeeded_indexes, state.failed_indexes or [], indexes.from_indexes(busy))
    found = indexes.first_free_indexes(taken, missing, state.completions or 0)
    pauses = {index: _index_backoff(state, index) for index in found if index in state.replaced}
    now = [index for index in found if not pauses.get(index)]
    if pauses and not now:
        requeue(plan, min(pauses.values()))
    return now


def _index_backoff(state: JobState, index: int) -> float:
    pod = state.replaced[index]
    return JOB_DELAY.remaining(sum(state.index_failures(pod)) + 1, state.ended_at(pod), state.now)


def _inherited_failures(state: JobState, index: int) -> tuple[int, int]:
    """The failure counts that an index's new pod inherits from the pod that it replaces."""
    before = state.replaced.get(index)
    if before is None:
        return 0, 0
    counted, ignored = state.index_failures(before)
    return (counted + 1, ignored) if state.verdict(before).counted else (counted, ignored + 1)


def _delete_pods(state: JobState, plan: Plan, pods: list[Pod], *, tracked: bool) -> None:
    """Plan deletions. tracked: the pods still have to be counted, so they keep their finalizer."""
    regarding = reference_to(JOBS, state.job)
    if not tracked:
        plan.writes += [remove_tracking_finalizer(pod, 0) for pod in pods if pod.tracked]
    # A pod without the finalizer is never counted, so it must not keep running. Delete it in group 0, where a failed
    # write to another pod cannot block the deletion.
    plan.writes += (delete_pod(regarding, pod, 1 if pod.tracked else 0) for pod in pods)


def _subtract_pods(counts: PodCounts, pods: list[Pod]) -> PodCounts:
    ready = sum(pod.ready == "True" for pod in pods)
    return PodCounts(counts.active - len(pods), counts.ready - ready, counts.terminating + len(pods))


CONTROLLER = Controller(
    name="job",
    account="job-controller",
    watches=(
        Watch(JOBS, Job, (Itself(),)),
        Watch(
            PODS,
            Pod,
            (ItsController("Job"), wake_possible_adopters(Job)),
            labels=True,
        ),
        Watch(PODS, PodDetail),
        Watch(PODS, PodFailure),
    ),
    writes=(
        Writes(JOBS, ("get",)),
        Writes(JOBS, ("patch",), "status", ("status",)),
        Writes(PODS, ("create", "delete", "get", "patch"), fields=("metadata.finalizers",)),
    ),
    reconcile=reconcile,
    extra_rules=({"apiGroups": ["batch"], "resources": ["jobs/finalizers"], "verbs": ["update"]},),
)

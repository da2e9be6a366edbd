"""Counts the pods of a Job. Each pod is counted exactly once, whatever fails in between.

A pod has a finalizer until it has been counted. A plan first writes the pod's uid into
`status.uncountedTerminatedPods`, then removes the finalizer, then replaces the uid by an incremented number:

    pod ended, tracked --> uid in the status --> finalizer gone --> succeeded or failed + 1, uid gone
                                ^                     |
                                '- interrupted here: the next reconcile continues from what is written

For an indexed Job, a success is recorded by its index and needs no uid. Source: kubernetes
`pkg/controller/job/job_controller.go`, trackJobStatusAndRemoveFinalizers.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import cached_property
from typing import Any, Final, Literal

from knarr.client.protocol import Object
from knarr.client.resources import JOBS, PODS
from knarr.controllers._plans import patch_object, patch_status, reference_to
from knarr.controllers.runtime.declare import Lens, ObjectRow
from knarr.controllers.runtime.objects import set_condition
from knarr.controllers.runtime.plan import Event, Write
from knarr.controllers.workloads._job import backoff, indexes, policy
from knarr.controllers.workloads._job.indexes import Intervals
from knarr.controllers.workloads._job.pods import TRACKING, Job, Pod, PodDetail, PodFailure, index_failure_counts
from knarr.kits.text.timestamps import format_time

# One plan counts _BATCH_SIZE pods, or more if the Job would otherwise need over _ROUNDS plans. The uids of a batch are
# stored in the status while they are being counted. They take 200 kB for a Job of 100,000 pods.
_BATCH_SIZE: Final = 500
_ROUNDS: Final = 20


@dataclass(frozen=True, slots=True)
class FinishCondition:
    """Why a Job ends. The interim condition is set at once, and the final one when no pod is left."""

    succeeded: bool
    reason: str
    message: str

    @property
    def interim(self) -> str:
        return "SuccessCriteriaMet" if self.succeeded else "FailureTarget"

    @property
    def final(self) -> str:
        return "Complete" if self.succeeded else "Failed"


@dataclass(frozen=True, slots=True)
class PodCounts:
    active: int
    ready: int
    terminating: int


@dataclass
class JobState:
    """A Job with its pods, as one reconcile sees them."""

    job: Job
    pods: list[Pod]
    details: Lens[PodDetail]
    outcomes: Lens[PodFailure]
    now: datetime
    _verdicts: dict[str, policy.FailurePolicyResult] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.spec: Object = self.job.spec or {}
        self.status: Object = self.job.status or {}
        self.indexed = self.spec.get("completionMode") == "Indexed"
        self.completions: int | None = self.spec.get("completions")
        self.index_limit: int | None = self.spec.get("backoffLimitPerIndex")
        #: Whether a terminating pod must end before it is replaced or counted.
        self.waits_for_termination = self.spec.get("podReplacementPolicy") == "Failed" or bool(
            self.spec.get("podFailurePolicy")
        )
        uncounted = self.status.get("uncountedTerminatedPods") or {}
        self.uncounted_successes: list[str] = uncounted.get("succeeded") or []
        self.uncounted_failures: list[str] = uncounted.get("failed") or []
        #: These pods keep the outcome recorded in the status, even if their phase changes.
        self.uncounted = {*self.uncounted_successes, *self.uncounted_failures}
        self.active = [pod for pod in self.pods if pod.active]

    def detail(self, pod: Pod) -> PodDetail:
        """The pod's detail row. It always exists, because all views of pods show the same state."""
        found = self.details.get(pod.namespace, pod.name)
        assert found is not None
        return found

    def failure_details(self, pod: Pod) -> PodFailure:
        found = self.outcomes.get(pod.namespace, pod.name)
        assert found is not None
        return found

    def ended_at(self, pod: Pod) -> datetime:
        return backoff.ended_at(self.detail(pod), self.failure_details(pod))

    def index_failures(self, pod: Pod) -> tuple[int, int]:
        return index_failure_counts(self.detail(pod))

    def failed(self, pod: Pod) -> bool:
        """Whether the pod counts as failed. A deleted pod may never reach the phase Failed."""
        return pod.phase == "Failed" or (not self.waits_for_termination and pod.terminating)

    def has_outcome(self, pod: Pod) -> bool:
        return (pod.phase == "Succeeded" or self.failed(pod)) and self.has_valid_index(pod)

    def verdict(self, pod: Pod) -> policy.FailurePolicyResult:
        known = self._verdicts.get(pod.uid)
        if known is None:
            rules = self.spec.get("podFailurePolicy")
            known = (
                policy.match_failure_policy(rules, self.failure_details(pod)) if rules else policy.FailurePolicyResult()
            )
            self._verdicts[pod.uid] = known
        return known

    def has_valid_index(self, pod: Pod) -> bool:
        """Whether the pod's completion index is in range. Always true if the Job is not indexed."""
        return not self.indexed or 0 <= pod.number < (self.completions or 0)

    @cached_property
    def countable(self) -> list[Pod]:
        """The pods that have an outcome, and still have the tracking finalizer."""
        return [pod for pod in self.pods if pod.tracked and self.has_outcome(pod)]

    @cached_property
    def new_successes(self) -> list[Pod]:
        return [pod for pod in self.countable if pod.phase == "Succeeded" and pod.uid not in self.uncounted]

    @cached_property
    def new_failures(self) -> list[Pod]:
        return [pod for pod in self.countable if self.failed(pod) and pod.uid not in self.uncounted]

    @cached_property
    def failures(self) -> int:
        """The failed pods that count towards the back-off limit."""
        new = sum(self.verdict(pod).counted for pod in self.new_failures)
        return int(self.status.get("failed") or 0) + new + len(self.uncounted_failures)

    @cached_property
    def succeeded_indexes(self) -> Intervals:
        """The completed indexes, excluding those already failed: the server rejects an index in both lists."""
        ended = (pod.number for pod in self.countable if pod.phase == "Succeeded")
        return self._merge_indexes("completedIndexes", ended, self._recorded_indexes("failedIndexes"))

    @cached_property
    def failed_indexes(self) -> Intervals | None:
        """The failed indexes, or None if failures are not limited per index."""
        if self.index_limit is None:
            return None
        ended = (pod.number for pod in self.countable if self.failed(pod) and self._causes_index_failure(pod))
        return self._merge_indexes("failedIndexes", ended, self.succeeded_indexes)

    def _recorded_indexes(self, name: str) -> Intervals:
        return indexes.parse(self.status.get(name) or "", self.completions or 0)

    def _merge_indexes(self, name: str, new: Iterable[int], excluded: Intervals) -> Intervals:
        return indexes.union(
            self._recorded_indexes(name), indexes.from_indexes(n for n in new if not indexes.contains(excluded, n))
        )

    def _causes_index_failure(self, pod: Pod) -> bool:
        verdict = self.verdict(pod)
        return verdict.action == "FailIndex" or (
            verdict.counted and self.index_failures(pod)[0] >= (self.index_limit or 0)
        )

    @cached_property
    def successes(self) -> int:
        if self.indexed:
            return indexes.count_indexes(self.succeeded_indexes)
        return int(self.status.get("succeeded") or 0) + len(self.new_successes) + len(self.uncounted_successes)

    @cached_property
    def replaced(self) -> dict[int, Pod]:
        """The last failed pod of each index that has no new pod yet. Empty unless failures are limited per index.

        The failed pod is kept until its successor has taken over the failure count.
        """
        if self.index_limit is None:
            return {}
        taken = indexes.union(
            self.succeeded_indexes,
            self.failed_indexes or [],
            indexes.from_indexes(p.number for p in self.active if p.number >= 0),
        )
        waiting = [pod for pod in self.countable if self.failed(pod) and not indexes.contains(taken, pod.number)]
        waiting.sort(key=lambda pod: (sum(self.index_failures(pod)), self.ended_at(pod)))
        return {pod.number: pod for pod in waiting}

    def pod_counts(self) -> PodCounts:
        ready = sum(pod.ready == "True" for pod in self.active)
        return PodCounts(len(self.active), ready, sum(pod.terminating for pod in self.pods))


Change = Literal["", "Suspended", "Resumed"]


def accounting_writes(
    state: JobState, counts: PodCounts, ending: FinishCondition | None, change: Change, group: int
) -> list[Write]:
    """The writes that update the status and remove the finalizers of ended pods. Their groups start at `group`."""
    tally = _tally_ended_pods(state, ending)
    now = format_time(state.now)
    start = state.status.get("startTime")
    # The server requires a finished Job to have a start time, unless `completions` is 0.
    started = not state.spec.get("suspend") or (ending is not None and state.completions != 0)
    if change == "Suspended":
        start = None
    elif change == "Resumed" or (start is None and started):
        start = now
    common: Object = {
        "active": counts.active or None,
        "ready": counts.ready,
        "terminating": counts.terminating,
        "startTime": start,
        "conditions": _updated_conditions(state, ending, change, now) or None,
    }
    first = common | _counter_fields(state, tally)
    last = common | _counter_fields(state, tally.after_release())
    event = _event(state, change, f"Job {change.lower()}") if change else None
    done = None
    if ending is not None and not (tally.more or counts.terminating):
        final = _condition(ending.final, "True", ending.reason, ending.message, now)
        last["conditions"] = set_condition(common["conditions"] or [], final)
        if ending.succeeded:
            last["completionTime"] = now
            done = _event(state, "Completed", "Job completed")
        else:
            done = _event(state, ending.reason, ending.message, "Warning")
    revision = state.job.revision
    if not tally.releasing:
        return _status_patch(state, state.status, last, group, event or done, revision)
    before = _status_patch(state, state.status, first, group, event, revision)
    return [
        *before,
        *(remove_tracking_finalizer(pod, group + 1) for pod in tally.releasing),
        *_status_patch(state, first, last, group + 2, done, 0 if before else revision),
    ]


def remove_tracking_finalizer(pod: ObjectRow, group: int) -> Write:
    body = {"metadata": {"$deleteFromPrimitiveList/finalizers": [TRACKING]}}
    return patch_object(PODS, pod, body, patch_type="strategic", group=group, missing_ok=True)


@dataclass(frozen=True, slots=True)
class _Tally:
    """Counters, and the uids that are about to be counted."""

    succeeded: int
    failed: int
    succeeding: list[str]
    failing: list[str]
    releasing: list[Pod]
    more: bool = False  # More pods remain for the next plan.

    def after_release(self) -> _Tally:
        """The counters as they will be once the finalizers are removed."""
        return replace(
            self,
            succeeded=self.succeeded + len(self.succeeding),
            failed=self.failed + len(self.failing),
            succeeding=[],
            failing=[],
        )


def _tally_ended_pods(state: JobState, ending: FinishCondition | None) -> _Tally:
    """Selects the pods to count now. If the Job fails, running pods count as failed too."""
    tracked = {pod.uid for pod in state.pods if pod.tracked}
    succeeding = [uid for uid in state.uncounted_successes if uid in tracked]
    failing = [uid for uid in state.uncounted_failures if uid in tracked]
    tally = _Tally(
        int(state.status.get("succeeded") or 0) + len(state.uncounted_successes) - len(succeeding),
        int(state.status.get("failed") or 0) + len(state.uncounted_failures) - len(failing),
        succeeding,
        failing,
        # When a pod is added to a counter, the same plan must remove its finalizer, or the pod would count twice.
        [pod for pod in state.pods if pod.uid in state.uncounted and pod.tracked],
    )
    kept = {pod.uid for pod in state.replaced.values()}
    releases_all = ending is not None or state.job.deleted is not None
    room = max(_BATCH_SIZE, len(state.pods) // _ROUNDS) - len(succeeding) - len(failing)
    for pod in state.pods:
        if not pod.tracked or pod.uid in state.uncounted:
            continue
        succeeded, failed = pod.phase == "Succeeded", state.failed(pod)
        if not (releases_all or succeeded or (failed and pod.uid not in kept)):
            continue
        if room <= 0:
            return replace(tally, more=True)
        tally.releasing.append(pod)
        if not state.has_valid_index(pod):
            continue
        if succeeded:
            room -= 1
            if not state.indexed:
                succeeding.append(pod.uid)
        elif (failed or (ending is not None and not ending.succeeded)) and state.verdict(pod).counted:
            room -= 1
            failing.append(pod.uid)
    return tally


def _counter_fields(state: JobState, tally: _Tally) -> Object:
    counters: Object = {
        "succeeded": (state.successes if state.indexed else tally.succeeded) or None,
        "failed": tally.failed or None,
        "uncountedTerminatedPods": {"succeeded": tally.succeeding or None, "failed": tally.failing or None},
    }
    if state.indexed:
        counters["completedIndexes"] = indexes.format_intervals(state.succeeded_indexes) or None
        if state.failed_indexes is not None:
            counters["failedIndexes"] = indexes.format_intervals(state.failed_indexes)
    return counters


def _updated_conditions(state: JobState, ending: FinishCondition | None, change: Change, now: str) -> list[Object]:
    conditions: list[Object] = state.status.get("conditions") or []
    if ending is not None and not state.job.is_true(ending.interim):
        conditions = set_condition(conditions, _condition(ending.interim, "True", ending.reason, ending.message, now))
    if change:
        status = "True" if change == "Suspended" else "False"
        conditions = set_condition(
            conditions, _condition("Suspended", status, f"Job{change}", f"Job {change.lower()}", now)
        )
    return conditions


def _condition(kind: str, status: str, reason: str, message: str, now: str) -> Object:
    times = {"lastProbeTime": now, "lastTransitionTime": now}
    return {"type": kind, "status": status, **times, "reason": reason, "message": message}


def _event(state: JobState, reason: str, message: str, kind: Literal["Normal", "Warning"] = "Normal") -> Event:
    return Event(reference_to(JOBS, state.job), reason, message, kind)


def _status_patch(
    state: JobState, before: Object, after: Object, group: int, event: Event | None, revision: int = 0
) -> list[Write]:
    """Build the patch for the changed fields of the Job's status, if any."""

    def without_empty(value: Any) -> Any:
        return {k: v for k, v in value.items() if v} if isinstance(value, dict) else value

    changed = {key: value for key, value in after.items() if without_empty(before.get(key)) != without_empty(value)}
    if not changed:
        return []
    if "uncountedTerminatedPods" not in before:
        changed["uncountedTerminatedPods"] = after["uncountedTerminatedPods"]
    return [patch_status(JOBS, state.job, {"status": changed}, revision=revision, group=group, on_success=event)]

"""Gives every pod of the run's namespaces one result: started, failed or undecided."""

import time
from collections import Counter, deque
from typing import Final, NamedTuple

from knarr import _core
from knarr.load.slo import FAILED, POD_START, LatencyRecorder

RESULTS: Final = ("started", "failed", "undecided")


class _Ending(NamedTuple):
    """The outcome of a pod's startup. All times here are from time.monotonic()."""

    shown: float
    at: float
    outcome: str  # started, failed or deleted


class _ExpectedPod(NamedTuple):
    due: float  # when the change of its workload was due
    is_immediate: bool  # False if the pod waits for others, as in a rollout


_ExpectedPods = dict[str, deque[_ExpectedPod]]  # by the workload's NAMESPACE/NAME


def _claim(expected: _ExpectedPods, key: str, shown: float) -> float:
    """Remove one of the pods that a pod's workload is expected to get. Returns when the start of the pod began."""
    owner = key.rpartition("-")[0]
    workload = owner if owner in expected else owner.rpartition("-")[0]  # A ReplicaSet adds a part to the name.
    if workload not in expected:
        return shown
    due, is_immediate = expected[workload].popleft()
    if not expected[workload]:
        del expected[workload]
    return min(due, shown) if is_immediate else shown


class StartupTracker:
    """Measures the time until pods are Ready, minus the hollow nodes' `start_delay`. For a pod that a step creates, the
    time starts when the create request is due. For a pod from `expect_pods`, it starts when the change of its
    workload is due, so that slow controllers count too. For any other pod, it starts when the watch first shows it.

    A pod has failed if it ends without having been Ready, or waits for longer than the limit and never starts. A
    waiting pod is undecided if it is deleted, or the run ends, before that limit is reached.
    """

    def __init__(self, track: _core.Track, recorder: LatencyRecorder, start_delay: float) -> None:
        self.counts: Counter[str] = Counter(dict.fromkeys(RESULTS, 0))
        self.patience = start_delay + (recorder.limit(POD_START) or 0.0)  # seconds until a waiting pod counts as failed
        self._track = track
        self._recorder = recorder
        self._start_delay = start_delay
        self._templates: set[str] = set()
        self._expected: _ExpectedPods = {}
        self._sent: dict[str, float] = {}
        self._early: dict[str, _Ending] = {}  # outcomes that were seen before the pod's create request returned

    def expect(self, template: str) -> None:
        """Announce that a step creates the pods TEMPLATE-N."""
        self._templates.add(template)

    def expect_pods(self, workload: str, due: float, at_once: int, later: int) -> None:
        """Announce new pods of the workload `NAMESPACE/NAME`. Those that never appear count as waiting since `due`."""
        if pods := [_ExpectedPod(due, is_immediate=True)] * at_once + [_ExpectedPod(due, is_immediate=False)] * later:
            self._expected.setdefault(workload, deque()).extend(pods)

    @property
    def expects_pods(self) -> bool:
        return bool(self._expected)

    def forget_expected_pods(self, workload: str) -> None:
        self._expected.pop(workload, None)

    def record_creation(self, key: str, at: float) -> None:
        """Record when the create request for the pod `NAMESPACE/NAME` was due."""
        if key in self._early:
            self._judge(at, self._early.pop(key))
        else:
            self._sent[key] = at

    def poll(self) -> None:
        """Process the events of the watch."""
        starts = self._track.starts()
        now = time.monotonic()
        for key, shown_age, age, outcome in starts:
            ending = _Ending(now - shown_age, now - age, outcome)
            if key in self._sent:
                self._judge(self._sent.pop(key), ending)
            elif self._is_of_a_step(key) and key not in self._early:
                self._early[key] = ending
            else:
                self._judge(_claim(self._expected, key, ending.shown), ending)

    def count_waiting(self, since_before: float) -> int:
        """How many pods began to wait before `since_before` and have no result yet."""
        return sum(began < since_before for began in self._waiting().values())

    def end(self) -> int:
        """Judge the remaining pods. Returns how many of them are still waiting."""
        waiting = self._waiting()
        now = time.monotonic()
        for began in waiting.values():
            self._judge(began, _Ending(began, now, "deleted"))
        for ending in self._early.values():
            self._judge(ending.shown, ending)
        return len(waiting)

    def _waiting(self) -> dict[str, float]:
        self.poll()
        now = time.monotonic()
        unseen = {workload: pods.copy() for workload, pods in self._expected.items()}
        waiting = {key: _claim(unseen, key, now - age) for key, age in self._track.waiting()}
        for workload, pods in unseen.items():
            waiting |= {f"{workload}/{number}": pod.due for number, pod in enumerate(pods)}
        return waiting | self._sent

    def _is_of_a_step(self, key: str) -> bool:
        template, _, number = key.partition("/")[2].rpartition("-")
        return template in self._templates and number.isdecimal()

    def _judge(self, began: float, ending: _Ending) -> None:
        if ending.outcome == "started":
            self.counts["started"] += 1
            self._recorder.add(POD_START, began, max(0.0, ending.at - began - self._start_delay))
        elif ending.outcome == "failed" or ending.at - began > self.patience:
            self.counts["failed"] += 1
            self._recorder.add(POD_START, began, FAILED)
        else:
            self.counts["undecided"] += 1

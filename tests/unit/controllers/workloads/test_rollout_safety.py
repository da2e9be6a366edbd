"""Goal: a rollout never goes below `replicas - maxUnavailable` or above its surge by its own writes.

Method: the Deployment and ReplicaSet controllers run with views that lag behind, while a user changes the Deployment
in the middle of other changes. Pods never fail by themselves here, so every lost pod is the controllers' doing. Some
images never get ready, and deleted pods may stay for long. The limits are checked after every write.
"""

import math
from datetime import timedelta
from typing import Any, NamedTuple

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st
from knarr.client.protocol import Object
from knarr.client.resources import DEPLOYMENTS, PODS, REPLICA_SETS
from knarr.controllers.workloads import deployment, replicaset
from knarr.kits.text.timestamps import format_time

from tests.unit.controllers.lagging import Lagging, Written

LABELS = {"app": "web"}


class Change(NamedTuple):
    """One write of the user; None keeps a value, and an earlier image is an undo. steps: how far the controllers get
    before the next change; None: until they have nothing left to do."""

    replicas: int | None = None
    image: str | None = None
    paused: bool = False
    steps: int | None = None


def limits(spec: Object) -> tuple[int, int]:
    """The fewest available pods and the most pods, as the API's documentation defines them."""
    replicas, rolling = spec["replicas"], spec["strategy"]["rollingUpdate"]
    surge, unavailable = (
        rounded(int(value[:-1]) * replicas / 100) if isinstance(value, str) else value
        for value, rounded in ((rolling["maxSurge"], math.ceil), (rolling["maxUnavailable"], math.floor))
    )
    return replicas - (unavailable if surge or unavailable else 1), replicas + surge


def image_of(pod: Object) -> str:
    return str(pod["spec"]["containers"][0]["image"])


def total(sets: list[Object]) -> int:
    return sum(item["spec"]["replicas"] for item in sets)


class Rollout:
    """floor: the available pods that must stay. The controllers may still act on any spec since they were last at
    rest, and cannot keep more pods than there were then."""

    def __init__(self, replicas: int, surge: Any, unavailable: Any, min_ready: int, seed: int) -> None:
        self.w = Lagging(deployment.CONTROLLER, replicaset.CONTROLLER, seed=seed, check=self.check)
        self.floor = 0
        self.spec: Object = {
            "selector": {"matchLabels": LABELS},
            "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}},
            "minReadySeconds": min_ready,
            "progressDeadlineSeconds": 600,
            "revisionHistoryLimit": 1,
        }
        self.apply(Change(replicas, "good-1"))

    def available(self, pods: list[Object]) -> int:
        latest = format_time(self.w.now - timedelta(seconds=self.spec["minReadySeconds"]))
        ready = (pod for pod in pods if "status" in pod and "deletionTimestamp" not in pod["metadata"])
        return sum(pod["status"]["conditions"][0]["lastTransitionTime"] <= latest for pod in ready)

    def check(self, written: Written) -> None:
        assert self.available(self.w.of(PODS)) >= self.floor
        if total(self.w.of(REPLICA_SETS)) > total(written.before(REPLICA_SETS)):
            (seen,) = written.seen(DEPLOYMENTS)
            assert total(self.w.of(REPLICA_SETS)) <= limits(seen["spec"])[1]

    def kubelet(self, chance: float) -> bool:
        """Start and remove pods, each with this chance. Returns whether a pod was started."""
        w, started = self.w, False
        for pod in w.of(PODS):
            if w.rng.random() >= chance:
                continue
            if "deletionTimestamp" in pod["metadata"]:
                if image_of(pod) != "good-never-ends":
                    w.end(pod)
            elif "status" not in pod and image_of(pod).startswith("good"):
                ready = {"type": "Ready", "status": "True", "lastTransitionTime": format_time(w.now)}
                spec = pod["spec"] | {"nodeName": w.rng.choice(("n1", "n2"))}
                w.put(PODS, pod | {"spec": spec, "status": {"phase": "Running", "conditions": [ready]}})
                started = True
        return started

    def apply(self, change: Change) -> None:
        w = self.w
        self.spec["paused"] = change.paused
        if change.replicas is not None:
            self.spec["replicas"] = change.replicas
        if change.image is not None:
            containers = [{"name": "c", "image": change.image}]
            self.spec["template"] = {"metadata": {"labels": LABELS}, "spec": {"containers": containers}}
        (before,) = w.of(DEPLOYMENTS) or [{"metadata": {"name": "web", "namespace": "n"}}]
        w.put(DEPLOYMENTS, before | {"spec": self.spec})
        self.floor = min(self.floor, limits(self.spec)[0])
        if change.steps is None:
            self.rest()
            return
        for _ in range(change.steps // 5):
            w.run(5)
            self.kubelet(0.3)
            w.advance(1)

    def rest(self) -> None:
        busy = True
        while busy:
            self.w.settle()
            busy = self.kubelet(1.0)
            self.w.advance(self.spec["minReadySeconds"] + 1)
            busy |= self.w.settle() > 0
        self.floor = min(self.available(self.w.of(PODS)), limits(self.spec)[0])


changes = st.builds(
    Change,
    replicas=st.none() | st.integers(0, 10),
    image=st.sampled_from([None, "good-1", "good-never-ends", "broken-1", "broken-2"]),
    paused=st.sampled_from([False, False, False, True]),
    steps=st.none() | st.integers(0, 60),
)


@settings(max_examples=60, phases=[Phase.generate])  # shrinking takes minutes
@given(
    replicas=st.integers(1, 10),
    surge=st.sampled_from(["25%", 0, 1, 3, "100%"]),
    unavailable=st.sampled_from(["25%", 0, 1, 2, "50%"]),
    min_ready=st.sampled_from([0, 5]),
    history=st.lists(changes, min_size=1, max_size=5),
    failures=st.sampled_from([0.0, 0.15]),
    seed=st.integers(0, 2**32),
)
def test_a_rollout_stays_within_its_limits_and_ends(
    replicas: int, surge: Any, unavailable: Any, min_ready: int, history: list[Change], failures: float, seed: int
) -> None:
    rollout = Rollout(replicas, surge, unavailable, min_ready, seed)
    rollout.w.failures = failures
    for change in history:
        rollout.apply(change)
    rollout.w.failures = 0.0
    rollout.apply(Change(image="good-1"))
    left = [image_of(pod) for pod in rollout.w.of(PODS) if "deletionTimestamp" not in pod["metadata"]]
    assert left == ["good-1"] * rollout.spec["replicas"]
    (found,) = rollout.w.of(DEPLOYMENTS)
    assert {c["reason"] for c in found["status"]["conditions"]} == {
        "MinimumReplicasAvailable",
        "NewReplicaSetAvailable",
    }


@pytest.mark.parametrize(
    ("replicas", "surge", "unavailable", "history", "left"),
    [
        (10, "25%", "25%", [Change(4, "broken-1")], 3),
        (10, 1, 0, [Change(image="broken-1"), Change(3)], 3),
        (6, 1, 1, [Change(image="broken-1"), Change(3)], 2),
        (8, "25%", "25%", [Change(image="broken-1"), Change(3)], 3),  # proportional shares alone would leave 2
    ],
)
def test_lowering_replicas_during_a_broken_rollout_keeps_the_minimum(
    replicas: int, surge: Any, unavailable: Any, history: list[Change], left: int
) -> None:
    for seed in range(5):
        rollout = Rollout(replicas, surge, unavailable, 0, seed)
        for change in history:
            rollout.apply(change)
        assert rollout.available(rollout.w.of(PODS)) == left

"""Goal: terminated and orphaned pods are deleted. Method: the plans for given views."""

from datetime import timedelta

import pytest
from knarr.client.resources import (
    NODES,
    PODS,
)
from knarr.controllers.nodes import pod_garbage_collector

from tests.unit.controllers.support import World
from tests.unit.controllers.views import meta, pod


def test_pods_that_nobody_will_end_are_ended() -> None:
    w = World(pod_garbage_collector.CONTROLLER, settings={"terminated_pod_gc_threshold": 1})
    w.put(NODES, {"metadata": {"name": "n1"}})
    w.put(PODS, pod("lost", "10.0.0.1", spec={"nodeName": "gone"}))
    w.put(PODS, pod("unbound", "", spec={"nodeName": None}, deletionTimestamp="t"))
    for n in range(3):
        done = pod(f"done{n}", "")
        w.put(PODS, done | {"status": {"phase": "Succeeded"}})
    w.step("pod-garbage-collector", "/all")
    assert sorted(p["metadata"]["name"] for p in w.of(PODS)) == ["done2", "lost"]
    w.now += timedelta(seconds=41)
    plan = w.step("pod-garbage-collector", "/all")
    assert [p["metadata"]["name"] for p in w.of(PODS)] == ["done2"] and plan.requeue_after == 20.0


def test_pods_stay_if_only_the_view_lacks_their_node() -> None:
    w = World(pod_garbage_collector.CONTROLLER)
    w.stalled.add(NODES)
    w.put(NODES, meta("n1", ""))
    w.put(PODS, pod("p", "10.0.0.1", spec={"nodeName": "n1"}))
    for _ in range(2):
        assert not w.step("pod-garbage-collector", "/all").writes
        w.now += timedelta(minutes=5)


@pytest.mark.parametrize(("threshold", "left"), [(0, ["a", "b"]), (1, ["a"])])
def test_evicted_pods_are_collected_first_and_none_without_a_threshold(threshold: int, left: list[str]) -> None:
    w = World(pod_garbage_collector.CONTROLLER, settings={"terminated_pod_gc_threshold": threshold})
    for name, reason in (("a", "Error"), ("b", "Evicted")):
        w.put(PODS, meta(name) | {"status": {"phase": "Failed", "reason": reason}})
    w.step("pod-garbage-collector", "/all")
    assert [p["metadata"]["name"] for p in w.of(PODS)] == left


@pytest.mark.parametrize(("ready", "left"), [("True", ["running", "deleted"]), ("Unknown", ["running"])])
def test_deleted_pods_are_removed_from_a_dead_node_that_is_out_of_service(ready: str, left: list[str]) -> None:
    w = World(pod_garbage_collector.CONTROLLER)
    spec = {"taints": [{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]}
    w.put(NODES, meta("n1", "") | {"spec": spec, "status": {"conditions": [{"type": "Ready", "status": ready}]}})
    w.put(PODS, pod("running", "", spec={"nodeName": "n1"}))
    w.put(PODS, pod("deleted", "", spec={"nodeName": "n1"}, deletionTimestamp="t"))
    w.step("pod-garbage-collector", "/all")
    assert [p["metadata"]["name"] for p in w.of(PODS)] == left

"""Goal: a pod that outlives its eviction loses the condition DisruptionTarget, and no other pod does. Method: the
controller over plain dicts, with a clock that jumps."""

from datetime import timedelta

import pytest
from knarr.client.protocol import Object
from knarr.client.resources import PODS
from knarr.controllers.nodes import stale_disruption
from knarr.kits.text.timestamps import format_time

from tests.unit.controllers.support import START, World

TARGET = {
    "type": "DisruptionTarget",
    "status": "True",
    "reason": "EvictionByEvictionAPI",
    "lastTransitionTime": format_time(START),
}


def world_with(target: Object = TARGET, phase: str = "Running", **metadata: str) -> World:
    w = World(stale_disruption.CONTROLLER)
    status = {"phase": phase, "conditions": [target]}
    w.put(PODS, {"metadata": {"name": "p", "namespace": "n", **metadata}, "status": status})
    return w


def test_the_condition_is_reset_after_two_minutes() -> None:
    w = world_with()
    (key,) = w.told()
    plan = w.step(*key)
    assert plan.writes == [] and plan.requeue_after == pytest.approx(120, abs=0.1)
    w.now += timedelta(seconds=120)
    w.step(*key)
    (target,) = w.of(PODS)[0]["status"]["conditions"]
    assert (target["status"], target.get("reason"), target["observedGeneration"]) == ("False", None, 1)
    assert target["lastTransitionTime"] == format_time(w.now)
    assert w.settle() == 0


@pytest.mark.parametrize(
    "pod",
    [
        {"deletionTimestamp": format_time(START)},
        {"phase": "Failed"},
        {"phase": "Succeeded"},
        {"target": TARGET | {"reason": "TerminationByKubelet"}},
        {"target": TARGET | {"status": "False"}},
    ],
)
def test_the_condition_of_a_pod_that_really_ends_stays(pod: Object) -> None:
    w = world_with(**pod)
    w.now += timedelta(hours=1)
    assert w.plan("stale-disruption", "n/p").writes == []


def test_a_pod_that_was_deleted_meanwhile_keeps_the_condition() -> None:
    w = world_with()
    w.stalled.add(PODS)
    w.end(w.of(PODS)[0], grace=30)
    w.now += timedelta(hours=1)
    assert w.step("stale-disruption", "n/p").writes
    assert w.of(PODS)[0]["status"]["conditions"] == [TARGET]

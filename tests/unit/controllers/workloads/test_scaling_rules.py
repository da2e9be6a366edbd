"""The single rules of an autoscaler's pace, of StatefulSets and of finished Jobs."""

import pytest
from knarr.client.resources import JOBS
from knarr.controllers.workloads import ttl_after_finished
from knarr.controllers.workloads._autoscaler.pace import (
    Recommendation,
    ScaleEvent,
    ScalingHistory,
    limit_recommendation,
)
from knarr.controllers.workloads._statefulset import pods
from knarr.kits.cron import Schedule, latest_due_run

from tests.unit.controllers.rows import moment, row, stamp
from tests.unit.controllers.support import START, World


def behavior(select="Max", window=0):
    policies = [
        {"type": "Pods", "value": 2, "periodSeconds": 60},
        {"type": "Percent", "value": 50, "periodSeconds": 10},
    ]
    rules = {"selectPolicy": select, "stabilizationWindowSeconds": window, "policies": policies}
    return {"behavior": {"scaleUp": rules, "scaleDown": rules}}


@pytest.mark.parametrize(
    ("spec", "earlier", "wanted", "replicas", "reason"),
    [
        ({}, 0, 99, 20, "ScaleUpLimit"),
        ({"maxReplicas": 12}, 0, 13, 12, "TooManyReplicas"),
        ({"minReplicas": 8}, 0, 1, 8, "TooFewReplicas"),
        (behavior(), 0, 15, 15, "DesiredWithinRange"),
        (behavior(), 0, 5, 5, "DesiredWithinRange"),
        (behavior(), 0, 20, 15, "ScaleUpLimit"),
        (behavior(), 0, 2, 5, "ScaleDownLimit"),
        (behavior("Min"), 0, 20, 12, "ScaleUpLimit"),
        (behavior("Min"), 0, 2, 8, "ScaleDownLimit"),
        (behavior("Min"), 1, 20, 11, "ScaleUpLimit"),
        (behavior("Min"), 5, 20, 10, "ScaleUpLimit"),
        (behavior("Min"), -5, 2, 10, "ScaleDownLimit"),
        (behavior(), 5, 20, 15, "ScaleUpLimit"),
        (behavior("Disabled"), 0, 20, 10, "ScaleUpLimit"),
        (behavior() | {"maxReplicas": 12}, 0, 13, 12, "TooManyReplicas"),
        (behavior() | {"minReplicas": 8}, 0, 7, 8, "TooFewReplicas"),
    ],
)
def test_the_rate_limits_of_ten_replicas_count_a_change_of_half_a_minute_ago(spec, earlier, wanted, replicas, reason):
    history = ScalingHistory(changes=[ScaleEvent(earlier, moment(-30))])
    limited = limit_recommendation(history, {"maxReplicas": 50} | spec, 10, wanted, START)
    assert (limited.replicas, limited.limit[0], limited.limited) == (replicas, reason, replicas != wanted)


@pytest.mark.parametrize(
    ("spec", "earlier", "wanted", "replicas", "reason"),
    [
        ({}, 14, 12, 14, "ScaleDownStabilized"),
        ({}, 11, 12, 12, "ReadyForNewScale"),
        (behavior(window=60), 11, 12, 11, "ScaleUpStabilized"),
        (behavior(window=60), 9, 8, 9, "ScaleDownStabilized"),
        (behavior(window=60), 14, 8, 10, "ScaleDownStabilized"),
        (behavior(window=30), 9, 8, 8, "ReadyForNewScale"),
    ],
)
def test_a_recent_recommendation_holds_ten_replicas_back(spec, earlier, wanted, replicas, reason):
    history = ScalingHistory([Recommendation(earlier, moment(-30))])
    limited = limit_recommendation(history, {"maxReplicas": 50} | spec, 10, wanted, START)
    assert (limited.replicas, limited.able[0]) == (replicas, reason)
    assert history.recommended[-1] == (wanted, START)


@pytest.mark.parametrize(("name", "ordinal"), [("x-3", 3), ("y-3", None), ("x-03", None), (f"x-{2**32}", None)])
def test_only_a_sets_own_names_have_an_ordinal(name, ordinal):
    assert pods.ordinal_of(row(pods.StatefulSet), name) == ordinal


@pytest.mark.parametrize(
    ("spec", "templates"),
    [
        ({}, "old new new"),
        ({"podManagementPolicy": "Parallel"}, "new new new"),
        ({"updateStrategy": {"type": "OnDelete"}}, "new new new"),
        ({"updateStrategy": {"rollingUpdate": {"partition": 2}}, "ordinals": {"start": 5}}, "old old new"),
    ],
)
def test_the_template_of_a_missing_pod_follows_the_strategy(spec, templates):
    stateful_set = row(pods.StatefulSet, spec={"replicas": 3} | spec, status={"currentReplicas": 1})
    members, _ = pods.desired_and_surplus_members(stateful_set, [], "old", "new")
    assert [member.template for member in members] == templates.split()


def test_a_schedule_that_never_runs_is_an_error():
    with pytest.raises(ValueError, match="two schedules"):
        latest_due_run(Schedule("0 0 30 2 *", "UTC"), 0, 60)


@pytest.mark.parametrize(
    ("metadata", "ttl", "state", "deletes"),
    [
        ({}, 0, "True", 1),
        ({}, None, "True", 0),
        ({}, 0, "False", 0),
        ({}, 9, "True", 0),
        ({"deletionTimestamp": stamp(0)}, 0, "True", 0),
    ],
)
def test_only_a_finished_job_is_deleted_after_its_time_to_live(metadata, ttl, state, deletes):
    world = World(ttl_after_finished.CONTROLLER)
    status = {"conditions": [{"type": "Failed", "status": state, "lastTransitionTime": stamp(0)}]}
    job = {
        "metadata": {"namespace": "ns", "name": "j"} | metadata,
        "spec": {"ttlSecondsAfterFinished": ttl},
        "status": status,
    }
    world.put(JOBS, job)
    assert len(world.plan("ttl-after-finished", "ns/j").writes) == deletes

"""Goal: each term of the workloads' small rules has its effect. Method: rows with few fields, one changed at a time."""

from datetime import timedelta

import pytest
from knarr.controllers.workloads._backoff import JOB_DELAY
from knarr.controllers.workloads._daemonset import nodes as daemon_rows
from knarr.controllers.workloads._daemonset.rollout import has_current_template
from knarr.controllers.workloads._deployment import rollout, status
from knarr.controllers.workloads._job import backoff, pods, policy
from knarr.kits.text.timestamps import format_time

from tests.unit.controllers.rows import row, stamp
from tests.unit.controllers.support import START

COUNTS = {"replicas": 3, "updatedReplicas": 1, "readyReplicas": 2, "availableReplicas": 2, "observedGeneration": 2}
DONE = COUNTS | {"updatedReplicas": 3, "availableReplicas": 3}


def deployment(deadline=60, **spec):
    spec = {"replicas": 3, "progressDeadlineSeconds": deadline} | spec
    return row(rollout.Deployment, generation=2, spec=spec, status=COUNTS)


def progressing(reason, state="True", since=0):
    times = {"lastUpdateTime": stamp(since), "lastTransitionTime": stamp(since)}
    return [{"type": "Progressing", "status": state, "reason": reason, **times}] if reason else []


UPDATED, COMPLETE, LATE = "ReplicaSetUpdated", "NewReplicaSetAvailable", "ProgressDeadlineExceeded"


@pytest.mark.parametrize(
    ("deadline", "before", "counts", "now", "after", "recheck"),
    [
        (60, progressing(UPDATED), {}, 10, [(UPDATED, stamp(0), stamp(0))], 51),
        *(
            (60, progressing(UPDATED), counts, 10, [(UPDATED, stamp(10), stamp(0))], 61)
            for counts in (
                {"updatedReplicas": 2, "replicas": 4},
                {"replicas": 2},
                {"readyReplicas": 3},
                {"availableReplicas": 3},
            )
        ),
        (60, progressing(LATE, "False"), {"readyReplicas": 3}, 10, [(UPDATED, stamp(10), stamp(10))], 61),
        (60, [], {"readyReplicas": 3}, 10, [(UPDATED, stamp(10), stamp(10))], 61),
        (60, [], {}, 99, [], None),
        (60, progressing(UPDATED), {}, 60, [(LATE, stamp(60), stamp(60))], None),
        (60, progressing(LATE, "False"), {}, 10, [(LATE, stamp(0), stamp(0))], None),
        (60, progressing(COMPLETE), {}, 99, [(COMPLETE, stamp(0), stamp(0))], None),
        (60, progressing(COMPLETE), {"updatedReplicas": 3}, 99, [(COMPLETE, stamp(0), stamp(0))], None),
        (60, progressing(COMPLETE), {"updatedReplicas": 2}, 99, [(UPDATED, stamp(99), stamp(0))], 61),
        (60, progressing(UPDATED), DONE, 10, [(COMPLETE, stamp(10), stamp(0))], None),
        (60, [], DONE, 10, [(COMPLETE, stamp(10), stamp(10))], None),
        *(
            (60, progressing(UPDATED), DONE | {field: value}, 10, [(UPDATED, stamp(10), stamp(0))], 61)
            for field, value in (
                ("replicas", 4),
                ("updatedReplicas", 2),
                ("availableReplicas", 2),
                ("observedGeneration", 1),
            )
        ),
        *((none, progressing(UPDATED), DONE, 10, [], None) for none in (None, 2**31 - 1)),
    ],
)
def test_a_deployments_progress_and_its_next_check(deadline, before, counts, now, after, recheck):
    new = COUNTS | counts | {"conditions": [*before, {"type": "ReplicaFailure"}]}
    seconds = status.set_rollout_conditions(deployment(deadline), "new", [], new, START + timedelta(seconds=now))
    conditions = [(each["reason"], each["lastUpdateTime"], each["lastTransitionTime"]) for each in new["conditions"]]
    assert (conditions, seconds) == (after, recheck)


@pytest.mark.parametrize(
    ("deadline", "paused", "before", "after"),
    [
        (60, True, UPDATED, "DeploymentPaused"),
        (60, True, "", "DeploymentPaused"),
        (60, True, "DeploymentPaused", "DeploymentPaused"),
        (60, False, "DeploymentPaused", "DeploymentResumed"),
        (60, False, UPDATED, UPDATED),
        (60, True, LATE, LATE),
        (None, True, UPDATED, UPDATED),
    ],
)
def test_a_pause_does_not_count_towards_the_deadline(deadline, paused, before, after):
    [condition] = status.with_pause_condition(deployment(deadline, paused=paused), progressing(before), START)
    assert condition["reason"] == after


def replica_set(name, replicas, available=None, generation=1, **fields):
    counts = {
        "observedGeneration": 1,
        "replicas": replicas,
        "availableReplicas": replicas if available is None else available,
    }
    given = {"replicas_given": replicas, "generation": generation, "created": name, "status": counts}
    return row(rollout.ReplicaSet, name, **given | fields)


def test_a_deployment_counts_terminating_pods_only_if_all_sets_do_and_shows_the_new_sets_failure():
    def failing(name, **more):
        return replica_set(name, 0, status={"conditions": [{"type": "ReplicaFailure", "reason": name}], **more})

    sets = [failing("a"), failing("b", observedGeneration=1, terminatingReplicas=2)]
    counts = status.calculate_status(deployment(), None, sets, [], START)
    assert (counts["terminatingReplicas"], counts["unavailableReplicas"]) == (2, 0)
    counts = status.calculate_status(deployment(), None, [*sets, replica_set("c", 3, 1)], [], START)
    assert (counts["terminatingReplicas"], counts["unavailableReplicas"]) == (None, 2)
    assert [status._replica_failure(new, sets, START)["reason"] for new in ("b", "")] == ["b", "a"]


RECREATE = {"strategy": {"type": "Recreate"}}
SATURATED = replica_set("c", 3, annotations={rollout.DESIRED: "3"})


@pytest.mark.parametrize(
    ("spec", "new", "old", "sizes"),
    [
        ({}, None, [], {}),
        ({}, replica_set("c", 3), [replica_set("a", 0)], {}),
        ({}, replica_set("c", 0), [replica_set("a", 0)], {"c": 3}),
        ({}, None, [replica_set("b", 0), replica_set("a", 0)], {"b": 3}),
        ({}, SATURATED, [replica_set("a", 1), replica_set("b", 0)], {"a": 0}),
        ({}, SATURATED, [replica_set("a", 1, generation=2)], None),
        ({}, SATURATED, [replica_set("a", 1, 0, generation=2)], {"a": 0}),
        (RECREATE, replica_set("c", 3), [replica_set("a", 1)], {}),
        ({"replicas": 0}, replica_set("c", 3), [replica_set("a", 1)], {"a": 0, "c": 0}),
        ({"replicas": 8}, None, [replica_set("a", 1), replica_set("b", 2)], {"a": 3, "b": 7}),
    ],
)
def test_the_sizes_of_a_resized_deployments_sets(spec, new, old, sizes):
    assert rollout.sizes_after_scaling(deployment(**spec), new, old) == sizes


def test_only_a_rolling_update_has_limits():
    limits = {"strategy": {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 9}}}
    assert [rollout.max_unavailable(deployment(**spec)) for spec in (limits, RECREATE, limits | {"replicas": 0})] == [
        3,
        0,
        0,
    ]
    assert rollout.size_annotations(deployment(**RECREATE))[rollout.MAXIMUM] == "3"
    assert [rollout.new_set_size(deployment(**spec), 1, 9) for spec in ({}, RECREATE)] == [1, 3]


@pytest.mark.parametrize(("limit", "pruned"), [(0, ["a", "e"]), (4, ["a"]), (9, []), (None, []), (2**31 - 1, [])])
def test_only_old_sets_that_are_surely_empty_are_pruned(limit, pruned):
    old = [
        replica_set("a", 0),
        replica_set("b", 0, replicas_given=1),
        replica_set("c", 1, replicas_given=0),
        replica_set("d", 0, generation=2),
        replica_set("e", 0),
        replica_set("f", 0, deleted=stamp(0)),
    ]
    assert [each.name for each in rollout.sets_to_prune(deployment(revisionHistoryLimit=limit), old)] == pruned


@pytest.mark.parametrize(
    ("current", "exists", "expected"),
    [
        ({"note": "a", rollout.REVISION: "2"}, True, {}),
        ({}, True, {"note": "a", rollout.REVISION: "2"}),
        ({"note": "a", rollout.REVISION: "1"}, False, {rollout.REVISION: "2"}),
        ({"note": "a", rollout.REVISION: "1"}, True, {rollout.REVISION: "2", rollout.HISTORY: "1"}),
    ],
)
def test_a_set_gets_the_deployments_annotations_and_a_history(current, exists, expected):
    annotated = deployment()._replace(annotations={"note": "a", rollout.DESIRED: "9"})
    assert rollout.annotation_changes(annotated, current, 2, exists=exists) == expected


@pytest.mark.parametrize(
    ("generation", "label", "created", "expected"),
    [
        ("1", "1", stamp(9), True),
        ("1", "2", stamp(9), False),
        ("1", "1", stamp(1), False),
        (None, None, stamp(9), False),
    ],
)
def test_a_daemons_generation_stands_for_its_template(generation, label, created, expected):
    owner = row(daemon_rows.DaemonSet, annotations={daemon_rows.GENERATION: generation}, created=stamp(5))
    pod = row(daemon_rows.Pod, labels={daemon_rows.POD_GENERATION: label}, created=created)
    assert has_current_template(owner, pod, "hash") is expected


ENDED = {"state": {"terminated": {}}}


@pytest.mark.parametrize(
    ("fields", "containers", "seconds"),
    [
        ({}, [ENDED], 5),
        ({"init_ended_at": stamp(6)}, [ENDED], 6),
        ({}, [ENDED, {"state": {"running": {}}}], 4),
        ({"phase": "Running"}, [], 4),
        ({"ended_at": None}, [], 4),
        ({"ended_at": None, "ready": "True"}, [], 3),
        ({"ended_at": None, "ready": "True", "deleted": None}, [], 1),
    ],
)
def test_when_a_jobs_pod_has_ended(fields, containers, seconds):
    times = {"ended_at": stamp(5), "ready_since": stamp(4), "deleted": stamp(33), "grace": 30, "created": stamp(1)}
    pod = row(pods.PodDetail, **{"phase": "Failed", "ready": "False"} | times | fields)
    assert format_time(backoff.ended_at(pod, row(pods.PodFailure, containers=containers))) == stamp(seconds)


def test_a_jobs_back_off_counts_each_failure_since_the_last_success_once():
    def pod(second, phase="Failed", is_tracked=True, deleted=None):
        return row(pods.Pod, str(second), phase=phase, finalizers=[pods.TRACKING] * is_tracked, deleted=deleted)

    def wait_after(*listed):
        streak.update(listed, lambda each: each.ended, lambda each: START + timedelta(seconds=int(each.name)))
        return streak.wait(START)

    streak = backoff.FailureStreak()
    running = [pod(7, "Running"), pod(8, "Running", False)]
    assert wait_after(pod(2), pod(1, is_tracked=False), pod(3, is_tracked=False, deleted=stamp(3)), *running) == 2 + 20
    assert wait_after(pod(2), pod(4, is_tracked=False)) == 2 + 20
    assert wait_after(pod(10, "Succeeded"), pod(11), pod(12, "Succeeded"), pod(13)) == 13 + 10
    assert wait_after(pod(14, "Succeeded")) == 0
    assert [JOB_DELAY.remaining(count, START, START) for count in (0, 7, 10**4)] == [0, 600, 600]
    assert JOB_DELAY.remaining(1, START, START + timedelta(hours=1)) == 0


def codes(operator, *values, **more):
    return {"action": "FailJob", "onExitCodes": {"operator": operator, "values": values, **more}}


@pytest.mark.parametrize(
    ("rule", "matches"),
    [
        (codes("In", 3), True),
        (codes("In", 3, containerName="failed"), True),
        (codes("In", 3, containerName="fine"), False),
        (codes("NotIn", 3), False),
        (codes("NotIn", 4), True),
        (codes("Later", 4), False),
        (codes("In", 3) | {"action": "Later"}, False),
        ({"action": "FailJob", "onPodConditions": [{"type": "DisruptionTarget"}]}, False),
    ],
)
def test_a_failure_policy_matches_only_failed_containers_and_known_rules(rule, matches):
    statuses = [
        {"name": name, "state": {"terminated": {"exitCode": code}}} for name, code in (("fine", 0), ("failed", 3))
    ]
    result = policy.match_failure_policy({"rules": [rule]}, row(pods.PodFailure, containers=statuses))
    assert (result.action, result.counted, bool(result.message)) == ("FailJob" if matches else "", True, matches)


@pytest.mark.parametrize(
    ("rule", "is_met"),
    [
        ({}, False),
        ({"succeededCount": 2}, True),
        ({"succeededCount": 3}, False),
        ({"succeededIndexes": "0-1"}, True),
        ({"succeededIndexes": "1-2"}, False),
        ({"succeededIndexes": "1-2", "succeededCount": 1}, True),
        ({"succeededIndexes": "1-2", "succeededCount": 2}, False),
        ({"succeededIndexes": "7"}, False),
    ],
)
def test_a_success_policy_needs_its_indexes_or_its_count(rule, is_met):
    assert bool(policy.match_success_policy({"rules": [rule]}, 5, policy.indexes.parse("0-1", 5))) is is_met


def test_an_indexed_pod_keeps_its_own_variable_for_the_index():
    own = {"env": [{"name": "A"}, {"name": "JOB_COMPLETION_INDEX", "value": "mine"}]}
    template = {"metadata": {"annotations": {"a": "b"}}, "spec": {"containers": [own, {"env": [{"name": "A"}]}]}}
    builder = pods.PodBuilder(row(pods.Job, spec={"completionMode": "Indexed", "template": template}))
    kept, extended = builder.pod(1, None)["spec"]["containers"]
    assert kept == own and [each["name"] for each in extended["env"]] == ["A", "JOB_COMPLETION_INDEX"]
    assert builder.pod(None, None)["metadata"]["annotations"] == {"a": "b"}

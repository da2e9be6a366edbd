"""The single rules of the rollouts of Deployments and DaemonSets."""

import pytest
from knarr.controllers.workloads._daemonset import nodes as daemons
from knarr.controllers.workloads._daemonset import rollout as daemon_rollout
from knarr.controllers.workloads._deployment import rollout, status

from tests.unit.controllers.rows import moment, row, stamp
from tests.unit.controllers.support import START

COMPLETE = "NewReplicaSetAvailable"
LATE = "ProgressDeadlineExceeded"
UPDATED = "ReplicaSetUpdated"


def counts(**changes):
    fields = ("replicas", "updatedReplicas", "readyReplicas", "availableReplicas", "observedGeneration")
    return dict.fromkeys(fields, 3) | changes


def deployment(before=None, **spec):
    return row(
        rollout.Deployment, generation=3, spec={"replicas": 3, "progressDeadlineSeconds": 60} | spec, status=before
    )


def replica_set(name="a", replicas=0, *, running=0, available=0, observed=1, **fields):
    reported = {"replicas": running, "availableReplicas": available, "observedGeneration": observed}
    return row(rollout.ReplicaSet, name, generation=1, replicas_given=replicas, status=reported, **fields)


def progressing(reason, state="True"):
    return status.new_condition("Progressing", state, reason, "", START)


@pytest.mark.parametrize("field", ["replicas", "updatedReplicas", "availableReplicas", "observedGeneration"])
def test_a_rollout_is_complete_only_if_every_count_is_reached(field):
    assert status.is_complete(deployment(), counts())
    assert not status.is_complete(deployment(), counts(**{field: 2}))


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({}, LATE),
        ({"replicas": 6, "updatedReplicas": 3}, UPDATED),
        ({"replicas": 4}, UPDATED),
        ({"readyReplicas": 4}, UPDATED),
        ({"availableReplicas": 4}, UPDATED),
    ],
)
def test_any_progress_restarts_the_deadline(change, reason):
    before = counts(replicas=5, updatedReplicas=2)
    after = before | change | {"conditions": [progressing(UPDATED)]}
    wait = status.set_rollout_conditions(deployment(before), "new", [], after, moment(60))
    assert [each["reason"] for each in after["conditions"]] == [reason]
    assert wait == (None if reason == LATE else 61)


@pytest.mark.parametrize(("state", "since"), [("True", 0), ("Unknown", 9)])
def test_progress_keeps_the_transition_time_only_of_a_true_condition(state, since):
    after = counts(replicas=5, conditions=[progressing(UPDATED, state)])
    status.set_rollout_conditions(deployment(), "new", [], after, moment(9))
    assert after["conditions"][0]["lastTransitionTime"] == stamp(since)


@pytest.mark.parametrize(("replicas", "reason", "wait"), [(3, COMPLETE, None), (4, UPDATED, 61)])
def test_a_finished_rollout_starts_again_only_with_old_pods(replicas, reason, wait):
    after = counts(replicas=replicas, availableReplicas=2, conditions=[progressing(COMPLETE)])
    assert status.set_rollout_conditions(deployment(), "new", [], after, START) == wait
    assert after["conditions"][0]["reason"] == reason


@pytest.mark.parametrize(("deadline", "conditions"), [(None, [progressing(UPDATED)]), (60, [])])
def test_no_deadline_runs_without_the_setting_or_the_condition(deadline, conditions):
    before = counts(replicas=5)
    after = before | {"conditions": conditions}
    assert (
        status.set_rollout_conditions(deployment(before, progressDeadlineSeconds=deadline), "", [], after, START)
        is None
    )
    assert after["conditions"] == []


@pytest.mark.parametrize(
    ("reason", "deadline", "seconds", "is_past"),
    [
        (UPDATED, 60, 59, False),
        (UPDATED, 60, 60, True),
        (UPDATED, None, 60, False),
        (COMPLETE, 60, 60, False),
        (LATE, 60, 0, True),
    ],
)
def test_when_the_progress_deadline_is_past(reason, deadline, seconds, is_past):
    limited = deployment(progressDeadlineSeconds=deadline)
    assert status.is_past_progress_deadline(limited, progressing(reason), moment(seconds)) == is_past


@pytest.mark.parametrize(
    ("spec", "before", "after"),
    [
        ({"paused": True}, UPDATED, "DeploymentPaused"),
        ({"paused": True}, "DeploymentPaused", "DeploymentPaused"),
        ({"paused": True}, LATE, LATE),
        ({"paused": True, "progressDeadlineSeconds": 2**31 - 1}, UPDATED, UPDATED),
        ({}, "DeploymentPaused", "DeploymentResumed"),
        ({}, UPDATED, UPDATED),
    ],
)
def test_a_pause_shows_in_the_progressing_condition(spec, before, after):
    (condition,) = status.with_pause_condition(deployment(**spec), [progressing(before)], START)
    assert condition["reason"] == after


@pytest.mark.parametrize(
    ("fields", "is_empty"), [({}, True), ({"replicas": 1}, False), ({"running": 1}, False), ({"observed": 0}, False)]
)
def test_only_an_empty_set_is_pruned(fields, is_empty):
    assert bool(rollout.sets_to_prune(deployment(revisionHistoryLimit=0), [replica_set(**fields)])) == is_empty


@pytest.mark.parametrize(("limit", "pruned"), [(None, ""), (2**31 - 1, ""), (4, ""), (3, ""), (2, "a"), (0, "abc")])
def test_the_history_limit_ignores_sets_that_are_being_deleted(limit, pruned):
    sets = [*map(replica_set, "abc"), replica_set("d", deleted=stamp(0))]
    assert [each.name for each in rollout.sets_to_prune(deployment(revisionHistoryLimit=limit), sets)] == list(pruned)


@pytest.mark.parametrize(
    ("replicas", "available", "observed", "is_stale"),
    [(1, 1, 0, True), (1, 1, 1, False), (0, 1, 0, False), (1, 0, 0, False)],
)
def test_a_status_is_stale_only_if_it_may_hide_available_pods(replicas, available, observed, is_stale):
    assert replica_set("a", replicas, available=available, observed=observed).has_stale_status == is_stale


@pytest.mark.parametrize(
    ("current", "exists", "change"),
    [
        ({}, True, {"note": "n", rollout.REVISION: "2"}),
        ({"note": "n", rollout.REVISION: "2"}, True, {}),
        ({"note": "n", rollout.REVISION: "1"}, False, {rollout.REVISION: "2"}),
        ({"note": "n", rollout.REVISION: "1"}, True, {rollout.REVISION: "2", rollout.HISTORY: "1"}),
    ],
)
def test_the_new_set_gets_the_annotations_that_it_lacks(current, exists, change):
    annotated = deployment()._replace(annotations={"note": "n", rollout.DESIRED: "9"})
    assert rollout.annotation_changes(annotated, current, 2, exists=exists) == change


def test_recreate_has_no_limits_and_scales_nothing_in_proportion():
    recreated = deployment(strategy={"type": "Recreate"})
    assert rollout.rolling_update_limits(recreated) == (0, 0)
    assert rollout.new_set_size(recreated, 0, 3) == 3
    assert rollout.sizes_after_scaling(recreated, replica_set("a", 1), [replica_set("b", 1)]) == {}


def test_a_saturated_new_set_empties_the_old_ones():
    new = replica_set("a", 3, available=3, annotations={rollout.DESIRED: "3"})
    assert rollout.sizes_after_scaling(deployment(), new, [replica_set("b", 2), replica_set("c")]) == {"b": 0}


@pytest.mark.parametrize(
    ("generation", "label", "created", "is_current"),
    [("2", "2", 5, True), ("2", "1", 5, False), ("2", "2", 4, False), (None, None, 5, False)],
)
def test_a_daemon_pod_with_another_hash_is_current_by_its_generation(generation, label, created, is_current):
    daemon_set = row(daemons.DaemonSet, created=stamp(5), annotations={daemons.GENERATION: generation})
    pod = row(daemons.Pod, created=stamp(created), labels={daemons.POD_GENERATION: label})
    assert daemon_rollout.has_current_template(daemon_set, pod, "hash") == is_current


def daemon_pod(node, letter):
    """n and o are a new and an old pod; capitals are ready. d is an old pod that is being deleted."""
    labels = {daemons.REVISION: "new" if letter in "nN" else "old"}
    deleted = stamp(0) if letter == "d" else None
    return row(daemons.Pod, node + letter, labels=labels, ready=str(letter.isupper()), deleted=deleted)


@pytest.mark.parametrize(
    ("surge", "pods", "deleted", "created"),
    [
        (0, "O O", "aO", ""),
        (0, "N O", "bO", ""),
        (0, "n O", "", ""),
        (0, "d O", "", ""),
        (0, "o o O", "ao bo", ""),
        (0, "NO O", "", ""),
        (0, "No O", "", ""),
        (0, "OO O", "", ""),
        (0, "NN O", "", ""),
        (1, "O O", "", "a"),
        (1, "NO O", "aO", "b"),
        (1, "nO O", "", ""),
        (1, "OO O", "", ""),
        (1, "NN O O", "", ""),
        (1, "nO nO O O", "", ""),
        (1, "nO o", "", "b"),
        (1, "N N N N O", "eO", ""),
        (1, "N N N n O", "", ""),
        (1, "N N N n o", "eo", ""),
    ],
)
def test_the_next_step_of_a_daemon_sets_rollout(surge, pods, deleted, created):
    """The nodes are a to e, and e should not have a pod."""
    strategy = {"rollingUpdate": {"maxSurge": surge, "maxUnavailable": 1 - surge}}
    daemon_set = row(daemons.DaemonSet, spec={"updateStrategy": strategy})
    on_nodes = {
        node: [daemon_pod(node, each) for each in letters] for node, letters in zip("abcde", pods.split(), strict=False)
    }
    settled = daemon_rollout.SettledCounts(0, 0, 0)
    step = daemon_rollout.plan_rolling_update(daemon_set, on_nodes, on_nodes.keys() - {"e"}, "new", START, {}, settled)
    assert [pod.name for pod in step.delete] == deleted.split()
    assert step.create == created.split()


def test_an_unbound_daemon_pod_belongs_to_the_node_that_it_requires():
    fields = [{"key": "metadata.name", "operator": operator, "values": [operator]} for operator in ("NotIn", "In")]
    assert row(daemons.Pod, terms=[{}, {"matchFields": fields}]).target == "In"
    assert row(daemons.Pod).target == ""

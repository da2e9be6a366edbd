"""Goal: a failed rollout returns once to the revision that was complete last, and to no other.

Method: the real controllers in a simulated world with its own clock. The cases follow bug reports about the automatic
rollbacks of Nomad and Swarm.
"""

import pytest
from knarr.client.resources import DEPLOYMENTS, REPLICA_SETS
from knarr.client.rollouts import RolloutFailed, rollout_status
from knarr.conventions.rollouts import COMPLETED_REVISION, RESTART_ON_CHANGE, ROLLBACK_ON_FAILURE, ROLLED_BACK

from tests.unit.controllers.workloads.rollout_world import DEADLINE, RolloutWorld, running, workload

ON = {ROLLBACK_ON_FAILURE: "true"}
LONG = 10 * DEADLINE
STRATEGIES = pytest.mark.parametrize("strategy", [{"type": "RollingUpdate"}, {"type": "Recreate"}], ids=str)


def release(w, image, seconds=LONG, **patch):
    w.set_image(image, **patch)
    w.run(seconds)


def status(w):
    return rollout_status(w.web() | {"kind": "Deployment"})


@STRATEGIES
def test_a_failed_rollout_is_rolled_back_and_still_counts_as_failed(strategy):
    w = running(workload(ON, strategy=strategy))
    release(w, "v2")
    release(w, "bad", DEADLINE - 1)
    assert "bad" in w.images()
    w.run(LONG)
    assert w.images() == ["v2"] * 2 and len(w.messages("RolledBack")) == 1
    with pytest.raises(
        RolloutFailed, match="revision 3 exceeded its progress deadline, and was rolled back to revision 2"
    ):
        status(w)
    release(w, "v3")
    assert status(w)[1] and ROLLED_BACK not in w.web()["metadata"]["annotations"]
    assert not any(ROLLED_BACK in each["metadata"]["annotations"] for each in w.of(REPLICA_SETS))


@STRATEGIES
def test_the_annotation_may_come_with_the_bad_template_and_stays(strategy):
    w = running(workload({}, strategy=strategy))
    release(w, "bad", metadata={"annotations": ON})
    assert w.images() == ["v1"] * 2 and ON.items() <= w.web()["metadata"]["annotations"].items()


def test_the_annotation_may_come_after_the_failure():
    w = running(workload({}))
    release(w, "bad")
    assert "bad" in w.images()
    assert not any(COMPLETED_REVISION in each["metadata"]["labels"] for each in w.of(REPLICA_SETS))
    w.edit({"metadata": {"annotations": ON}})
    w.run()
    assert w.images() == ["v1"] * 2


@STRATEGIES
def test_a_revision_that_never_was_complete_is_skipped(strategy):
    w = running(workload(ON, strategy=strategy))
    w.is_broken = True
    release(w, "unfinished", 10)
    release(w, "bad", 10)
    w.is_broken = False
    w.run(LONG)
    assert w.images() == ["v1"] * 2


def test_the_order_is_that_of_completion():
    w = running(workload(ON))
    release(w, "v2")
    w.is_broken = True
    release(w, "v1", 10)
    release(w, "bad")
    assert w.images() == ["v2"] * 2


@pytest.mark.parametrize("had_no_replicas", [False, True])
def test_without_a_complete_revision_nothing_is_rolled_back(had_no_replicas):
    w = RolloutWorld()
    w.is_broken = True
    w.put(DEPLOYMENTS, workload(ON, replicas=0 if had_no_replicas else 2))
    w.run()
    w.set_image("bad")
    w.edit({"spec": {"replicas": 2}})
    w.run(LONG)
    assert not w.messages("RolledBack") and "no earlier revision" in w.messages("NotRolledBack")[0]


def test_a_deleted_deployment_s_revisions_do_not_count():
    w = running(workload(ON))
    w.remove(DEPLOYMENTS, "n", "web")
    w.put(DEPLOYMENTS, workload(ON))
    release(w, "bad")
    assert not w.messages("RolledBack")


def test_a_rollback_that_fails_is_not_rolled_back_and_points_to_undo():
    w = running(workload(ON, strategy={"type": "Recreate"}))
    release(w, "v2")
    w.is_broken = True
    release(w, "v3")
    w.restart_controllers()
    w.run(LONG)
    assert w.images() == ["v2"] * 2 and len(w.messages("RolledBack")) == 1
    assert "`knarr undo`" in w.messages("NotRolledBack")[0]


@STRATEGIES
def test_a_second_apply_of_the_bad_template_gets_a_whole_deadline_and_one_rollback(strategy):
    w = running(workload(ON, strategy=strategy))
    release(w, "bad")
    release(w, "bad", DEADLINE - 1)
    assert "bad" in w.images() and not status(w)[1]
    w.run(LONG)
    assert w.images() == ["v1"] * 2 and len(w.messages("RolledBack")) == 2


def test_an_earlier_failure_does_not_count_against_the_next_template():
    w = running(workload({}))
    w.is_broken = True
    release(w, "v2", 10)
    release(w, "v3")
    release(w, "v2", DEADLINE - 1, metadata={"annotations": ON})
    assert not w.messages("RolledBack")


def test_a_template_whose_pods_are_rejected_leaves_the_next_one_a_whole_deadline():
    w = running(workload(ON))
    w.subscriptions = [each for each in w.subscriptions if each[0].name != "replicaset"]
    release(w, "v2", DEADLINE - 10)
    release(w, "v3", DEADLINE - 10)
    assert not w.messages("RolledBack")
    w.run(20)
    assert len(w.messages("RolledBack")) == 1


def test_a_paused_deployment_is_left_alone():
    w = running(workload({}))
    release(w, "bad")
    w.edit({"metadata": {"annotations": ON}, "spec": {"paused": True}})
    w.run(LONG)
    assert not w.messages("RolledBack")
    w.edit({"spec": {"paused": None}})
    w.run()
    assert w.images() == ["v1"] * 2


@STRATEGIES
def test_the_set_to_return_to_outlives_a_history_limit_of_zero(strategy):
    w = running(workload(ON, strategy=strategy, revisionHistoryLimit=0))
    release(w, "bad")
    assert w.images() == ["v1"] * 2 and w.set_count() == 1


def test_the_number_of_replicas_is_not_rolled_back():
    w = running(workload(ON))
    release(w, "bad", 10)
    w.edit({"spec": {"replicas": 3}})
    w.run(LONG)
    assert w.images() == ["v1"] * 3


def test_a_failed_restart_keeps_the_old_pods_and_is_not_repeated():
    w = running(workload(ON | {RESTART_ON_CHANGE: "true"}))
    before = w.pods()
    w.is_broken = True
    w.configure(a="bad")
    w.run(LONG)
    assert w.pods() == before and len(w.messages("Restarted")) == 1
    (message,) = w.messages("RolledBack")
    assert "ConfigMaps and Secrets are not rolled back" in message
    w.is_broken = False
    w.configure(a="1")
    w.run()
    assert status(w)[1] and not w.pods() & before


@pytest.mark.parametrize(("value", "is_reported"), [("false", False), ("yes", True)])
def test_it_is_off_unless_the_value_is_true(value, is_reported):
    w = running(workload({ROLLBACK_ON_FAILURE: value}))
    release(w, "bad")
    assert "bad" in w.images() and bool(w.messages("InvalidAnnotation")) == is_reported

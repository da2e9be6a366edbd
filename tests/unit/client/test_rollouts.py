"""Goal: a rollout is complete only when kubectl says so, in its words. Method: one finished object of each kind, with
one change at a time."""

import pytest
from knarr.client.errors import InputError
from knarr.client.rollouts import REVISION, RolloutFailed, rollout_status, standing_rollback
from knarr.conventions.rollouts import ROLLED_BACK, Rollback

FINISHED = {
    "Deployment": {"replicas": 3, "updatedReplicas": 3, "availableReplicas": 3},
    "DaemonSet": {"desiredNumberScheduled": 3, "updatedNumberScheduled": 3, "numberAvailable": 3},
    "StatefulSet": {"readyReplicas": 3, "currentReplicas": 3, "currentRevision": "b", "updateRevision": "b"},
}


def workload(kind, strategy=None, generation=2, **status):
    return {
        "apiVersion": "apps/v1",
        "kind": kind,
        "metadata": {"name": "w", "generation": generation, "annotations": {REVISION: "4"}},
        "spec": {"replicas": 3, "updateStrategy": {"type": "RollingUpdate"} | (strategy or {})},
        "status": {"observedGeneration": 2} | FINISHED.get(kind, {}) | status,
    }


def partitioned(updated):
    return workload("StatefulSet", {"rollingUpdate": {"partition": 1}}, updatedReplicas=updated)


@pytest.mark.parametrize(
    ("item", "ending", "is_complete"),
    [
        *((workload(kind, generation=3), "spec update to be observed...", False) for kind in FINISHED),
        (workload("Deployment"), 'deployment "w" successfully rolled out', True),
        (workload("Deployment", updatedReplicas=1), "1 out of 3 new replicas have been updated...", False),
        (workload("Deployment", replicas=5), "2 old replicas are pending termination...", False),
        (workload("Deployment", availableReplicas=2), "2 of 3 updated replicas are available...", False),
        (workload("DaemonSet"), 'daemon set "w" successfully rolled out', True),
        (workload("DaemonSet", updatedNumberScheduled=1), "1 out of 3 new pods have been updated...", False),
        (workload("DaemonSet", numberAvailable=2), "2 of 3 updated pods are available...", False),
        (workload("StatefulSet"), "rolling update complete 3 pods at revision b...", True),
        (workload("StatefulSet", generation=0, observedGeneration=0), "to be observed...", False),
        (workload("StatefulSet", readyReplicas=1), "Waiting for 2 pods to be ready...", False),
        (workload("StatefulSet", currentRevision="a", updatedReplicas=1), "to complete 1 pods at revision b...", False),
        (partitioned(1), "1 out of 2 new pods have been updated...", False),
        (partitioned(2), "partitioned roll out complete: 2 new pods have been updated...", True),
    ],
)
def test_the_status_says_what_is_missing(item, ending, is_complete):
    message, done = rollout_status(item)
    assert message.endswith(ending) and done is is_complete


@pytest.mark.parametrize(
    ("item", "revision", "message"),
    [
        (workload("Deployment"), 3, r"desired revision \(3\) is different from the running revision \(4\)"),
        (workload("DaemonSet", {"type": "OnDelete"}), 0, "only available for RollingUpdate"),
        (workload("StatefulSet", {"type": "OnDelete"}), 0, "only available for RollingUpdate"),
        (workload("ReplicaSet"), 0, "no status viewer has been implemented for ReplicaSet.apps"),
    ],
)
def test_what_has_no_rollout_status_is_refused(item, revision, message):
    with pytest.raises(InputError, match=message):
        rollout_status(item, revision)


def test_a_missed_deadline_fails_the_running_revision():
    item = workload("Deployment", conditions=[{"type": "Progressing", "reason": "ProgressDeadlineExceeded"}])
    with pytest.raises(RolloutFailed, match="exceeded its progress deadline"):
        rollout_status(item, 4)


def writer(manager, second, *fields):
    template = {"f:spec": {".": {}, **{f"f:{name}": {} for name in fields}}}
    owned = {"f:template": template} if fields else {"f:replicas": {}}
    return {"manager": manager, "time": f"2026-01-01T00:00:0{second}Z", "fieldsV1": {"f:spec": owned}}


@pytest.mark.parametrize(
    ("note", "other", "stands"),
    [
        (Rollback(3, 1), writer("apply", 1, "hostname"), True),
        (Rollback(3, 1), writer("autoscaler", 9), True),
        (Rollback(3, 1), writer("apply", 5, "hostname"), False),
        (Rollback(3, 1), writer("server-side", 1, "hostname", "nodeName"), False),
        (Rollback(2, 1), writer("apply", 1, "hostname"), False),
        ("any text", writer("apply", 1, "hostname"), False),
    ],
)
def test_a_rollback_fails_the_rollout_until_a_template_is_applied(note, other, stands):
    item = workload("Deployment")
    item["metadata"]["annotations"][ROLLED_BACK] = str(note)
    item["metadata"]["managedFields"] = [other, writer("knarr-rollback", 5, "nodeName")]
    assert standing_rollback(item) == (note if stands else None)

"""Goal: each condition of the workload controllers decides what it should. Method: a workload that has come to rest;
each case changes a few fields, and names the writes, Events and reports of one reconcile."""

from collections import Counter
from datetime import timedelta
from functools import cache

import pytest
from knarr.client.errors import ApiError, Forbidden
from knarr.client.resources import CRON_JOBS, DEPLOYMENTS, JOBS, STATEFUL_SETS
from knarr.controllers.runtime.declare import Outdated
from knarr.controllers.workloads import cronjob, deployment, job, replicaset, statefulset
from knarr.controllers.workloads._deployment.rollout import DESIRED, HISTORY, REVISION
from knarr.kits.text.timestamps import format_time

from tests.unit.controllers.support import START, World, settle
from tests.unit.controllers.variations import MISSING, planned, varied_views

NOW = format_time(START)
POD_SPEC = {"containers": [{"name": "c", "image": "i"}]}
PODS_OF = {"selector": {"matchLabels": {"a": "b"}}, "template": {"metadata": {"labels": {"a": "b"}}, "spec": POD_SPEC}}
CLAIMS = [{"metadata": {"name": "data"}, "spec": {}}]
WORKLOADS = {
    statefulset: (STATEFUL_SETS, PODS_OF | {"replicas": 2, "volumeClaimTemplates": CLAIMS}),
    deployment: (DEPLOYMENTS, PODS_OF | {"replicas": 2, "progressDeadlineSeconds": 600}),
    job: (JOBS, PODS_OF | {"parallelism": 2, "completions": 2}),
    cronjob: (CRON_JOBS, {"schedule": "0 * * * *", "jobTemplate": {}}),
}
SHORT = {"persistentvolumeclaims": "claim", "controllerrevisions": "revision", "replicasets": "set", "pods": "pod"}


@cache
def at_rest(module):
    """The workload as `it`, and its objects by their kind and number, such as `pod0`."""
    world = World(module.CONTROLLER, *[replicaset.CONTROLLER] * (module is deployment))
    resource, spec = WORKLOADS[module]
    world.put(resource, {"metadata": {"namespace": "n", "name": "w", "uid": "w"}, "spec": spec})
    settle(world)
    objects, counts = {}, Counter()
    for (kind, _, _), item in world.objects.items():
        name = "it" if kind == resource else f"{SHORT[kind.plural]}{counts[kind]}"
        objects[name] = item | {"kind": kind.kind}
        counts[kind] += 1
    return objects


def steps(module, changes, minutes=0, response=None):
    objects = at_rest(module)
    names = {item["metadata"]["name"]: name for name, item in objects.items()}
    views = varied_views(module.CONTROLLER, objects, changes)
    plan = planned(module.CONTROLLER, views, "n/w", response or objects["it"], START + timedelta(minutes=minutes))
    writes = [
        write.subresource or f"{write.verb} {names.get(write.name) or SHORT.get(write.resource.plural, 'job')}"
        for write in plan.writes
    ]
    return ", ".join([*writes, *(event.reason for event in plan.events), *["waits"] * len(plan.report)])


def leaving(name):
    return {f"{name} metadata deletionTimestamp": NOW}


def orphaned(name):
    return {f"{name} metadata ownerReferences": None}


def strayed(name):
    return {f"{name} metadata labels a": "other"}


def unready(name):
    return {f"{name} status conditions": None}


def retention(when):
    return {"it spec persistentVolumeClaimRetentionPolicy": {when: "Delete"}}


PARALLEL, ONE, NONE = {"it spec podManagementPolicy": "Parallel"}, {"it spec replicas": 1}, {"it spec replicas": 0}
OUTDATED = {f"pod{number} metadata labels controller-revision-hash": "old" for number in "01"}
OTHER_OWNERS = {"claim0 metadata ownerReferences": [{"uid": "a"}, {"uid": "b", "controller": True}]}
PENDING = {"pod0 status phase": "Pending"}


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, ""),
        ({"it": None}, ""),
        (leaving("it") | {"pod1": None}, "status"),
        (leaving("it") | strayed("pod1"), "status"),
        (leaving("it") | orphaned("pod1"), "status"),
        (orphaned("pod1"), "patch pod1"),
        (orphaned("pod1") | leaving("pod1"), "create pod, status"),
        (orphaned("pod1") | {"pod1 metadata name": "other"}, "create pod, status"),
        ({"pod1 metadata name": "other"}, "patch pod, create pod, status"),
        (strayed("pod1"), "patch pod1, create pod, status"),
        ({"pod0 metadata labels statefulset.kubernetes.io/pod-name": None}, "patch pod0"),
        ({"pod0 status phase": "Failed"}, "delete pod0, status"),
        ({"pod0 status phase": "Failed"} | leaving("pod0"), "status"),
        ({"pod0 status phase": "Failed"} | OUTDATED | PARALLEL, "delete pod0, status"),
        (unready("pod0") | {"pod1": None}, "status, waits"),
        (PENDING | {"pod1": None}, "status, waits"),
        (leaving("pod0") | {"pod1": None}, "status, waits"),
        (unready("pod0") | {"pod1": None} | PARALLEL, "create pod, status"),
        ({"claim0": None}, ""),
        ({"claim0": None} | PENDING, "create claim, status, waits"),
        ({"claim0": None, "pod0": None}, "create claim, create pod, status"),
        ({"pod0": None} | leaving("claim0"), "status, FailedCreate, waits"),
        (NONE, "delete pod1"),
        (NONE | PARALLEL, "delete pod1, delete pod0"),
        (NONE | leaving("pod1"), "status, waits"),
        (NONE | leaving("pod1") | PARALLEL, "delete pod0, status"),
        (NONE | unready("pod0"), "delete pod1, status"),
        (NONE | unready("pod1"), "delete pod1, status"),
        (NONE | unready("pod0") | unready("pod1"), "status, waits"),
        (NONE | unready("pod0") | unready("pod1") | PARALLEL, "delete pod1, delete pod0, status"),
        (ONE | OUTDATED, "delete pod1, status"),
        (OUTDATED, "delete pod1, status"),
        (OUTDATED | {"it spec updateStrategy type": "OnDelete"}, "status"),
        (OUTDATED | PARALLEL | leaving("pod1"), "status"),
        (OUTDATED | PARALLEL | unready("pod0"), "delete pod0, status"),
        (OUTDATED | PARALLEL | {"pod1": None}, "create pod, status"),
        (retention("whenDeleted"), "patch claim0, patch claim1"),
        (retention("whenScaled"), ""),
        (retention("whenScaled") | ONE, "delete pod1, patch claim1"),
        (retention("whenDeleted") | OTHER_OWNERS, "patch claim1"),
        (retention("whenScaled") | OTHER_OWNERS | PENDING, "status, ConflictingController, waits"),
        (retention("whenDeleted") | OTHER_OWNERS | {"pod0": None}, "create pod, status, ConflictingController"),
        (OTHER_OWNERS | PENDING, "status, waits"),
    ],
)
def test_the_next_steps_of_a_stateful_set(changes, expected):
    assert steps(statefulset, changes) == expected


@pytest.mark.parametrize("live", [MISSING, {"metadata": {"uid": "other"}}, Forbidden(403, "", "")])
def test_nothing_is_adopted_unless_the_server_confirms_the_owner(live):
    with pytest.raises(Forbidden if isinstance(live, Forbidden) else Outdated):
        steps(statefulset, orphaned("pod1"), response=live)


NEW = {"it spec template spec containers": [{"name": "c", "image": "new"}]}
RECREATE, PAUSED = {"it spec strategy type": "Recreate"}, {"it spec paused": True}
EMPTIED = {"set0 spec replicas": 0, "set0 status": {"observedGeneration": 9}}
NO_PODS = {"pod0": None, "pod1 status phase": "Failed"}
SECOND = {f"set0 metadata annotations {REVISION}": "2"}


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, ""),
        ({"it": None}, ""),
        ({"it spec selector": {}}, ""),
        ({"it spec selector": {}, "it metadata generation": 2}, "status, SelectingAll"),
        ({"it spec selector": {"matchExpressions": [{"key": "a", "operator": "Exists"}]}} | NEW, "create set, status"),
        (leaving("it") | NEW, "status"),
        (leaving("it") | orphaned("set0"), "status"),
        (orphaned("set0"), "patch set0"),
        (orphaned("set0") | leaving("set0"), "status, waits"),
        (strayed("set0"), "patch set0, status, waits"),
        ({"it spec minReadySeconds": 5}, "patch set0"),
        ({"it metadata annotations note": "a"}, "patch set0"),
        ({f"it metadata annotations {REVISION}": None}, "status"),
        ({"it spec replicas": 3}, "status, patch set0"),
        ({f"set0 metadata annotations {DESIRED}": "9"}, "patch set0"),
        ({f"set0 metadata annotations {DESIRED}": None}, ""),
        ({"set0 spec replicas": 3}, "status, patch set0"),
        ({"set0 spec replicas": 1} | RECREATE, "patch set0"),
        (NEW, "create set, status"),
        (NEW | PAUSED, "status"),
        (NEW | RECREATE, "status, patch set0"),
        (NEW | RECREATE | EMPTIED, "status, waits"),
        (NEW | RECREATE | EMPTIED | NO_PODS, "create set, status"),
        (NEW | PAUSED | EMPTIED | {"it spec revisionHistoryLimit": 0}, "status, patch set0"),
        (NEW | PAUSED | EMPTIED | NONE | {"it spec revisionHistoryLimit": 0}, "delete set0, status"),
    ],
)
def test_the_next_steps_of_a_deployment(changes, expected):
    assert steps(deployment, changes) == expected


def progress(reason):
    return {
        "it status conditions": [{"type": "Progressing", "status": "True", "reason": reason, "lastUpdateTime": NOW}]
    }


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"it status conditions": []}, "FoundNewReplicaSet"),
        (progress("Earlier"), "Earlier"),
        (progress("ReplicaSetCreateError"), "NewReplicaSetCreated"),
        (progress("Earlier") | SECOND, "NewReplicaSetCreated"),
        (progress("Earlier") | SECOND | {f"it metadata annotations {REVISION}": None}, "Earlier"),
        (progress("Earlier") | SECOND | {f"set0 metadata annotations {HISTORY}": "1"}, "Earlier"),
        (progress("Earlier") | SECOND | PAUSED, "DeploymentPaused"),
        (progress("ReplicaSetCreateError") | {f"set0 metadata annotations {REVISION}": None}, "ReplicaSetCreateError"),
    ],
)
def test_a_rollout_whose_start_was_not_recorded_gets_its_condition(changes, reason):
    views = varied_views(deployment.CONTROLLER, at_rest(deployment), changes | {"set0 status availableReplicas": 0})
    [status] = (each.body["status"] for each in planned(deployment.CONTROLLER, views, "n/w").writes if each.subresource)
    assert {each["type"]: each["reason"] for each in status["conditions"]}["Progressing"] == reason


def job_condition(kind, status="True"):
    return {"it status conditions": [{"type": kind, "status": status}]}


DEADLINE = {"it spec activeDeadlineSeconds": 30}
STOP = "delete pod0, delete pod1, status, patch pod0, patch pod1, status"


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, ""),
        ({"pod1": None}, "create pod, status"),
        *(({"pod1": None} | each, "") for each in ({"it": None}, {"it spec managedBy": "other"})),
        *(({"pod1": None} | job_condition(each), "") for each in ("Complete", "Failed")),
        ({"pod1": None} | job_condition("Complete", "False"), "create pod, status"),
        ({"pod1": None} | leaving("it"), "status, patch pod0"),
        ({"it spec completionMode": "Later"}, "UnknownCompletionMode"),
        (orphaned("pod1"), "patch pod1"),
        (orphaned("pod1") | leaving("pod1"), "create pod, status"),
        (orphaned("pod1") | leaving("it"), "status, patch pod0"),
        (strayed("pod1"), "patch pod1"),
        (leaving("it") | {"it spec suspend": True}, "patch pod0, patch pod1"),
        (job_condition("FailureTarget"), STOP),
        (job_condition("FailureTarget", "False"), ""),
        (job_condition("Other"), ""),
        (DEADLINE, STOP),
        (DEADLINE | job_condition("Suspended"), "status"),
        (DEADLINE | {"it spec suspend": True}, "patch pod0, patch pod1, delete pod0, delete pod1, status"),
        ({"it spec completions": None, "it spec parallelism": 3}, "create pod, status"),
        ({"it spec completions": None, "it spec parallelism": 3, "it status succeeded": 1}, ""),
        ({"it spec parallelism": 3}, ""),
        ({"it spec completions": 3}, ""),
    ],
)
def test_the_next_steps_of_a_job(changes, expected):
    assert steps(job, changes, minutes=1) == expected


DUE = f"w-{int(START.timestamp()) // 60 + 60}"
OWNER = {"apiVersion": "batch/v1", "kind": "CronJob", "name": "w", "uid": "w", "controller": True}
SCHEDULED = {"batch.kubernetes.io/cronjob-scheduled-timestamp": "2026-01-01T01:00:00Z"}
CHILD = {"job": {"kind": "Job", "metadata": {"namespace": "n", "name": DUE, "uid": "j", "ownerReferences": [OWNER]}}}
OWN = CHILD | {"job metadata annotations": SCHEDULED}
ACTIVE = {"it status active": [{"name": DUE, "uid": "j"}]}
RECORDED = {"it status lastScheduleTime": "2026-01-01T01:00:00Z"}
COMPLETE = {"job status conditions": [{"type": "Complete", "status": "True"}]}
NO_HISTORY = {"it spec successfulJobsHistoryLimit": 0}
EXISTS = {"metadata": {"uid": "j"}}


@pytest.mark.parametrize(
    ("changes", "minutes", "response", "expected"),
    [
        ({}, 30, MISSING, ""),
        ({}, 61, MISSING, "create job, status"),
        (leaving("it"), 61, MISSING, ""),
        ({"it spec suspend": True}, 61, MISSING, ""),
        ({"it spec timeZone": "Nowhere/None"}, 61, MISSING, "UnknownTimeZone"),
        ({"it spec schedule": "never"}, 61, MISSING, "UnparseableSchedule"),
        ({"it spec startingDeadlineSeconds": 30}, 61, MISSING, "MissSchedule"),
        ({"it spec startingDeadlineSeconds": 90}, 61, MISSING, "create job, status"),
        ({}, 60 * 200, MISSING, "create job, status, TooManyMissedTimes"),
        ({"it spec startingDeadlineSeconds": 90}, 60 * 200, MISSING, "create job, status"),
        ({"it spec concurrencyPolicy": "Forbid"}, 61, MISSING, "create job, status"),
        (ACTIVE, 61, EXISTS, ""),
        (ACTIVE, 121, EXISTS, "create job, status"),
        (ACTIVE | {"it spec concurrencyPolicy": "Forbid"}, 121, EXISTS, "JobAlreadyActive"),
        (ACTIVE | {"it spec concurrencyPolicy": "Replace"}, 121, EXISTS, "delete job, create job, status"),
        (ACTIVE | RECORDED, 61, MISSING, "status, MissingJob"),
        (ACTIVE | RECORDED, 61, {"metadata": {"uid": "other"}}, "status, MissingJob"),
        (RECORDED | {"it status active": [{"name": "a/b", "uid": "j"}]}, 61, EXISTS, "status, MissingJob"),
        (OWN | ACTIVE | RECORDED, 61, MISSING, ""),
        (OWN | ACTIVE | RECORDED | {"job metadata uid": "new"} | orphaned("job"), 61, MISSING, "status, MissingJob"),
        (OWN | ACTIVE | RECORDED | COMPLETE, 61, MISSING, "status, SawCompletedJob"),
        (OWN | RECORDED, 61, MISSING, "status"),
        (OWN | RECORDED | leaving("job"), 61, MISSING, ""),
        (OWN | RECORDED | {"job metadata name": "copy"}, 61, MISSING, "UnexpectedJob"),
        (OWN | RECORDED | COMPLETE | NO_HISTORY, 61, MISSING, "delete job"),
        (OWN | RECORDED | COMPLETE | NO_HISTORY | leaving("job"), 61, MISSING, ""),
        (OWN | RECORDED | COMPLETE | {"it spec failedJobsHistoryLimit": 0}, 61, MISSING, ""),
        (OWN | RECORDED | COMPLETE | NO_HISTORY | {"job status completionTime": NOW}, 61, MISSING, "status"),
        (OWN | RECORDED | ACTIVE | {"job status completionTime": NOW}, 61, MISSING, ""),
        (OWN | COMPLETE, 30, MISSING, ""),
        (CHILD | COMPLETE, 61, MISSING, "status"),
        (CHILD | orphaned("job"), 61, MISSING, ""),
    ],
)
def test_the_next_steps_of_a_cron_job(changes, minutes, response, expected):
    assert steps(cronjob, changes, minutes, response) == expected


def test_a_cron_job_waits_if_the_server_cannot_say_whether_its_job_exists():
    with pytest.raises(ApiError, match="denied"):
        steps(cronjob, ACTIVE, 61, Forbidden(403, "", "denied"))


def test_only_revisions_that_no_pod_has_are_pruned():
    no_history = {"it spec revisionHistoryLimit": 0}
    old = {"old": at_rest(statefulset)["revision0"], "old metadata name": "old", "old metadata uid": "old"}
    old |= {"old revision": 0, "old data": {"spec": {"template": {}}}}
    assert steps(statefulset, no_history) == ""
    assert steps(statefulset, no_history | old) == "delete revision"
    assert "revision" not in steps(statefulset, no_history | old | OUTDATED)


def test_a_large_job_pauses_between_its_reconciles(monkeypatch):
    views = varied_views(job.CONTROLLER, at_rest(job), {})  # First, because `at_rest` is cached.
    monkeypatch.setattr(job, "_SMALL_JOB_PODS", 1)
    monkeypatch.setattr(job, "_PODS_PER_SECOND", 1)
    plans = [planned(job.CONTROLLER, views, "n/w", now=START + timedelta(seconds=each)) for each in (0, 0.5, 3)]
    assert [plan.requeue_after for plan in plans] == [None, 1.5, None]

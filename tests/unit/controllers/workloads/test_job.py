"""Goal: the controllers for Jobs, their orphans and their TTL decide like Kubernetes, and count each pod exactly
once. Method: a table of decisions on plain dicts, and a check that a Job finishes and the controller then stops
writing, whatever fails in between."""

import random
from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from knarr.client.protocol import Object
from knarr.client.resources import JOBS, PODS
from knarr.controllers.workloads import job, job_orphans, ttl_after_finished
from knarr.controllers.workloads._job import indexes
from knarr.controllers.workloads._job.pods import FAILURES, INDEX, TRACKING

from tests.unit.controllers.support import World

KEY = "default/j"


def spec(**more: Any) -> Object:
    """As the server completes it."""
    template = {
        "metadata": {"labels": {"batch.kubernetes.io/controller-uid": "job"}},
        "spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]},
    }
    return {
        "parallelism": 1,
        "completions": 1,
        "backoffLimit": 6,
        "selector": {"matchLabels": {"batch.kubernetes.io/controller-uid": "job"}},
        "template": template,
        "completionMode": "NonIndexed",
        "podReplacementPolicy": "TerminatingOrFailed",
        "suspend": False,
    } | more


def world(**more: Any) -> World:
    w = World(job.CONTROLLER, job_orphans.CONTROLLER, ttl_after_finished.CONTROLLER)
    w.put(JOBS, {"metadata": {"namespace": "default", "name": "j", "uid": "job"}, "spec": spec(**more), "status": {}})
    return w


def the_job(w: World) -> Object:
    return w.objects[JOBS, "default", "j"]


def status(w: World) -> Object:
    found: Object = the_job(w)["status"]
    return found


def conditions(w: World) -> dict[str, str]:
    return {each["type"]: each["reason"] for each in status(w).get("conditions", ()) if each["status"] == "True"}


def pods(w: World) -> list[Object]:
    return sorted(w.of(PODS), key=lambda pod: int(pod["metadata"]["resourceVersion"]))


def run(w: World, code: Callable[[Object], int | None], *, only: int = 1000) -> None:
    """The kubelet: pods are started, end with a code (None: they go on), and go when they are deleted."""
    for pod in pods(w)[:only]:
        meta, phase = pod["metadata"], pod.get("status", {}).get("phase")
        if "deletionTimestamp" in meta:
            w.end(pod)
        elif phase not in ("Succeeded", "Failed"):
            ended = code(pod)
            state: Object = {"running": {}}
            if ended is not None:
                finished = w.now.strftime("%Y-%m-%dT%H:%M:%SZ")
                state = {"terminated": {"exitCode": ended, "finishedAt": finished}}
            phase = "Running" if ended is None else "Failed" if ended else "Succeeded"
            statuses = [{"name": "c", "restartCount": 0, "state": state}]
            told = {"phase": phase, "containerStatuses": statuses}
            w.put(PODS, pod | {"spec": pod["spec"] | {"nodeName": "n1"}, "status": told})


def finish(w: World, code: Callable[[Object], int | None], rounds: int = 60) -> None:
    """Until the Job has ended and nothing is left to do; back-off passes between rounds."""
    for _ in range(rounds):
        w.settle()
        run(w, code)
        w.now += timedelta(minutes=11)
        w.look_again("job", KEY)
        if {"Complete", "Failed"} & conditions(w).keys() and not w.told_any():
            return
    w.settle()
    assert {"Complete", "Failed"} & conditions(w).keys(), status(w)


def test_one_pod_from_start_to_end() -> None:
    w = world()
    w.settle()
    (pod,) = pods(w)
    assert pod["metadata"]["generateName"] == "j-" and pod["metadata"]["finalizers"] == [TRACKING]
    assert pod["metadata"]["ownerReferences"][0]["controller"] is True
    assert status(w)["active"] == 1 and status(w)["startTime"] and status(w)["uncountedTerminatedPods"] == {}
    run(w, lambda pod: 0)
    w.settle()
    assert status(w)["succeeded"] == 1 and "active" not in status(w) and status(w)["completionTime"]
    assert conditions(w) == {"SuccessCriteriaMet": "CompletionsReached", "Complete": "CompletionsReached"}
    assert pods(w)[0]["metadata"]["finalizers"] == []
    assert [reason for reason, _ in w.events] == ["SuccessfulCreate", "Completed"]
    w.look_again("job", KEY)
    assert w.settle() == 0


def test_a_pod_is_counted_in_three_steps() -> None:
    """The uid is written before the finalizer goes, and becomes a number after that."""
    w = world(completions=2, parallelism=2)
    w.settle()
    run(w, lambda pod: 0, only=1)
    uid = next(pod["metadata"]["uid"] for pod in pods(w) if pod.get("status"))
    first, second, third = w.plan("job", KEY).writes
    assert (first.subresource, first.revision) == ("status", int(the_job(w)["metadata"]["resourceVersion"]))
    assert first.body["status"]["uncountedTerminatedPods"] == {"succeeded": [uid], "failed": None}
    assert (second.resource, second.body) == (PODS, {"metadata": {"$deleteFromPrimitiveList/finalizers": [TRACKING]}})
    assert third.body["status"]["succeeded"] == 1
    assert [write.group for write in (first, second, third)] == sorted({first.group, second.group, third.group})


def test_failures_wait_and_end_the_job() -> None:
    w = world(backoffLimit=1)
    w.settle()
    run(w, lambda pod: 1)
    w.settle()
    plan = w.plan("job", KEY)
    assert not plan.writes and plan.requeue_after is not None and 9 < plan.requeue_after <= 10
    assert status(w)["failed"] == 1 and len(pods(w)) == 1
    w.now += timedelta(seconds=10)
    w.look_again("job", KEY)
    w.settle()
    assert len(pods(w)) == 2
    run(w, lambda pod: 1)
    w.settle()
    assert conditions(w) == {"FailureTarget": "BackoffLimitExceeded", "Failed": "BackoffLimitExceeded"}
    assert ("BackoffLimitExceeded", "Job has reached the specified backoff limit") in w.events
    assert status(w)["failed"] == 2


def test_what_runs_is_deleted_before_the_job_is_over() -> None:
    w = world(parallelism=3, completions=3, backoffLimit=0)
    w.settle()
    run(w, lambda pod: None)
    w.settle()
    w.put(PODS, pods(w)[0] | {"status": {"phase": "Failed"}})
    w.settle()
    assert "Failed" not in conditions(w) and status(w)["terminating"] == 2
    assert status(w)["failed"] == 3, "those that ran count as failed"
    run(w, lambda pod: None)
    w.settle()
    assert conditions(w)["Failed"] == "BackoffLimitExceeded" and status(w)["terminating"] == 0


def test_deadline_and_suspension() -> None:
    w = world(activeDeadlineSeconds=60)
    w.settle()
    assert 59 < (w.plan("job", KEY).requeue_after or 0) <= 60
    suspended = the_job(w)
    w.put(JOBS, suspended | {"spec": suspended["spec"] | {"suspend": True}})
    w.settle()
    assert pods(w) == [] and conditions(w) == {"Suspended": "JobSuspended"}
    w.now += timedelta(minutes=5)
    resumed = the_job(w)
    w.put(JOBS, resumed | {"spec": resumed["spec"] | {"suspend": False}})
    w.settle()
    assert conditions(w) == {} and len(pods(w)) == 1 and "failed" not in status(w)
    assert [event for event in w.events if "ed" in event[0] and event[0] in ("Suspended", "Resumed")] == [
        ("Suspended", "Job suspended"),
        ("Resumed", "Job resumed"),
    ]
    w.now += timedelta(seconds=61)
    w.look_again("job", KEY)
    w.settle()
    assert conditions(w)["Failed"] == "DeadlineExceeded"


def test_indexes() -> None:
    w = world(completionMode="Indexed", completions=5, parallelism=3)
    w.settle()
    assert [pod["metadata"]["annotations"][INDEX] for pod in pods(w)] == ["0", "1", "2"]
    pod = pods(w)[1]
    assert pod["spec"]["hostname"] == "j-1" and pod["metadata"]["generateName"] == "j-1-"
    assert pod["metadata"]["labels"][INDEX] == "1"
    assert pod["spec"]["containers"][0]["env"][0]["name"] == "JOB_COMPLETION_INDEX"
    run(w, lambda pod: 1 if pod["metadata"]["annotations"][INDEX] == "1" else 0)
    w.now += timedelta(seconds=11)
    w.settle()
    assert status(w)["completedIndexes"] == "0,2" and status(w)["succeeded"] == 2
    alive = {pod["metadata"]["annotations"][INDEX] for pod in pods(w) if "status" not in pod}
    assert alive == {"1", "3", "4"}
    finish(w, lambda pod: 0)
    assert status(w)["completedIndexes"] == "0-4" and "Complete" in conditions(w)


def test_back_off_by_index() -> None:
    w = world(completionMode="Indexed", completions=3, parallelism=3, backoffLimit=2**31 - 1, backoffLimitPerIndex=1)
    w.settle()
    run(w, lambda pod: 1 if pod["metadata"]["annotations"][INDEX] == "1" else 0)
    w.settle()
    assert (status(w)["completedIndexes"], status(w)["failedIndexes"]) == ("0,2", "")
    failed = next(pod for pod in pods(w) if pod["status"]["phase"] == "Failed")
    assert failed["metadata"]["finalizers"] == [TRACKING], "its successor takes over its count"
    w.now += timedelta(seconds=11)
    w.look_again("job", KEY)
    w.settle()
    assert pods(w)[-1]["metadata"]["annotations"][FAILURES] == "1" or any(
        pod["metadata"]["annotations"].get(FAILURES) == "1" for pod in pods(w)
    )
    finish(w, lambda pod: 1)
    assert status(w)["failedIndexes"] == "1" and conditions(w)["Failed"] == "FailedIndexes"


@pytest.mark.parametrize(
    ("rule", "code", "reason"),
    [
        ({"action": "FailJob", "onExitCodes": {"operator": "In", "values": [42]}}, 42, "PodFailurePolicy"),
        ({"action": "FailJob", "onExitCodes": {"operator": "NotIn", "values": [42]}}, 42, "BackoffLimitExceeded"),
        ({"action": "Ignore", "onExitCodes": {"operator": "In", "values": [42]}}, 42, ""),
        ({"action": "Count", "onExitCodes": {"operator": "In", "values": [42]}}, 42, "BackoffLimitExceeded"),
    ],
)
def test_failure_policy(rule: Object, code: int, reason: str) -> None:
    w = world(backoffLimit=0, podFailurePolicy={"rules": [rule]}, podReplacementPolicy="Failed")
    w.settle()
    run(w, lambda pod: code)
    w.settle()
    assert conditions(w).get("Failed", "") == reason
    if reason == "PodFailurePolicy":
        message = status(w)["conditions"][0]["message"]
        assert message.startswith("Container c for pod default/j-") and message.endswith(
            " failed with exit code 42 matching FailJob rule at index 0"
        )
    if rule["action"] == "Ignore":
        assert "failed" not in status(w)


def test_success_policy() -> None:
    policy = {"rules": [{"succeededIndexes": "1,3", "succeededCount": 2}]}
    w = world(completionMode="Indexed", completions=4, parallelism=4, successPolicy=policy)
    w.settle()
    run(w, lambda pod: 0 if pod["metadata"]["annotations"][INDEX] in "13" else None)
    w.settle()
    assert conditions(w) == {"SuccessCriteriaMet": "SuccessPolicy"} and status(w)["terminating"] == 2
    run(w, lambda pod: None)
    w.settle()
    assert conditions(w)["Complete"] == "SuccessPolicy" and status(w)["succeeded"] == 2 and "failed" not in status(w)


def test_pods_are_replaced_when_they_have_ended_if_asked() -> None:
    w = world(podReplacementPolicy="Failed")
    w.settle()
    run(w, lambda pod: None)
    w.settle()
    w.end(pods(w)[0], grace=30)
    w.settle()
    assert len(pods(w)) == 1 and status(w)["terminating"] == 1
    w.put(PODS, pods(w)[0] | {"status": {"phase": "Failed"}})
    w.now += timedelta(minutes=1)
    w.settle()
    assert len([pod for pod in pods(w) if "deletionTimestamp" not in pod["metadata"]]) == 1


def test_a_pod_that_loses_its_labels_is_released_and_replaced() -> None:
    w = world()
    w.settle()
    (pod,) = w.of(PODS)
    w.put(PODS, pod | {"metadata": {key: value for key, value in pod["metadata"].items() if key != "labels"}})
    w.settle()
    released = w.objects[PODS, "default", pod["metadata"]["name"]]["metadata"]
    assert not released.get("ownerReferences") and len(w.of(PODS)) == 2


def test_another_controllers_job_is_left_alone() -> None:
    w = world(managedBy="example.com/other")
    assert w.settle() == 0


def test_quota_does_not_hide_what_has_ended() -> None:
    """A pod that cannot be made keeps none from being counted."""
    w = world(completions=3, parallelism=1)
    w.settle()
    run(w, lambda pod: 0)

    plan = w.plan("job", KEY)
    assert plan.writes[0].verb == "create" and plan.failed is not None
    for write in plan.failed("quota exceeded"):
        w.write(write)
    assert status(w)["succeeded"] == 1 and "active" not in status(w)


def test_pods_of_a_deleted_job_are_let_go() -> None:
    w = world()
    w.settle()
    run(w, lambda pod: None)
    w.remove(JOBS, "default", "j")
    w.settle()
    assert pods(w)[0]["metadata"]["finalizers"] == []
    w.end(pods(w)[0], grace=30)
    w.settle()
    run(w, lambda pod: None)
    assert pods(w) == []


def test_a_finished_job_goes_after_its_time() -> None:
    w = world(ttlSecondsAfterFinished=100)
    finish(w, lambda pod: 0, rounds=1)
    assert 0 < (w.plan("ttl-after-finished", KEY).requeue_after or 0) <= 100 or w.plan("ttl-after-finished", KEY).writes
    w.now += timedelta(seconds=101)
    (write,) = w.plan("ttl-after-finished", KEY).writes
    assert (write.verb, write.propagation, write.revision) == (
        "delete",
        "Foreground",
        int(the_job(w)["metadata"]["resourceVersion"]),
    )


@settings(max_examples=60, deadline=None)
@given(
    seed=st.integers(0, 2**32),
    completions=st.one_of(st.none(), st.integers(0, 9)),
    parallelism=st.integers(1, 5),
    indexed=st.booleans(),
    index_limit=st.one_of(st.none(), st.integers(0, 2)),
    waits=st.booleans(),
)
def test_every_pod_counts_once_whatever_fails(
    seed: int, completions: int | None, parallelism: int, indexed: bool, index_limit: int | None, waits: bool
) -> None:
    """A third of all writes fail, pods fail now and then; in the end the counters are the pods that ended, and nothing
    is written any more."""
    rng = random.Random(seed)
    more: Object = {"parallelism": parallelism, "podReplacementPolicy": "Failed" if waits else "TerminatingOrFailed"}
    if completions is not None or indexed:
        more["completions"] = completions or 0
    indexed = indexed and completions is not None
    if indexed:
        more["completionMode"] = "Indexed"
        if index_limit is not None:
            more |= {"backoffLimitPerIndex": index_limit, "backoffLimit": 2**31 - 1}
    w = world(**more)
    if completions is None:
        del the_job(w)["spec"]["completions"]
        w.put(JOBS, the_job(w))
    ended: dict[str, str] = {}
    for _ in range(400):
        for controller, key in w.told():
            w.step(controller, key, lambda: rng.random() < 0.33)
        run(w, lambda pod: rng.choice([None, 0, 0, 0, 1]))
        ended |= {pod["metadata"]["uid"]: pod["status"]["phase"] for pod in pods(w) if "status" in pod}
        if {"Complete", "Failed"} & conditions(w).keys():
            break
        w.now += timedelta(minutes=11)
        w.look_again("job", KEY)
    told = status(w)
    assert {"Complete", "Failed"} & conditions(w).keys(), told
    w.settle()
    succeeded = [uid for uid, phase in ended.items() if phase == "Succeeded"]
    assert told.get("uncountedTerminatedPods") == {}
    if indexed:
        named = indexes.parse(told.get("completedIndexes", ""), completions or 0)
        assert told.get("succeeded", 0) == indexes.count_indexes(named)
    else:
        assert told.get("succeeded", 0) == len(succeeded)
        failures = sum(phase == "Failed" for phase in ended.values())
        assert told.get("failed", 0) >= failures, "and those that were still running when it failed"
        if "Complete" in conditions(w):
            assert told.get("failed", 0) == failures
    assert all(TRACKING not in pod["metadata"].get("finalizers", ()) for pod in pods(w))
    w.look_again("job", KEY)
    assert w.settle() == 0


@given(taken=st.sets(st.integers(0, 40)), other=st.sets(st.integers(0, 40)), count=st.integers(0, 20))
def test_intervals_are_sets(taken: set[int], other: set[int], count: int) -> None:
    a, b = indexes.from_indexes(taken), indexes.from_indexes(other)
    assert indexes.count_indexes(a) == len(taken) and indexes.parse(indexes.format_intervals(a), 41) == a
    assert indexes.union(a, b) == indexes.from_indexes(taken | other)
    assert indexes.count_common(a, b) == len(taken & other)
    assert all(indexes.contains(a, index) == (index in taken) for index in range(42))
    assert indexes.first_free_indexes(a, count, 30) == [index for index in range(30) if index not in taken][:count]


def test_how_intervals_are_written() -> None:
    assert indexes.format_intervals(indexes.from_indexes([0, 2, 3, 5, 6, 7])) == "0,2,3,5-7"
    assert indexes.parse("0,2-3,x,5-9", 8) == [(0, 0), (2, 3), (5, 7)]


def test_a_large_job_is_made_in_bursts() -> None:
    w = world(parallelism=2000, completions=2000)
    plan = w.plan("job", KEY)
    creates = [write for write in plan.writes if write.verb == "create"]
    assert len(creates) == 500
    assert all(write.body is creates[0].body for write in creates), "one body for all"


def test_a_large_job_rests_between_two_looks() -> None:
    w = world(parallelism=1000, completions=1000)
    for _ in range(3):
        w.step("job", KEY)
    assert len(pods(w)) == 1000 and status(w)["active"] == 1000
    run(w, lambda pod: 0, only=10)
    plan = w.plan("job", KEY)
    assert not plan.writes and plan.requeue_after is not None and plan.requeue_after <= 0.05
    w.now += timedelta(seconds=1)
    w.step("job", KEY)
    assert status(w)["succeeded"] == 10


def test_a_suspended_job_loses_its_start_time_and_resumes_with_its_new_template() -> None:
    w = world()
    w.settle()
    w.put(JOBS, the_job(w) | {"spec": spec(suspend=True)})
    w.settle()
    assert "Suspended" in conditions(w) and "startTime" not in status(w)
    resumed = spec()
    resumed["template"]["spec"]["nodeSelector"] = {"queue": "a"}
    w.put(JOBS, the_job(w) | {"spec": resumed})
    w.settle()
    assert status(w)["startTime"] and [pod["spec"]["nodeSelector"] for pod in pods(w)] == [{"queue": "a"}]


def test_restarts_by_container_rules_do_not_fail_a_job_whose_pods_never_restart() -> None:
    w = world(backoffLimit=0)
    w.settle()
    w.put(PODS, pods(w)[0] | {"status": {"phase": "Running", "containerStatuses": [{"name": "c", "restartCount": 9}]}})
    w.settle()
    assert status(w)["active"] == 1 and not conditions(w)

"""Goal: a Job waits, gives up and counts like Kubernetes when pods fail, disappear or change their outcome, and when
writes are refused. Method: pods with prepared statuses in a simulated cluster."""

from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest
from knarr.client.errors import ApiError
from knarr.client.protocol import Object
from knarr.client.resources import JOBS, PODS
from knarr.controllers.runtime.objects import controller_reference
from knarr.controllers.runtime.plan import Write
from knarr.controllers.workloads._job.pods import FAILURES, IGNORED, INDEX, TRACKING
from knarr.kits.text.timestamps import format_time

from tests.unit.controllers.support import START, Refused, World
from tests.unit.controllers.workloads.test_job import KEY, conditions, pods, run, spec, status, the_job, world

PER_INDEX: Object = {"completionMode": "Indexed", "backoffLimitPerIndex": 1, "backoffLimit": 2**31 - 1}
DISRUPTED = {"type": "DisruptionTarget", "status": "True"}
RUNNING: Object = {"name": "r", "state": {"running": {}}}


def ago(seconds: int) -> str:
    return format_time(START - timedelta(seconds=seconds))


def ended(seconds_ago: int = 0, code: int = 1, name: str = "c") -> Object:
    return {"name": name, "state": {"terminated": {"exitCode": code, "finishedAt": ago(seconds_ago)}}}


def add(w: World, name: str, phase: str, meta: Object | None = None, **more: Any) -> Object:
    """A pod of the Job. more: its status."""
    metadata = {
        "namespace": "default",
        "name": name,
        "uid": name,
        "labels": spec()["selector"]["matchLabels"],
        "finalizers": [TRACKING],
        "ownerReferences": [controller_reference(JOBS, "j", "job")],
    } | (meta or {})
    return w.put(PODS, {"metadata": metadata, "spec": {"nodeName": "n1"}, "status": {"phase": phase, **more}})


def index(number: int, failures: int = 0) -> Object:
    return {"annotations": {INDEX: str(number), FAILURES: str(failures)}}


def change(w: World, part: str, **fields: Any) -> None:
    w.put(JOBS, the_job(w) | {part: the_job(w)[part] | fields})


def created(w: World) -> list[Object]:
    return [write.body for write in w.plan("job", KEY).writes if write.verb == "create"]


def pause(w: World) -> int:
    """Seconds until the Job creates a pod."""
    return 0 if created(w) else round(w.plan("job", KEY).requeue_after or -1)


def step_refusing(w: World, refused: Callable[[Write], bool], controller: str = "job", key: str = KEY) -> None:
    write = w.write

    def checked(each: Write) -> Object:
        if refused(each):
            raise Refused("forbidden")
        return write(each)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(w, "write", checked)
        w.step(controller, key)


def on_failure(limit: int) -> World:
    template = spec()["template"] | {"spec": {"restartPolicy": "OnFailure"}}
    return world(template=template, backoffLimit=limit, parallelism=2, completions=2)


def restarted(*counts: int) -> list[Object]:
    return [{"name": f"c{number}", "restartCount": count} for number, count in enumerate(counts)]


@pytest.mark.parametrize(
    ("limit", "phase", "containers", "init_containers", "fails"),
    [
        (0, "Running", [0], [], False),
        (0, "Running", [1], [], True),
        (2, "Pending", [0], [1], True),
        (8, "Running", [2, 2], [], True),
        (9, "Running", [2, 2], [], False),
        (8, "Running", [1], [1, 2], True),
        (1, "Unknown", [5], [], False),
    ],
)
def test_restarts_of_all_containers_count_towards_the_limit(
    limit: int, phase: str, containers: list[int], init_containers: list[int], fails: bool
) -> None:
    w = on_failure(limit)
    for name in "ab":
        add(w, name, phase, containerStatuses=restarted(*containers), initContainerStatuses=restarted(*init_containers))
    w.settle()
    assert conditions(w) == ({"FailureTarget": "BackoffLimitExceeded"} if fails else {})


def test_a_crash_of_the_container_with_fewer_restarts_wakes_the_job() -> None:
    w = on_failure(4)
    add(w, "a", "Running", containerStatuses=restarted(3, 0))
    w.settle()
    first, second = restarted(3, 1)
    add(w, "a", "Running", containerStatuses=[first, second | {"lastState": ended()["state"]}])
    w.settle()
    assert "FailureTarget" in conditions(w)


def test_a_pod_with_restarts_is_read_until_the_server_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    w = on_failure(6)
    add(w, "a", "Running", containerStatuses=restarted(1, 1))
    respond = w.respond
    monkeypatch.setattr(w, "respond", lambda question: ApiError(500, "InternalError", "down"))
    assert created(w) and w.plan("job", KEY).requeue_after == 1
    monkeypatch.setattr(w, "respond", respond)
    assert w.plan("job", KEY).requeue_after is None
    monkeypatch.setattr(w, "respond", lambda question: pytest.fail("the pod has not changed"))
    assert created(w)


def test_the_back_off_grows_although_the_failed_pods_are_gone() -> None:
    w = world()
    for seconds in (10, 20, 40):
        w.look_again("job", KEY)
        w.settle()
        w.end(pods(w)[0])
        w.settle()
        assert pods(w) == [] and pause(w) == seconds
        w.now += timedelta(seconds=seconds)


def test_pods_that_a_suspension_stopped_do_not_delay_the_resumption() -> None:
    w = world(parallelism=8, completions=8)
    w.settle()
    run(w, lambda pod: None)
    change(w, "spec", suspend=True)
    w.settle()
    change(w, "spec", suspend=False)
    assert status(w)["terminating"] == 8 and len(created(w)) == 8
    w.views["job"].memory.clear()
    assert len(created(w)) == 8, "nor after a restart of the controller"


@pytest.mark.parametrize(
    ("failures", "successes", "seconds"),
    [([1], [], 9), ([3, 2, 1], [], 39), ([1] * 9, [], 599), ([3, 2], [1], 0), ([1], [1], 0), ([4, 2, 1], [3], 19)],
)
@pytest.mark.parametrize("finalizers", [[TRACKING], []], ids=["new", "counted before a restart"])
def test_failures_since_the_last_success_set_the_back_off(
    failures: list[int], successes: list[int], seconds: int, finalizers: list[str]
) -> None:
    w = world(completions=5, backoffLimit=20)
    for phase, times in (("Failed", failures), ("Succeeded", successes)):
        for number, time in enumerate(times):
            add(w, f"{phase}-{number}", phase, {"finalizers": finalizers}, containerStatuses=[ended(time)])
    assert pause(w) == seconds


def test_a_success_or_a_new_job_of_the_same_name_ends_the_back_off() -> None:
    w = world(completions=5, parallelism=2)
    add(w, "a", "Failed", containerStatuses=[ended()])
    assert pause(w) == 10
    add(w, "b", "Succeeded")
    assert pause(w) == 0
    add(w, "c", "Failed", containerStatuses=[ended()])
    assert pause(w) == 10
    w.remove(JOBS, "default", "j")
    w.put(JOBS, {"metadata": {"namespace": "default", "name": "j", "uid": "new"}, "spec": spec()})
    assert pause(w) == 0


@pytest.mark.parametrize(
    ("phase", "told", "seconds"),
    [
        ("Failed", {"containerStatuses": [ended(8), ended(2)]}, 8),
        ("Failed", {"containerStatuses": [ended(8)], "initContainerStatuses": [ended(60), ended(1)]}, 9),
        ("Failed", {"containerStatuses": [ended(60), RUNNING]}, 5),
        ("Running", {"containerStatuses": [ended(60), RUNNING]}, 5),
        ("Failed", {"conditions": [{"type": "Ready", "status": "False", "lastTransitionTime": ago(3)}]}, 7),
        ("Failed", {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": ago(3)}]}, 5),
    ],
)
def test_the_back_off_starts_when_the_whole_pod_has_ended(phase: str, told: Object, seconds: int) -> None:
    w = world()
    add(w, "a", phase, {"deletionTimestamp": ago(-25), "deletionGracePeriodSeconds": 30}, **told)
    assert pause(w) == seconds


def test_a_full_list_of_uncounted_pods_is_counted_once() -> None:
    w = world(completions=501, parallelism=0)
    for number in range(501):
        add(w, f"p{number}", "Succeeded")
    step_refusing(w, lambda write: write.resource == PODS)
    assert len(status(w)["uncountedTerminatedPods"]["succeeded"]) == 500
    for _ in range(3):
        w.now += timedelta(seconds=1)
        w.step("job", KEY)
    assert status(w)["succeeded"] == 501 and "Complete" in conditions(w)


def test_counters_are_not_written_over_a_newer_status() -> None:
    w = world(completions=3, parallelism=0)
    add(w, "a", "Succeeded")
    step_refusing(w, lambda write: write.resource == PODS)
    w.stalled.add(JOBS)
    change(w, "status", uncountedTerminatedPods={"succeeded": ["a", "b"]})
    w.step("job", KEY)
    assert status(w)["uncountedTerminatedPods"] == {"succeeded": ["a", "b"]}


def test_a_pod_that_succeeds_after_it_was_recorded_as_failed_stays_failed() -> None:
    w = world()
    change(w, "status", uncountedTerminatedPods={"failed": ["a"]})
    add(w, "a", "Succeeded")
    w.settle()
    assert conditions(w) == {} and status(w)["failed"] == 1 and status(w)["active"] == 1


@pytest.mark.parametrize(
    ("before", "expected"),
    [({}, ("0", "")), ({"completedIndexes": "0"}, ("0", "")), ({"failedIndexes": "0"}, ("", "0"))],
)
def test_an_index_is_never_both_completed_and_failed(before: Object, expected: tuple[str, str]) -> None:
    w = world(**PER_INDEX, completions=2)
    change(w, "status", **before)
    add(w, "a", "Succeeded", index(0))
    add(w, "b", "Failed", index(0, failures=1))
    w.settle()
    assert (status(w).get("completedIndexes", ""), status(w)["failedIndexes"]) == expected


@pytest.mark.parametrize("times", [(1, 8), (8, 1)])
def test_an_index_waits_for_the_later_of_two_failed_pods(times: tuple[int, int]) -> None:
    w = world(**PER_INDEX)
    for name, time in zip("ab", times, strict=True):
        add(w, name, "Failed", index(0), containerStatuses=[ended(time)])
    assert pause(w) == 9


@pytest.mark.parametrize(
    ("before", "code", "after"),
    [(0, 1, {FAILURES: "1"}), (2**31, 1, {FAILURES: "1"}), (1, 7, {FAILURES: "1", IGNORED: "1"})],
)
def test_a_new_pod_takes_over_the_failures_of_its_index(before: int, code: int, after: Object) -> None:
    rule = {"action": "Ignore", "onExitCodes": {"operator": "In", "values": [7]}}
    w = world(**PER_INDEX, podFailurePolicy={"rules": [rule]})
    add(w, "a", "Failed", index(0, before), containerStatuses=[ended(60, code)])
    assert [pod["metadata"]["annotations"] for pod in created(w)] == [{INDEX: "0"} | after]


@pytest.mark.parametrize(("limit", "reason"), [(1, None), (0, "MaxFailedIndexesExceeded")])
def test_a_rule_fails_an_index_at_once(limit: int, reason: str | None) -> None:
    rule = {"action": "FailIndex", "onPodConditions": [DISRUPTED]}
    w = world(**PER_INDEX, completions=2, maxFailedIndexes=limit, podFailurePolicy={"rules": [rule]})
    add(w, "a", "Failed", index(0), conditions=[DISRUPTED])
    w.settle()
    assert status(w)["failedIndexes"] == "0" and conditions(w).get("Failed") == reason


@pytest.mark.parametrize(
    ("rule", "fails"),
    [
        ({"onExitCodes": {"operator": "In", "values": [5]}}, True),
        ({"onExitCodes": {"operator": "In", "values": [5], "containerName": "c"}}, False),
        ({"onExitCodes": {"operator": "NotIn", "values": [5]}}, False),
        ({"onExitCodes": {"operator": "Later", "values": [6]}}, False),
        ({"onPodConditions": [DISRUPTED]}, True),
        ({"onPodConditions": [DISRUPTED | {"status": "False"}]}, False),
    ],
)
def test_the_first_known_rule_that_matches_decides(rule: Object, fails: bool) -> None:
    rules = [{"action": "Later", "onPodConditions": [DISRUPTED]}, {"action": "FailJob"} | rule]
    w = world(podFailurePolicy={"rules": rules})
    containers = {"containerStatuses": [ended(code=0)], "initContainerStatuses": [ended(code=5, name="init")]}
    add(w, "a", "Failed", None, conditions=[DISRUPTED], **containers)
    w.settle()
    assert conditions(w).get("Failed") == ("PodFailurePolicy" if fails else None)


def test_an_ignored_eviction_does_not_count_when_the_job_fails() -> None:
    rule = {"action": "Ignore", "onPodConditions": [DISRUPTED]}
    w = world(podFailurePolicy={"rules": [rule]}, backoffLimit=0, parallelism=2, completions=2)
    w.end(add(w, "a", "Running", conditions=[DISRUPTED]), grace=30)
    add(w, "b", "Failed")
    w.settle()
    assert "FailureTarget" in conditions(w) and status(w)["failed"] == 1


def test_a_resumed_job_reaches_its_deadline_although_no_pod_can_be_created() -> None:
    w = world(suspend=True, activeDeadlineSeconds=60)
    w.settle()
    change(w, "spec", suspend=False)
    step_refusing(w, lambda write: write.verb == "create")
    assert conditions(w) == {}
    w.now += timedelta(seconds=61)
    step_refusing(w, lambda write: write.verb == "create")
    assert conditions(w)["Failed"] == "DeadlineExceeded"


def test_one_pod_that_keeps_its_finalizer_does_not_block_a_suspension() -> None:
    w = world(suspend=True)
    for name in "ab":
        add(w, name, "Running")
    for _ in range(2):
        step_refusing(w, lambda write: write.name == "a")
    assert [pod["metadata"]["name"] for pod in pods(w) if "deletionTimestamp" in pod["metadata"]] == ["b"]


@pytest.mark.parametrize("completions", [0, 1])
def test_a_suspended_job_finishes_with_a_status_that_the_server_accepts(completions: int) -> None:
    w = world(suspend=True, completions=completions)
    add(w, "a", "Succeeded")
    w.settle()
    assert "Complete" in conditions(w) and ("startTime" in status(w)) == bool(completions)


def test_too_many_successes_are_reported_once() -> None:
    w = world()
    for name in "ab":
        add(w, name, "Succeeded")
    w.settle()
    w.step("job", KEY)
    assert [reason for reason, _ in w.events] == ["Completed", "TooManySucceededPods"]


def test_a_job_with_an_unknown_completion_mode_is_skipped() -> None:
    w = world(completionMode="Later")
    assert w.settle() == 0 and [reason for reason, _ in w.events] == ["UnknownCompletionMode"]


def test_pods_with_a_repeated_or_invalid_index_are_deleted_first() -> None:
    w = world(completionMode="Indexed", completions=3, parallelism=3)
    add(w, "kept", "Running", index(0))
    add(w, "repeated", "Pending", index(0))
    add(w, "beyond", "Running", index(3))
    add(w, "none", "Running")
    deleted = {write.name for write in w.plan("job", KEY).writes if write.verb == "delete"}
    assert deleted == {"repeated", "beyond", "none"} and not created(w)


@pytest.mark.parametrize("worse", ["a", "b"])
def test_the_pod_whose_sidecar_restarts_is_deleted_first(worse: str) -> None:
    w = world()
    for name in "ab":
        add(w, name, "Running", initContainerStatuses=restarted(int(name == worse)))
    assert [write.name for write in w.plan("job", KEY).writes if write.verb == "delete"] == [worse]


@pytest.mark.parametrize("end", ["deleted", "replaced", "finished"])
def test_a_terminating_pod_is_released_when_its_job_ends(end: str) -> None:
    """The pod does not change again, so only the change of the Job can cause this."""
    w = world(podReplacementPolicy="Failed")
    w.end(add(w, "a", "Pending"))
    w.settle()
    assert len(pods(w)) == 1
    if end == "finished":
        change(w, "status", conditions=[{"type": "Failed", "status": "True"}])
    else:
        w.remove(JOBS, "default", "j")
    if end == "replaced":
        w.put(JOBS, {"metadata": {"namespace": "default", "name": "j", "uid": "new"}, "spec": spec(suspend=True)})
    w.settle()
    assert pods(w) == []


@pytest.mark.parametrize(
    ("meta", "released"),
    [
        ({}, False),
        ({"ownerReferences": []}, True),
        ({"namespace": "other"}, True),
        ({"ownerReferences": [controller_reference(JOBS, "j", "job") | {"controller": False}]}, True),
        ({"ownerReferences": [controller_reference(JOBS, "x", "x") | {"apiVersion": "example.com/v1"}]}, False),
    ],
)
def test_only_a_pod_that_nobody_will_count_is_released(meta: Object, released: bool) -> None:
    w = world(managedBy="example.com/other")
    change(w, "status", conditions=[{"type": "Complete", "status": "True"}])
    add(w, "a", "Running", meta)
    w.settle()
    assert pods(w)[0]["metadata"]["finalizers"] == ([] if released else [TRACKING])


def test_a_pod_keeps_its_finalizer_while_the_view_lacks_its_job() -> None:
    w = world()
    job = the_job(w)
    w.remove(JOBS, "default", "j")
    w.stalled.add(JOBS)
    w.put(JOBS, job)
    add(w, "a", "Running")
    check, _ = w.step("job-orphans", "default/a").writes
    assert (check.verb, check.missing_ok) == ("absent", True), "404 confirms that the Job is gone"
    assert pods(w)[0]["metadata"]["finalizers"] == [TRACKING]


def test_the_pods_of_a_large_deleted_job_are_released_in_rounds() -> None:
    w = world()
    for number in range(501):
        add(w, f"p{number}", "Running")
    w.remove(JOBS, "default", "j")
    assert w.step("job-orphans", KEY).requeue_after is not None
    assert w.step("job-orphans", KEY).requeue_after is None
    assert not any(pod["metadata"]["finalizers"] for pod in pods(w))


@pytest.mark.parametrize(
    ("ttl", "condition", "seconds"),
    [
        (None, {"type": "Complete", "lastTransitionTime": ago(10)}, None),
        (0, {"type": "FailureTarget", "lastTransitionTime": ago(10)}, None),
        (0, {"type": "Failed"}, None),
        (0, {"type": "Failed", "lastTransitionTime": ago(0)}, 0),
        (15, {"type": "Failed", "lastTransitionTime": ago(10)}, 5),
        (15, {"type": "Complete", "lastTransitionTime": ago(-10)}, 25),
    ],
)
def test_the_ttl_runs_from_the_final_condition(ttl: int | None, condition: Object, seconds: int | None) -> None:
    w = world(ttlSecondsAfterFinished=ttl)
    change(w, "status", conditions=[condition | {"status": "True"}])
    plan = w.plan("ttl-after-finished", KEY)
    assert bool(plan.writes) == (seconds == 0)
    assert (plan.requeue_after and round(plan.requeue_after)) == (seconds or None)

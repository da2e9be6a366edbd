"""Goal: `up` tells slow from broken, and never calls a service done too early. Method: prepared objects, and a clock
that the test moves."""

from types import SimpleNamespace

import pytest
from knarr.compose import progress, waiting
from knarr.releasing.errors import Fault
from knarr.releasing.problems import Clock

from tests.unit.compose.projects import component

RUNNING = {"containerID": "c", "ready": True, "state": {"running": {}}}
UNREADY = RUNNING | {"ready": False}
CHECKED = {"healthcheck": {"test": ["CMD", "true"], "interval": "10s", "timeout": "5s", "retries": 2}}


NO_ROOM = SimpleNamespace(severity="error", message="no node fits the pod", evidence=())
PULLING = SimpleNamespace(severity="progressing", message="it pulls its image", evidence=())
NO_CNI_RESULT = SimpleNamespace(
    severity="error",
    message="the node's network is not ready",
    evidence=("network policies cannot be enforced: the runtime has no CNI result for the sandbox",),
)


def waits(reason, message):
    return {"state": {"waiting": {"reason": reason, "message": message}}}


def child(owner, uid, **rest):
    metadata = {"uid": uid, "name": "web", "ownerReferences": [{"uid": owner, "controller": True}], "generation": 1}
    return {"metadata": metadata | {"annotations": {"deployment.kubernetes.io/revision": uid[-1]}}, **rest}


def pod(owner, container, phase="Running"):
    return child(owner, "pod", spec={}, status={"phase": phase, "containerStatuses": [container]})


def exited(code, restarts):
    state = {"waiting": {"reason": "CrashLoopBackOff"}}
    return {"restartCount": restarts, "state": state, "lastState": {"terminated": {"exitCode": code}}}


def deployment(observed=1):
    return child("", "deployment-2", kind="Deployment", spec={"replicas": 1}, status={"observedGeneration": observed})


def replica_sets(available=1):
    return [child("deployment-2", "set-1"), child("deployment-2", "set-2", status={"availableReplicas": available})]


@pytest.mark.parametrize(
    ("pods", "available", "text", "outcome"),
    [
        ([], 0, "starting", ""),
        ([pod("set-1", RUNNING)], 1, "starting", ""),
        ([pod("set-2", RUNNING)], 0, "started", ""),
        ([pod("set-2", RUNNING), pod("set-1", RUNNING)], 1, "stopping its old containers", ""),
        ([pod("set-2", RUNNING), pod("set-1", {}, "Failed")], 1, "running", "is_done"),
        (
            [pod("set-2", RUNNING | {"restartCount": 9, "lastState": exited(0, 9)["lastState"]})],
            1,
            "running",
            "is_done",
        ),
        ([pod("set-2", exited(1, 2))], 1, "exited with code 1, restarting", ""),
        ([pod("set-2", exited(1, 3))], 0, "keeps exiting, with code 1", "has_failed"),
        ([pod("set-2", exited(0, 1))], 0, "exited with code 0", "has_exited"),
        ([pod("set-2", {"state": {"waiting": {"reason": "ErrImagePull"}}})], 0, "starting", ""),
        ([pod("set-2", {"state": {"waiting": {"reason": "ImagePullBackOff"}}})], 0, "cannot get its", "has_failed"),
    ],
)
def test_a_deployment_is_judged_by_the_pods_of_its_latest_revision(pods, available, text, outcome):
    state = progress.of_deployment(component({"restart": None}), deployment(), replica_sets(available), pods)
    assert state.text.startswith(text)
    assert "".join(name for name in ("is_done", "has_failed", "has_exited") if getattr(state, name)) == outcome
    assert ("service_healthy" in state.met) == state.is_done


@pytest.mark.parametrize("new", [RUNNING, UNREADY])
def test_dependents_do_not_start_while_the_name_leads_to_an_old_container(new):
    def met(*older):
        return progress.of_deployment(component({}), deployment(), replica_sets(), [pod("set-2", new), *older]).met

    assert "service_started" in met() and not met(pod("set-1", RUNNING))


def test_a_status_from_before_the_change_does_not_count():
    state = progress.of_deployment(component({}), deployment(observed=0), replica_sets(), [pod("set-2", RUNNING)])
    assert not state.is_done and not state.met


@pytest.mark.parametrize(
    ("is_awaited", "settled", "is_done"), [(True, {"c"}, False), (False, set(), False), (False, {"c"}, True)]
)
def test_a_running_job_is_waited_for_only_if_another_service_needs_its_end(is_awaited, settled, is_done):
    task = component({"restart": "no"})
    task.is_awaited = is_awaited
    state = progress.of_job(task, child("", "job"), [pod("job", RUNNING)], frozenset(settled))
    assert state.is_done == is_done and "service_completed_successfully" not in state.met


def follow(monkeypatch, keys, pods, verdict, workload=None, has_run=False):
    """Returns the failure, or None, with the time, the patches and the warnings."""
    record = SimpleNamespace(now=0.0, patches=[], warnings=[], failure=None)
    stored = SimpleNamespace(
        namespace="shop",
        own=lambda *_: [workload or deployment()],
        replica_sets=lambda: replica_sets(0),
        pods=lambda: pods,
        patch=lambda _, patch: record.patches.append(patch),
    )
    monkeypatch.setattr(waiting, "why", lambda *_: SimpleNamespace(findings=[verdict]))
    switch = SimpleNamespace(seconds_left=500, check=lambda _: None)

    def sleep(_):
        record.now += 1
        switch.seconds_left -= 1

    follower = waiting.Follower(
        stored, lambda *_: None, record.warnings.append, switch, Clock(lambda: record.now, sleep)
    )
    if has_run:
        follower.require_running("web")
    try:
        follower.run([component(keys)], bool, bool)
    except Fault as failure:
        record.failure = str(failure)
    return record


@pytest.mark.parametrize(
    ("keys", "pods", "verdict", "failure", "seconds"),
    [
        (CHECKED, [pod("set-2", UNREADY)], NO_ROOM, "web is unhealthy", 51),
        ({}, [pod("set-2", {}, "Pending")], NO_ROOM, "web cannot start: no node fits the pod", 30),
        ({}, [pod("set-2", {}, "Pending")], PULLING, "web is not ready in time (starting)", 500),
        ({}, [pod("set-2", {}, "Pending")], NO_CNI_RESULT, "web is not ready in time (starting)", 500),
        (
            {},
            [pod("set-2", waits("CreateContainerConfigError", "no key"), "Pending")],
            PULLING,
            "web cannot start: CreateContainerConfigError: no key",
            5,
        ),
        (
            {},
            [pod("set-2", waits("CreateContainerError", "context deadline exceeded"), "Pending")],
            PULLING,
            "web is not ready in time (starting)",
            500,
        ),
    ],
)
def test_a_slow_service_gets_its_time_and_a_broken_one_does_not(monkeypatch, keys, pods, verdict, failure, seconds):
    record = follow(monkeypatch, keys, pods, verdict)
    assert (record.failure, record.now) == (failure, seconds)


def test_a_service_that_is_stopped_meanwhile_ends_the_wait(monkeypatch):
    record = follow(monkeypatch, {}, [], PULLING, workload=deployment() | {"spec": {"replicas": 0}})
    assert (record.failure, record.now) == ("web was stopped meanwhile", 0)
    suspended = child("", "job", spec={"suspend": True})
    assert progress.of_job(component({"restart": "no"}), suspended, [], frozenset()).has_failed


def test_a_service_without_a_restart_policy_is_stopped_when_it_succeeds(monkeypatch):
    record = follow(monkeypatch, {"restart": None}, [pod("set-2", exited(0, 1))], NO_ROOM)
    assert record.failure is None and record.patches == [{"spec": {"replicas": 0}}]
    assert 'Add `restart: "no"`' in record.warnings[0]


def test_a_service_that_has_run_until_now_fails_if_it_exits_with_0(monkeypatch):
    record = follow(monkeypatch, {"restart": None}, [pod("set-2", exited(0, 1))], NO_ROOM, has_run=True)
    assert (record.failure, record.patches) == ("web exited with code 0", [])


def test_a_task_that_nothing_waits_for_is_watched_for_a_while_and_then_named(monkeypatch):
    job = child("", "job", kind="Job")
    record = follow(monkeypatch, {"restart": "no"}, [pod("job", RUNNING)], PULLING, job)
    assert (record.failure, record.now) == (None, 30) and "is still running" in record.warnings[0]

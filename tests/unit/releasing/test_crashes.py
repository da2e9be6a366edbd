"""Goal: the watch reports a crash, and nothing that is normal. Method: prepared pods."""

import pytest
from knarr.conventions.faults import ref_of
from knarr.releasing import crashes

WORKLOAD = {
    "apiVersion": "apps/v1",
    "kind": "Deployment",
    "metadata": {"name": "web", "namespace": "shop"},
    "spec": {"selector": {"matchLabels": {"app": "web"}}},
}


def pod(restarts=0, code=1, *, is_ready=True, has_port=True, phase="Running", reason="Error", **metadata):
    status = {"name": "web", "ready": is_ready, "restartCount": restarts, "state": {"running": {}}}
    if restarts:
        status["lastState"] = {"terminated": {"exitCode": code, "reason": reason}}
    container = {"name": "web", "ports": [{"containerPort": 80}] * has_port}
    conditions = [{"type": "Ready", "status": str(is_ready)}]
    return {
        "metadata": {"uid": "first", **metadata},
        "spec": {"restartPolicy": "Always", "containers": [container]},
        "status": {"phase": phase, "conditions": conditions, "containerStatuses": [status]},
    }


@pytest.mark.parametrize(
    ("first", "later", "problem"),
    [
        (pod(), pod(), ""),
        (pod(2), pod(2), ""),
        (pod(2), pod(3), "web exited after its start, with code 1"),
        (pod(), pod(1, 137, reason="OOMKilled"), "web ran out of memory after its start"),
        (pod(), pod(1, 0), "web exited after its start, with code 0"),
        (pod(has_port=False), pod(1, 0, has_port=False), ""),
        (pod(), pod(is_ready=False), "web became unhealthy after its start"),
        (pod(), pod(1, deletionTimestamp="now"), ""),
        (pod(), pod(is_ready=False, uid="added"), ""),
        (pod(is_ready=False, phase="Failed"), pod(is_ready=False, phase="Failed"), ""),
    ],
)
def test_only_a_crash_since_the_beginning_counts(monkeypatch, first, later, problem):
    pods = [first]
    monkeypatch.setattr(crashes, "list_all", lambda *_, **__: pods)
    watch = crashes.CrashWatch(None, [WORKLOAD])
    watch.begin()
    assert watch.first_crash() is None
    pods[0] = later
    found = watch.first_crash()
    assert (found.text if found else "") == problem


@pytest.mark.parametrize("sign", ["entrance", "livenessProbe"])
def test_a_server_without_declared_ports_must_not_exit_with_0(monkeypatch, sign):
    pods = [pod(has_port=False)]
    monkeypatch.setattr(crashes, "list_all", lambda *_, **__: pods)
    watch = crashes.CrashWatch(None, [WORKLOAD], [ref_of(WORKLOAD)] * (sign == "entrance"))
    watch.begin()
    pods[0] = pod(1, 0, has_port=False)
    if sign != "entrance":
        pods[0]["spec"]["containers"][0][sign] = {"exec": {"command": ["false"]}}
    assert watch.first_crash().text == "web exited after its start, with code 0"


@pytest.mark.parametrize(
    ("message", "second", "seconds"),
    [("Liveness probe failed: ", 31, 35), ("Liveness probe failed: ", 29, 0), ("Readiness probe failed: ", 31, 0)],
)
def test_a_liveness_probe_that_fails_in_a_ready_pod_prolongs_the_watch(monkeypatch, message, second, seconds):
    probed = pod()
    probed["spec"]["containers"][0]["livenessProbe"] = {"failureThreshold": 3, "periodSeconds": 10}
    probed["spec"]["terminationGracePeriodSeconds"] = 5
    probed["status"]["conditions"][0]["lastTransitionTime"] = "2026-01-01T00:00:30Z"
    event = {"involvedObject": {"uid": "first"}, "message": message, "lastTimestamp": f"2026-01-01T00:00:{second}Z"}
    monkeypatch.setattr(crashes, "list_all", lambda _, kind, *__, **___: [probed if kind.kind == "Pod" else event])
    assert crashes.CrashWatch(None, [WORKLOAD]).seconds_until_kill([ref_of(WORKLOAD)]) == seconds

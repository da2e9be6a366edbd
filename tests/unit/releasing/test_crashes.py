"""Goal: the watch reports a crash, and nothing that is normal. Method: prepared pods."""

import pytest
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
    assert watch.look() is None
    pods[0] = later
    found = watch.look()
    assert (found.text if found else "") == problem

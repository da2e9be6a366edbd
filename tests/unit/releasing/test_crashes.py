"""Goal: the watch reports a crash as soon as it sees one, and nothing that is normal.
Method: prepared pods, and a clock that the test moves."""

import pytest
from knarr.releasing import crashes
from knarr.releasing.problems import Clock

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
def test_only_a_crash_ends_the_watch_early(monkeypatch, first, later, problem):
    slept = []
    clock = Clock(now=lambda: sum(slept), sleep=slept.append)
    monkeypatch.setattr(crashes, "list_all", lambda *_, **__: [later if clock.now() >= 3 else first])
    watch = crashes.CrashWatch(None, [WORKLOAD])
    watch.begin(clock)
    found = watch.watch(60, clock)
    assert (found.text if found else "", clock.now()) == (problem, 3 if problem else 60)

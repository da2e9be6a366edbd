"""Goal: a Job counts the exit codes of its containers correctly. Method: real containers."""

import json

from tests.support.hosts import HostCluster

SCRIPT = 'test $JOB_COMPLETION_INDEX != 1 || exit 42; echo "index $JOB_COMPLETION_INDEX on $(hostname)"'


def test_indexes_that_fail_and_succeed(real: HostCluster) -> None:
    container = {"name": "c", "image": "knarr.dev/busybox:1", "command": ["sh", "-c", SCRIPT]}
    rule = {"action": "FailIndex", "onExitCodes": {"operator": "In", "values": [42]}}
    spec = {
        "completions": 3,
        "parallelism": 3,
        "completionMode": "Indexed",
        "backoffLimitPerIndex": 5,
        "podFailurePolicy": {"rules": [rule]},
        "template": {"spec": {"restartPolicy": "Never", "containers": [container]}},
    }
    body = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "real"}, "spec": spec}
    real.ok("apply", "-f", "-", stdin=json.dumps(body))
    real.ok("wait", "--for=condition=failed", "--timeout=120s", "job/real")
    status = real.json("get", "job", "real")["status"]
    assert (status["completedIndexes"], status["failedIndexes"], status["succeeded"]) == ("0,2", "1", 2)
    pods = real.json("get", "pods", "-l", "batch.kubernetes.io/job-completion-index=2")["items"]
    assert real.ok("logs", pods[0]["metadata"]["name"]) == "index 2 on real-2\n"
    real.ok("delete", "job", "real")

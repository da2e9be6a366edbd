"""Goal: `rollout status` says what a workload waits for."""

from typing import Any

import pytest
from knarr.kubectl.errors import CommandError
from knarr.kubectl.workloads.rollouts import rollout_status, same_template


def workload(kind: str, spec: dict[str, Any] | None = None, **found: Any) -> dict[str, Any]:
    meta = {"name": "x", "generation": 2, "annotations": {"deployment.kubernetes.io/revision": "3"}}
    strategy = {"updateStrategy": {"type": "RollingUpdate"}}
    status_ = {"observedGeneration": 2} | found
    return {
        "apiVersion": "apps/v1",
        "kind": kind,
        "metadata": meta,
        "spec": {"replicas": 3} | strategy | (spec or {}),
        "status": status_,
    }


@pytest.mark.parametrize(
    ("item", "said", "done"),
    [
        (workload("Deployment", observedGeneration=1), "Waiting for deployment spec update to be observed...", False),
        (workload("Deployment", updatedReplicas=1), "1 out of 3 new replicas have been updated", False),
        (workload("Deployment", updatedReplicas=3, replicas=4), "1 old replicas are pending termination", False),
        (workload("Deployment", updatedReplicas=3, replicas=3), "0 of 3 updated replicas are available", False),
        (
            workload("Deployment", updatedReplicas=3, replicas=3, availableReplicas=3),
            'deployment "x" successfully rolled out',
            True,
        ),
        (workload("DaemonSet", desiredNumberScheduled=2), "0 out of 2 new pods have been updated", False),
        (
            workload("DaemonSet", desiredNumberScheduled=2, updatedNumberScheduled=2),
            "0 of 2 updated pods are available",
            False,
        ),
        (workload("DaemonSet"), 'daemon set "x" successfully rolled out', True),
        (workload("StatefulSet", readyReplicas=1), "Waiting for 2 pods to be ready...", False),
        (
            workload(
                "StatefulSet",
                {"updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 1}}},
                readyReplicas=3,
                updatedReplicas=1,
            ),
            "1 out of 2 new pods have been updated",
            False,
        ),
    ],
)
def test_status(item: dict[str, Any], said: str, done: bool) -> None:
    text, complete = rollout_status(item)
    assert said in text
    assert complete is done


def test_failures() -> None:
    late = workload("Deployment", conditions=[{"type": "Progressing", "reason": "ProgressDeadlineExceeded"}])
    with pytest.raises(CommandError, match='deployment "x" exceeded its progress deadline'):
        rollout_status(late)
    with pytest.raises(CommandError, match=r"desired revision \(2\) is different from the running revision \(3\)"):
        rollout_status(late, revision=2)
    with pytest.raises(CommandError, match="only available for RollingUpdate"):
        rollout_status(workload("DaemonSet", {"updateStrategy": {"type": "OnDelete"}}))
    with pytest.raises(CommandError, match=r"no status viewer has been implemented for ReplicaSet\.apps"):
        rollout_status(workload("ReplicaSet"))


def test_templates_are_compared_without_their_hash() -> None:
    spec = {"containers": []}
    left = {"metadata": {"labels": {"a": "b", "pod-template-hash": "1"}}, "spec": spec}
    assert same_template(left, {"metadata": {"creationTimestamp": None, "labels": {"a": "b"}}, "spec": spec})
    assert not same_template(left, {"metadata": {"labels": {}}, "spec": spec})

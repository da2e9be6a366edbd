"""Goal: a hopeless pod fails a release early and a slow one does not; only harmless routes change early. Method: the
pure functions, on small objects."""

from typing import Any

import pytest
from knarr.client import resources
from knarr.conventions.release_gate import ANSWERING, Hold, HoldReason
from knarr.planning.writes import Write
from knarr.releasing.data_at_stake import started_containers
from knarr.releasing.rollouts import Rollout
from knarr.releasing.symptoms import symptoms
from knarr.releasing.writes import only_widens_access

from tests.support.plans import Object, deployment


def pod(*conditions: Object, **container: Any) -> Object:
    status = {"phase": "Running", "conditions": [*conditions], "containerStatuses": [{"name": "app", **container}]}
    spec = {"containers": [{"name": "app"}], "restartPolicy": "Always", "nodeName": "one"}
    return {"metadata": {"uid": "1"}, "spec": spec, "status": status}


def held(reason: HoldReason, **fields: Any) -> Object:
    message = Hold(reason, 8000, **fields).message
    return pod({"type": ANSWERING, "status": "False", "reason": reason, "message": message}, state={"running": {}})


def unschedulable(message: str) -> Object:
    return pod({"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message})


def ended(restarts: int, code: int = 1, reason: str = "Error") -> Object:
    return pod(restartCount=restarts, state={"terminated": {"exitCode": code, "reason": reason}})


@pytest.mark.parametrize(
    ("new_pod", "text"),
    [
        (ended(2), ""),
        (ended(3), "keeps exiting, with code 1"),
        (ended(3, code=0), "keeps exiting, with code 0"),
        (ended(0, 137, "OOMKilled"), "runs out of memory"),
        (pod(state={"waiting": {"reason": "ContainerCreating"}}), ""),
        (pod(state={"waiting": {"reason": "ErrImageNeverPull"}}), "cannot get its image"),
        (pod(state={"waiting": {"reason": "ErrImageCopy"}}), "cannot get its image"),
        (pod(state={"waiting": {"reason": "CreateContainerError", "message": "no such user"}}), "cannot start"),
        (pod(state={"waiting": {"reason": "CreateContainerError", "message": "context deadline exceeded"}}), ""),
        (unschedulable("1 Insufficient cpu"), "fits on no node"),
        (unschedulable("pod has unbound immediate PersistentVolumeClaims"), ""),
        (held(HoldReason.NOT_LISTENING), ""),
        (held(HoldReason.NOT_LISTENING, detail="*:9090"), ""),  # Its predecessor had this port too.
        (held(HoldReason.NOT_LISTENING, detail="*:9090, *:8001"), "does not answer"),
        (held(HoldReason.LOOPBACK_ONLY, detail="127.0.0.1:8000"), "does not answer"),
        (held(HoldReason.BAD_STATUS, path="/", status=503), ""),
        (held(HoldReason.BAD_STATUS, path="/", status=500), "does not answer"),
    ],
)
def test_only_a_hopeless_pod_has_a_symptom(new_pod: Object, text: str) -> None:
    found = symptoms(Rollout(deployment("web"), [new_pod], []), 3, old_ports={8000, 9090})
    assert "".join(each.text.partition(":")[0] for each in found) == text


@pytest.mark.parametrize(("seconds", "count"), [(600, 0), (60, 1)])
def test_the_default_progress_deadline_does_not_cut_a_timeout_short(seconds: int, count: int) -> None:
    exceeded = {"type": "Progressing", "status": "False", "reason": "ProgressDeadlineExceeded"}
    workload = deployment("web", spec={"progressDeadlineSeconds": seconds}) | {"status": {"conditions": [exceeded]}}
    assert len(list(symptoms(Rollout(workload, [], []), 3, old_ports=()))) == count


def test_a_container_that_could_not_start_has_not_touched_data() -> None:
    assert started_containers(ended(0, 128, "StartError"), with_starting=False) == set()
    assert started_containers(ended(0), with_starting=False) == {"app"}
    assert started_containers(pod(state={"waiting": {"reason": "ContainerCreating"}}), with_starting=True) == {"app"}


def allowing(*apps: str, **labels: str) -> Object:
    peers = [{"podSelector": {"matchLabels": {"app": each, **labels}}} for each in apps]
    return {"spec": {"podSelector": {}, "policyTypes": ["Ingress"], **({"ingress": [{"from": peers}]} if apps else {})}}


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        (None, allowing("web"), True),
        (None, allowing(), False),
        (allowing(), allowing("web"), True),
        (allowing("web"), allowing("web", "worker"), True),
        (allowing("web", "worker"), allowing("web"), False),
        (allowing("web"), allowing("web", tier="new"), False),
    ],
)
def test_a_policy_goes_first_only_if_it_lets_more_through(before: Object | None, after: Object, expected: bool) -> None:
    assert only_widens_access(Write(resources.NETWORK_POLICIES, "shop", "db", before, after)) is expected

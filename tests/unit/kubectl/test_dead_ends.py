"""Goal: no command waits for a pod or container that cannot come. Method: a control plane without controllers, in which
the test writes each status. A command that waited would say that it has timed out."""

import threading

import pytest
from knarr import Cluster, kubectl
from knarr.client.dead_ends import why_cannot_start
from knarr.sdk.client import WaitTimeout

from tests.support.polling import DEADLINE_SECONDS

POD_SPEC = {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}
INVALID = {"waiting": {"reason": "InvalidImageName", "message": "not a name"}}
NO_POD = {
    "job/failed": "has no pod, and has failed: Limit",
    "job/suspended": "has no pod, because it is suspended",
    "deployment/off": "has no pod, because it is scaled to 0",
    "service/off": "selects Deployment off, which has no pod, because it is scaled to 0",
}


def status_of(name, state, **more):
    return {"name": name, "image": "i", "imageID": "", "ready": False, "restartCount": 0, "state": state, **more}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(controllers=()) as cluster:
        client = cluster.client

        def create(api_version, kind, name, spec, **status):
            item = client.create({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec})
            if status:
                client.patch(item, {"status": status}, subresource="status")

        client.apply({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}})
        create("v1", "Pod", "evicted", POD_SPEC, phase="Failed", reason="Evicted")
        create("v1", "Pod", "invalid", POD_SPEC, containerStatuses=[status_of("c", INVALID)])
        job = {"template": {"spec": POD_SPEC}}
        failure = [{"type": each, "status": "True", "reason": "Limit"} for each in ("FailureTarget", "Failed")]
        create("batch/v1", "Job", "failed", job, conditions=failure, startTime="2026-01-01T00:00:00Z")
        create("batch/v1", "Job", "suspended", job | {"suspend": True})
        labels = {"app": "off"}
        template = {"metadata": {"labels": labels}, "spec": {"containers": POD_SPEC["containers"]}}
        selector = {"matchLabels": labels}
        create("apps/v1", "Deployment", "off", {"replicas": 0, "selector": selector, "template": template})
        create("v1", "Service", "off", {"selector": labels, "ports": [{"port": 80}]})
        yield cluster


@pytest.fixture
def error_of(cluster, capsys):
    def run(line):
        assert kubectl.main(["--kubeconfig", str(cluster.kubeconfig), *line.split()], "knarr") == 1
        return capsys.readouterr().err

    return run


@pytest.mark.parametrize("target", NO_POD)
@pytest.mark.parametrize("line", ["logs {}", "logs -f {}", "exec {} -- ls", "attach {}", "port-forward {} 80"])
def test_a_command_says_why_a_workload_gets_no_pod(error_of, target, line):
    assert NO_POD[target] in error_of(line.format(target))


@pytest.mark.parametrize("target", NO_POD)
def test_the_sdk_says_why_a_workload_gets_no_pod(cluster, target):
    with pytest.raises(WaitTimeout, match=NO_POD[target]):
        cluster.client.exec(target, "ls")


def test_logs_of_a_stopped_workload_name_the_search(error_of):
    assert "hint: `knarr logs deployment.apps/off -n default --history` prints" in error_of("logs deployment/off")


@pytest.mark.parametrize(
    ("line", "problem"),
    [
        ("debug evicted --image=i --profile=general --attach", "cannot start: the pod has the phase Failed: Evicted"),
        ("wait job/failed --for=condition=Complete", "job.batch/failed has failed: Limit"),
        ("wait pod/evicted --for=condition=Ready", "has the phase Failed"),
        ("wait pod/invalid --for=condition=Ready", "container c cannot start: InvalidImageName: not a name"),
    ],
)
def test_a_command_does_not_wait_for_what_cannot_happen(error_of, line, problem):
    assert problem in error_of(line)


def test_run_removes_a_pod_that_cannot_start(cluster, error_of):
    def reject():
        cluster.client.wait("pod/once", "create", timeout=DEADLINE_SECONDS)
        status = {"containerStatuses": [status_of("once", INVALID)]}
        cluster.client.patch("pod/once", {"status": status}, subresource="status")

    node = threading.Thread(target=reject)
    node.start()
    assert "container once of pod once cannot start: InvalidImageName" in error_of("run once --image=i --rm --attach")
    node.join()
    assert "once" not in [each.metadata.name for each in cluster.client.list("pods")]


@pytest.mark.parametrize(
    ("phase", "init_state", "why"),
    [
        ("Pending", {"running": {}}, ""),
        ("Pending", {"waiting": {"reason": "ImagePullBackOff"}}, ""),
        ("Pending", {"terminated": {"exitCode": 3}}, ""),
        ("Pending", INVALID, "init container first: InvalidImageName: not a name"),
        ("Failed", {"terminated": {"exitCode": 3}}, "init container first exited with code 3"),
    ],
)
def test_an_init_container_is_a_dead_end_only_if_no_retry_can_help(phase, init_state, why):
    status = {"phase": phase, "initContainerStatuses": [status_of("first", init_state)]}
    assert why_cannot_start({"metadata": {}, "spec": POD_SPEC, "status": status}, "c") == why


@pytest.mark.parametrize(
    ("reason", "message", "is_missing"),
    [
        ("ErrImageNeverPull", "", True),
        ("ErrImageCopy", "", True),
        ("ErrImagePull", "example.com/a:1: not found", True),
        ("ImagePullBackOff", "connection refused", False),
        ("ImageCopyPending", "", False),
    ],
)
def test_a_missing_image_is_a_dead_end_only_for_a_new_container(reason, message, is_missing):
    status = {"containerStatuses": [status_of("c", {"waiting": {"reason": reason, "message": message}})]}
    pod = {"metadata": {}, "spec": POD_SPEC, "status": status}
    assert bool(why_cannot_start(pod, "c", is_new=True)) == is_missing
    assert not why_cannot_start(pod, "c")


def test_an_invalid_name_does_not_count_after_the_pod_has_changed():
    status = {"observedGeneration": 1, "containerStatuses": [status_of("c", INVALID)]}
    assert not why_cannot_start({"metadata": {"generation": 2}, "spec": POD_SPEC, "status": status}, "c")

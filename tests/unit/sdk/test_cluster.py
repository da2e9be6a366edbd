"""Goal: a control plane in a test is isolated and leaves nothing behind. Method: clusters in this
process, and one in a child process that is killed."""

import os
import signal
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from knarr import Cluster

from tests.support.own_process import in_own_process
from tests.support.polling import DEADLINE_SECONDS, eventually

POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "a"},
    "spec": {"containers": [{"name": "c", "image": "i"}]},
}


def test_clusters_stand_side_by_side_and_a_folder_is_found_again(tmp_path: Path) -> None:
    with Cluster() as one, Cluster(tmp_path / "kept") as two:
        one.client.create(POD)
        assert two.client.list("pods") == []
        two.client.create(POD)
        assert two.add_nodes(2) == ["node-1", "node-2"]
        assert two.client.wait("pod/a", timeout=DEADLINE_SECONDS).status.phase == "Running"
        assert [item.get("status", {}).get("phase") for item in one.client.list("pods")] == ["Pending"]
        folder = one.kubeconfig.parent
        assert folder.exists()
    assert not folder.exists()
    with Cluster(tmp_path / "kept") as again:
        assert again.client.get("pod", "a").spec.nodeName in ("node-1", "node-2")


def test_added_nodes_accept_pods_at_once() -> None:
    with Cluster() as c:
        client = c.client
        client.list("nodes")
        c.add_nodes(50)
        assert [node.spec.get("taints", []) for node in client.list("nodes")] == [[]] * 50


def test_nodes_are_added_without_the_controller_that_removes_their_taint() -> None:
    with Cluster(controllers=()) as c:
        assert c.add_nodes(1) == ["node-1"]
        assert [taint.key for taint in c.client.get("node", "node-1").spec.taints] == ["node.kubernetes.io/not-ready"]


def test_nothing_is_left_when_the_test_is_killed() -> None:
    code = (
        "from knarr import Cluster\nc = Cluster().start()\nprint(c.kubeconfig, flush=True)\nimport time; time.sleep(60)"
    )
    child = subprocess.Popen([sys.executable, "-c", code], stdout=subprocess.PIPE, text=True)
    assert child.stdout is not None
    folder = Path(child.stdout.readline().strip()).parent
    assert folder.exists()
    os.kill(child.pid, signal.SIGKILL)
    child.communicate()
    eventually(lambda: not folder.exists())


def test_a_cluster_that_is_not_stopped_ends_after_the_programs_last_thread() -> None:
    code = """import knarr, threading
c = knarr.Cluster(controllers=()).start()
threading.Timer(0.6, lambda: c.client.get("namespace/default") and print(c.kubeconfig.parent)).start()
raise ValueError("before stop")"""
    child = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, timeout=DEADLINE_SECONDS, check=False
    )
    assert (child.returncode, child.stderr.splitlines()[-1]) == (1, "ValueError: before stop")
    assert not Path(child.stdout.strip()).exists()


@in_own_process
def test_advancing_a_day_fires_the_timers_that_are_due() -> None:
    """An Event has expired, a Deployment without progress has reported that, and the nodes are Ready and accept
    pods."""
    with Cluster() as c:
        c.add_nodes(2)
        client = c.client
        event = {
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {"name": "e"},
            "involvedObject": {"namespace": "default"},
        }
        client.create(event)
        template = {"metadata": {"labels": {"a": "b"}}, "spec": POD["spec"] | {"nodeSelector": {"no": "such"}}}
        spec = {"replicas": 1, "selector": {"matchLabels": {"a": "b"}}, "template": template}
        client.create({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "stuck"}, "spec": spec})
        client.wait(
            "deploy/stuck",
            lambda item: item.get("status", {}).get("unavailableReplicas") == 1,
            timeout=DEADLINE_SECONDS,
        )
        c.advance(hours=24)
        reasons = {each.type: each.reason for each in client.get("deploy", "stuck").status.conditions}
        assert reasons["Progressing"] == "ProgressDeadlineExceeded"
        assert [each.metadata.name for each in client.list("events") if each.metadata.name == "e"] == []
        conditions = [each for node in client.list("nodes") for each in node.status.conditions if each.type == "Ready"]
        assert [each.status for each in conditions] == ["True", "True"]
        created = client.create(POD).metadata.creationTimestamp
        assert datetime.fromisoformat(created) > datetime.now(UTC) + timedelta(hours=23)
        client.wait("pod/a", timeout=DEADLINE_SECONDS)


@in_own_process
def test_skipped_time_ends_the_pods_of_every_cluster() -> None:
    annotations = {"knarr.dev/exit-code": "0", "knarr.dev/exit-after": "3600"}
    template = {"metadata": {"annotations": annotations}, "spec": POD["spec"] | {"restartPolicy": "Never"}}
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "hour"}, "spec": {"template": template}}
    with Cluster() as one, Cluster() as other:
        for c in (one, other):
            c.add_nodes(1)
            c.client.wait(c.client.create(job), "jsonpath={.status.ready}=1", timeout=DEADLINE_SECONDS)
        one.advance(minutes=50)
        assert [c.client.get(job).status.ready for c in (one, other)] == [1, 1]
        one.advance(hours=2)
        for c in (one, other):
            c.client.wait(job, timeout=DEADLINE_SECONDS)


@in_own_process
def test_skipped_time_runs_the_pods_of_a_job_one_after_the_other() -> None:
    annotations = {"knarr.dev/exit-code": "0", "knarr.dev/exit-after": "600"}
    template = {"metadata": {"annotations": annotations}, "spec": POD["spec"] | {"restartPolicy": "Never"}}
    spec = {"completions": 4, "template": template}
    with Cluster() as c:
        c.add_nodes(1)
        job = c.client.create({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "chain"}, "spec": spec})
        c.advance(hours=4)
        assert c.client.wait(job, timeout=DEADLINE_SECONDS).status.succeeded == 4


def test_a_cluster_that_is_not_running_has_no_client() -> None:
    with pytest.raises(RuntimeError, match="the cluster is not running"):
        _ = Cluster().client


def test_an_unknown_controller_is_rejected_at_the_start() -> None:
    with pytest.raises(ValueError, match="no such controller: deploymnt"):
        Cluster(controllers=("deploymnt",)).start()

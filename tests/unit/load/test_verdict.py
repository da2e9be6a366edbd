"""Goal: a run says "met" only if it saw all that it asked for, and then does say so. Method: break each part of a
control plane in this process in turn, and run the command. Healthy runs get limits that a busy machine meets."""

import json
import signal
import ssl
import threading
import time
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from knarr import Cluster
from knarr.controllers import NAMES
from knarr.load.report import format_result
from knarr.load.verdict import judge

from tests.support.polling import eventually
from tests.unit.load.command import left, load, loading, pod, workload, write_scenario

ADMISSION = "admissionregistration.k8s.io/v1"
CONFIG_MAP = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "map"}}
DATABASE = {"apiVersion": "example.com/v1", "kind": "Database", "metadata": {"name": "db"}, "spec": {"size": 1}}
SCHEMA = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
CRD = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "databases.example.com"},
    "spec": {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"kind": "Database", "plural": "databases"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": SCHEMA}],
    },
}
WEBHOOK_SECONDS = 0.5


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """Its Deployments get no pods."""
    with Cluster(controllers=tuple(name for name in NAMES if name != "deployment")) as made:
        made.client.create([CRD, DATABASE])
        yield made


def judged(cluster: Cluster, folder: Path, *steps: dict[str, Any], **fields: Any) -> dict[str, Any]:
    """The result of a run, whose exit code and text must agree with its verdict."""
    done = load(cluster, write_scenario(folder, *steps, **fields), "-o", "json")
    assert done.stdout, done.stderr
    result: dict[str, Any] = json.loads(done.stdout)
    assert (done.returncode == 0) == result["held"] == ("are met" in format_result(result))
    assert left(cluster) == []
    return result | {"progress": done.stderr}


def row(result: dict[str, Any], name: str) -> dict[str, Any]:
    [found] = [each for each in result["calls"] if f"{each['verb']} {each['resource']}" == name]
    return found


def test_a_healthy_run_has_no_gap_even_without_a_wait(cluster: Cluster, tmp_path: Path) -> None:
    steps = [{"create": {"object": each}} for each in (pod("bare"), workload("StatefulSet", "set"))]
    limits = dict.fromkeys(("create pods", "create statefulsets", "start pods"), 60)
    result = judged(cluster, tmp_path, *steps, count=1, pod_start=0.5, renewal=600, latency_limits=limits)
    assert result["pods"] == {"started": 2, "failed": 0, "undecided": 0}
    assert [gap for gap in result["gaps"] if "the rate was" not in gap and "CPU time" not in gap] == []
    is_fast = not result["gaps"] and all(each["held"] for each in [*result["calls"], *result["served"]])
    assert result["held"] == is_fast


def test_pods_that_no_scheduler_takes(cluster: Cluster, tmp_path: Path) -> None:
    unscheduled = pod("pod", schedulerName="absent")
    churn = {"churn": {"object": unscheduled, "rate": 10, "duration": 0.3, "lifetime": 0.1}}
    result = judged(cluster, tmp_path, churn, latency_limits={"start pods": 60})
    assert not result["held"] and result["pods"] == {"started": 0, "failed": 0, "undecided": 3}
    assert any(gap.startswith("3 of 3 pods were deleted") for gap in result["gaps"])
    create = {"create": {"object": unscheduled, "count": 2}}
    result = judged(cluster, tmp_path, create, latency_limits={"start pods": 0.2})
    assert not result["held"] and result["pods"] == {"started": 0, "failed": 2, "undecided": 0}


def test_workloads_that_no_controller_handles(cluster: Cluster, tmp_path: Path) -> None:
    create = {"create": {"object": workload("Deployment", "web"), "count": 2}}
    result = judged(cluster, tmp_path, create, latency_limits={"start pods": 0.2})
    assert not result["held"]
    assert "2 of 2 objects of 'web' were not ready at the end" in result["gaps"]
    assert "the workloads asked for 2 pods, but only 0 were created" in result["gaps"]
    assert any(gap.startswith("the scenario has a limit for 'start pods'") for gap in result["gaps"])


def test_a_daemon_set_without_pods_too_few_nodes_to_fail_and_a_misspelt_field(cluster: Cluster, tmp_path: Path) -> None:
    create = {"create": {"object": workload("DaemonSet", "set", nodeSelector={"no": "such"}, hostNetwrk=True)}}
    fail = {"fail": {"nodes": 2, "duration": 0.01}}
    result = judged(cluster, tmp_path, create, fail, count=1, latency_limits={"start pods": 0.2})
    assert "the workloads asked for 1 pods, but only 0 were created" in result["gaps"]
    assert "2 nodes were to fail, but only 1 did" in result["gaps"]
    assert "no request succeeded" not in format_result(result)
    assert "warning: the server ignores a part of 'set'" in result["progress"] and "hostNetwrk" in result["progress"]


def test_failed_watches_are_a_gap_unless_the_run_has_killed_a_process(cluster: Cluster, tmp_path: Path) -> None:
    result = judged(cluster, tmp_path, {"watch": {"kind": "configmaps", "count": 2}}, nodes=0)
    row(result, "watch configmaps").update(count=4, failed=2, p99_ms=None)
    gap = "watch configmaps in a namespace: 2 of 4 failed"
    assert gap in judge(result, [], False)["gaps"]
    assert gap not in judge(result | {"faults": [{"fault": "killed server", "at": 0, "gap": 1}]}, [], False)["gaps"]


def test_a_namespace_that_is_deleted_during_the_run(cluster: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "deleted.py"
    file.write_text(
        "nodes, namespace = 0, 'deleted'\n"
        "async def steps(load):\n"
        "    await load.client.delete('namespace/deleted')\n"
        "    await load.step('list', kind='pods', rate=1, duration=1)"
    )
    done = load(cluster, file)
    assert done.returncode == 1 and "gap: 1 of the run's namespaces were deleted" in done.stdout, done.stderr


def test_objects_that_no_operator_handles(cluster: Cluster, tmp_path: Path) -> None:
    status = {"phase": "New", "conditions": [{"type": "Ready", "status": "False", "message": "no disk"}]}
    create = {"create": {"object": DATABASE | {"status": status}, "count": 2}}
    is_new = {"wait": {"of": "db", "until": "jsonpath={.status.phase}=New"}}
    pause = {"pause": {"duration": 1}}
    result = judged(cluster, tmp_path, create, pause, is_new, {"wait": {"of": "db", "timeout": 0.5}}, nodes=0)
    assert not result["held"]
    assert result["stopped"].startswith("0 of 2 databases of 'db' were ready within 0.5 s; db-0: Ready=False: no disk")
    assert row(result, "ready db")["failed"] == 2
    waited = result["steps"][2]
    assert waited["seconds_by_object"].keys() == {"db-0", "db-1"}
    assert row(result, "jsonpath={.status.phase}=New db")["failed"] == 0


def test_a_kind_that_cannot_be_ready_is_refused(cluster: Cluster, tmp_path: Path) -> None:
    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "quota"}}
    steps = [{"create": {"object": each}} for each in (CONFIG_MAP, quota)]
    done = load(cluster, write_scenario(tmp_path, *steps, {"wait": {"of": "map"}}, {"wait": {"of": "quota"}}, count=1))
    assert done.returncode == 1 and "are met" not in done.stdout
    assert "wait until map ready: 1 in" in done.stderr
    assert "error: wait until quota ready: 'ready' has no meaning for the kind ResourceQuota" in done.stderr


@contextmanager
def admitting(cluster: Cluster, *objects: dict[str, Any]) -> Iterator[None]:
    for each in objects:
        cluster.client.create({"apiVersion": ADMISSION, "metadata": {"name": "broken"}} | each)
    try:
        yield
    finally:
        for each in objects:
            cluster.client.delete(f"{each['kind']}/broken")


def rules(operation: str, resource: str) -> list[dict[str, Any]]:
    return [{"apiGroups": [""], "apiVersions": ["v1"], "operations": [operation], "resources": [resource]}]


def test_nodes_that_cannot_report_and_the_servers_error(cluster: Cluster, tmp_path: Path) -> None:
    spec = {
        "matchConstraints": {"resourceRules": rules("UPDATE", "pods/status")},
        "validations": [{"expression": "object.status.phase != 'Running'", "message": "no pod may run"}],
    }
    binding = {"policyName": "broken", "validationActions": ["Deny"]}
    policy = (
        {"kind": "ValidatingAdmissionPolicy", "spec": spec},
        {"kind": "ValidatingAdmissionPolicyBinding", "spec": binding},
    )
    with admitting(cluster, *policy):
        steps = {"create": {"object": pod("pod"), "count": 2}}, {"wait": {"of": "pod", "timeout": 5}}
        result = judged(cluster, tmp_path, *steps, latency_limits={"start pods": 1})
    assert not result["held"] and result["pods"] == {"started": 0, "failed": 2, "undecided": 0}
    assert "the server's last error" in result["stopped"] and "no pod may run" in result["stopped"]
    assert "no pod may run" in result["progress"]


def test_nodes_that_are_lost(cluster: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "lost.py"
    file.write_text(
        "nodes = 2\n"
        "async def steps(load):\n"
        "    await load.client.delete((await load.client.list('nodes'))[0])\n"
        "    await load.step('list', kind='pods', rate=2, duration=1)"
    )
    done = load(cluster, file)
    assert done.returncode == 1 and "gap: only 1 of 2 nodes were Ready at the end" in done.stdout, done.stderr


class SlowWebhook(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        time.sleep(WEBHOOK_SECONDS)
        review["response"] = {"uid": review.pop("request")["uid"], "allowed": True}
        body = json.dumps(review).encode()
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n")
        self.wfile.write(b"Content-Length: %d\r\n\r\n%s" % (len(body), body))


class WebhookServer(ThreadingHTTPServer):
    request_queue_size = 512


@contextmanager
def slow_webhook(cluster: Cluster) -> Iterator[None]:
    pki = cluster.kubeconfig.with_name("pki")
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(pki / "apiserver.crt", pki / "apiserver.key")
    with WebhookServer(("127.0.0.1", 0), SlowWebhook) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        authority = b64encode((pki / "ca.crt").read_bytes()).decode()
        webhook = {
            "name": "slow.example.com",
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "timeoutSeconds": 30,
            "clientConfig": {"url": f"https://127.0.0.1:{server.server_port}/", "caBundle": authority},
            "rules": rules("CREATE", "configmaps"),
        }
        try:
            with admitting(cluster, {"kind": "ValidatingWebhookConfiguration", "webhooks": [webhook]}):
                yield
        finally:
            server.shutdown()


def test_a_webhook_that_is_too_slow_for_the_rate(cluster: Cluster, tmp_path: Path) -> None:
    create = {"create": {"object": CONFIG_MAP, "count": 600, "rate": 10_000}}  # three rounds of 256 requests
    with slow_webhook(cluster):
        result = judged(cluster, tmp_path, create, nodes=0, latency_limits={"create configmaps": 100})
    [step], creates = result["steps"], row(result, "create configmaps")
    assert not result["held"] and creates["held"]
    assert step["asked_rate"] == 10_000 and step["reached_rate"] <= 600 / (2 * WEBHOOK_SECONDS)
    assert any(gap.startswith("create map: the rate was") for gap in result["gaps"])
    assert creates["p99_ms"] > 2.5 * WEBHOOK_SECONDS * 1000, "the time for which a request was held back counts"


def test_a_harness_without_cpu_time(cluster: Cluster, tmp_path: Path) -> None:
    steps = {"pause": {"duration": 0.01}}, {"create": {"object": CONFIG_MAP, "count": 80, "rate": 20}}
    file = write_scenario(tmp_path, *steps, nodes=0, namespace="starved")
    with loading(cluster, file, "-o", "json", until="pause: 1 in") as run:
        eventually(lambda: cluster.client.list("configmaps", namespace="starved", labels="knarr.dev/load"), step=0.01)
        run.send_signal(signal.SIGSTOP)
        time.sleep(1.5)
        run.send_signal(signal.SIGCONT)
        result = json.loads(run.communicate()[0])
    assert run.returncode == 1 and not result["held"]
    assert any(gap.startswith("the harness got no CPU time") for gap in result["gaps"])
    assert row(result, "create configmaps")["p99_ms"] > 1000


def test_a_run_that_cannot_check_its_namespaces_is_inconclusive(cluster: Cluster, tmp_path: Path) -> None:
    scenario = tmp_path / "scenario.py"
    scenario.write_text(f"""
import knarr.load.run
from knarr.client.errors import ConnectionFailed

nodes = 0


def fail(*arguments, **options):
    raise ConnectionFailed("connection refused")


async def steps(load):
    await load.step("create", object={CONFIG_MAP}, count=1)
    knarr.load.run.list_objects = fail
""")
    done = load(cluster, scenario, "-o", "json")
    assert done.returncode == 1, done.stderr
    assert any("cannot check that the run's namespaces" in gap for gap in json.loads(done.stdout)["gaps"])

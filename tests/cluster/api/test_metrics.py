"""Goal: the series of a master and its node follow what the cluster does. Method: one hollow cluster, whose endpoints
are read as Prometheus reads them. `tests/manual.sh monitoring` uses the real Prometheus."""

import socket
import threading
import time
from pathlib import Path

import pytest
from cryptography import x509
from knarr.cluster.roles.metrics import read_controller_metrics
from knarr.kits.system.paths import short_socket_path

from tests.support.clusters import Cluster, eventually
from tests.support.scrapes import Scrape

NODE = "/api/v1/nodes/node-1/proxy"
PODS = "/api/v1/namespaces/default/pods"


def scrape(cluster: Cluster, path: str = "/metrics") -> Scrape:
    code, text = cluster.http("GET", path, accept="*/*")
    assert code == 200, text
    return Scrape(text)


def test_scheduler_and_controllers_are_part_of_the_servers_metrics(hollow: Cluster) -> None:
    hollow.ok("create", "deployment", "web", "--image=web:1", "--replicas=3")
    spec = {"containers": [{"name": "c", "image": "web:1"}], "nodeSelector": {"no": "such"}}
    assert hollow.http("POST", PODS, {"metadata": {"name": "stuck"}, "spec": spec})[0] == 201

    def check() -> Scrape:
        found = scrape(hollow)
        assert found.total("scheduler_schedule_attempts_total", result="scheduled", profile="default-scheduler") == 3
        assert found.total("scheduler_pod_scheduling_sli_duration_seconds_count") == 3
        assert found.total("scheduler_scheduling_attempt_duration_seconds_count", result="unschedulable") >= 1
        assert found.total("scheduler_scheduling_algorithm_duration_seconds_count") >= 4
        assert found.total("scheduler_pending_pods", queue="unschedulable") == 1
        assert found.total("rest_client_requests_total", code="201", method="POST") >= 4
        assert found.total("workqueue_adds_total", name="deployment") >= 1
        assert found.values("workqueue_depth", name="deployment") == [0]
        return found

    found = eventually(check)
    waits = found.total("workqueue_queue_duration_seconds_count", name="deployment")
    assert waits == found.total("workqueue_adds_total", name="deployment")
    assert found.values("knarr_controllers_up") == found.values("knarr_leader") == [1]


def test_a_write_shows_in_the_store_at_once(hollow: Cluster) -> None:
    before = scrape(hollow)
    body = {"metadata": {"name": "large"}, "data": {"a": "x" * 500_000}}
    assert hollow.http("POST", "/api/v1/namespaces/default/configmaps", body)[0] == 201
    after = scrape(hollow)
    for name in ("knarr_store_fsync_duration_seconds_count", "knarr_store_live_bytes", "knarr_store_proposals_total"):
        assert after.total(name) > before.total(name), name
    assert 0 < after.total("knarr_store_disk_bytes") < after.total("knarr_store_filesystem_size_bytes")
    assert after.values("knarr_raft_member_up", member="node-1") == after.values("knarr_store_available") == [1]
    assert after.values("knarr_raft_members", role="voter") == [1]


@pytest.mark.parametrize("prefix", ["", NODE])
def test_masters_and_nodes_show_version_start_certificates_and_health(hollow: Cluster, prefix: str) -> None:
    found = scrape(hollow, f"{prefix}/metrics")
    assert found.values("kubernetes_build_info", git_version=hollow.http("GET", "/version")[1]["gitVersion"]) == [1]
    assert time.time() - 3600 < found.total("process_start_time_seconds") < time.time() + 1
    certificate = x509.load_pem_x509_certificate((hollow.data_dir / "pki" / "kubelet.crt").read_bytes())
    expiry = found.values("knarr_certificate_expiration_timestamp_seconds", name="kubelet")
    assert expiry == [certificate.not_valid_after_utc.timestamp()]
    check = {"name": "ping", "type": "healthz"}
    before = scrape(hollow, f"{prefix}/metrics/slis").total("kubernetes_healthchecks_total", **check)
    assert hollow.http("GET", f"{prefix}/healthz", accept="*/*")[0] == 200
    after = scrape(hollow, f"{prefix}/metrics/slis")
    assert after.total("kubernetes_healthchecks_total", **check) > before
    assert after.values("kubernetes_healthcheck", **check) == [1]


def test_client_certificates_are_counted_by_their_remaining_lifetime(hollow: Cluster) -> None:
    found, name = scrape(hollow), "apiserver_client_certificate_expiration_seconds"
    assert found.values(f"{name}_bucket", le="15552000") == [0]
    assert 360 < found.total(f"{name}_sum") / found.total(f"{name}_count") / 86400 <= 365


def test_a_request_that_times_out_is_a_termination(hollow: Cluster) -> None:
    with socket.create_server((hollow.address, 0)) as silent:
        hook = {
            "name": "silent.example.com",
            "clientConfig": {"url": f"https://{hollow.address}:{silent.getsockname()[1]}"},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["secrets"]}],
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
            "timeoutSeconds": 30,
        }
        hooks = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
        assert hollow.http("POST", hooks, {"metadata": {"name": "silent"}, "webhooks": [hook]})[0] == 201
        path = "/api/v1/namespaces/default/secrets?timeout=100ms"
        eventually(lambda: hollow.http("POST", path, {"metadata": {"generateName": "s"}})[0] == 504)
    assert scrape(hollow).values("apiserver_request_terminations_total", code="504", resource="secrets") == [1]


def test_a_node_shows_its_settings_and_failed_renewals(hollow: Cluster) -> None:
    assert hollow.http("GET", f"{NODE}/configz")[1]["kubeletconfig"]["maxPods"] == 110
    name = "kubelet_server_expiration_renew_errors"
    assert scrape(hollow, f"{NODE}/metrics").values(name) == [0]
    (hollow.data_dir / "run" / "renewal-failures").write_text("2")
    assert scrape(hollow, f"{NODE}/metrics").values(name) == [2]


@pytest.mark.parametrize(("body", "expected"), [(b"up 1\n", "up 1\n"), (b"up", None)])
def test_only_a_whole_response_of_the_controllers_is_used(tmp_path: Path, body: bytes, expected: str | None) -> None:
    path = tmp_path / ("deep" * 40) / "controllers.sock"
    path.parent.mkdir()
    assert read_controller_metrics(path) is None

    def respond() -> None:
        with listener.accept()[0] as connection:
            connection.recv(100)
            connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n" + body)

    with socket.socket(socket.AF_UNIX) as listener, short_socket_path(path) as address:
        listener.bind(address)
        listener.listen()
        (thread := threading.Thread(target=respond)).start()
        assert read_controller_metrics(path) == expected
        thread.join()

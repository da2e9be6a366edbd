"""Goal: `why` finds the faults of pods that are ready, and `image build` says which pods keep an old image. Method:
real containers on containerd and on Docker."""

import subprocess
from unittest.mock import AsyncMock

import pytest
from knarr import Client
from knarr.client import ApiError
from knarr.diagnosis.pod_facts import PodFactReader

from tests.cluster.agent.dockerd import shared
from tests.cluster.diagnosis.cases import SECRET
from tests.cluster.diagnosis.manifests import container, deployment, from_secret, ingress, item, pod, service
from tests.cluster.diagnosis.steps import create, explained, partly_explained, user_who_reads
from tests.support.clusters import KNARR, run

SERVERS = container("httpd -p 127.0.0.1:9000; exec httpd -f -p 8080", ports=[{"containerPort": 8080}])
PORTS = {"right": 8080, "wrong": 80, "local": 9000}


@pytest.fixture(scope="module", params=["real", "real_docker"])
def cluster(request):
    return request.getfixturevalue(request.param)


@pytest.fixture(scope="module")
def client(cluster):
    with Client.sync(cluster.kubeconfig) as made:
        create(made, "ports", deployment(SERVERS), *(service(target=port, name=name) for name, port in PORTS.items()))
        explained(made, "ports", "service/right", "", status="healthy")
        yield made
        for namespace in {"ports", "limit", "variables", "rebuilt"} & {each.metadata.name for each in made.list("ns")}:
            made.delete("namespace", namespace)


def test_a_wrong_port_and_a_loopback_server_are_named(client):
    explained(client, "ports", "service/wrong", "NotListening", "where nothing listens", "set targetPort to 8080")
    explained(client, "ports", "service/local", "LoopbackOnly", "127.0.0.1:9000", "listen on 0.0.0.0")
    [web] = client.list("pods", "ports", labels={"app": "web"})
    for target in ("deployment/web", web, None):
        explained(client, "ports", target, "NotListening LoopbackOnly")


@pytest.mark.parametrize(
    ("ports", "hint"),
    [
        ([{"port": 8080, "protocol": "UDP"}], "set protocol to TCP"),
        ([{"name": "http", "port": 8080}, {"name": "https", "port": 443}], "set targetPort to 9000"),
    ],
)
def test_a_hint_names_a_socket_that_the_service_does_not_use(client, ports, hint):
    client.apply(item("v1", "Service", "hint", {"selector": {"app": "web"}, "ports": ports}), namespace="ports")
    explained(client, "ports", "service/hint", "NotListening", hint)
    client.delete("service/hint", namespace="ports")


def test_the_ports_of_the_host_are_not_suggested(client):
    for each in (pod(container(), "host", hostNetwork=True), service("host", 1, "host")):
        client.apply(each, namespace="ports")
    explained(client, "ports", "service/host", "NotListening", "the host of pod host", "check targetPort", status="")
    for target in ("service/host", "pod/host"):
        client.delete(target, namespace="ports")


def test_a_command_line_in_one_item_is_named(client):
    client.apply(pod(container() | {"command": ["sleep 9"]}, "line", restartPolicy="Never"), namespace="ports")
    explained(client, "ports", "pod/line", "CannotStart", "not split at spaces")
    client.delete("pod/line", namespace="ports")


def test_an_ingress_is_broken_only_by_the_port_that_it_uses(client):
    ports = [{"name": name, "port": port} for name, port in PORTS.items()]
    client.apply(item("v1", "Service", "all", {"selector": {"app": "web"}, "ports": ports}), namespace="ports")
    for port, status in ((8080, "unknown"), (9000, "unhealthy")):
        client.apply(ingress("all", port), namespace="ports")
        explained(client, "ports", "ingress/web", "NotListening LoopbackOnly NoAddress", status=status)
    for target in ("ingress/web", "service/all"):
        client.delete(target, namespace="ports")


def test_without_the_nodes_report_only_a_connection_shows_health(client, monkeypatch):
    monkeypatch.setattr(PodFactReader, "_fetch", AsyncMock(return_value={}))
    explained(client, "ports", "service/right", "UnverifiedPort", "add --connect", status="healthy")
    results = {name: client.why("service", name, "ports", connect=True) for name in PORTS}
    assert results.pop("right").status == "healthy"
    for result in results.values():
        assert result.status == "unhealthy" and "refuses connections" in str(result)


def test_the_nodes_report_needs_the_right_to_read_logs(client, cluster):
    with user_who_reads(client, cluster.kubeconfig, "pods", "services") as user:
        partly_explained(user, "ports", "service/right", "UnverifiedPort", "you may not get pods/log", status="")
        assert "cannot try port 8080" in str(user.why("service/right", namespace="ports", connect=True))
    path = f"/knarr/v1/pod-facts?node={client.list('nodes')[0].metadata.name}&namespace="
    assert client.http.request("GET", f"{path}empty&namespace=ports") == b"{}", "only the first one is authorized"
    with pytest.raises(ApiError, match="a valid namespace"):
        client.http.request("GET", f"{path}a/b")


def test_a_failing_probe_names_the_loopback_address(client):
    probe = {"tcpSocket": {"port": 9000}, "periodSeconds": 1, "failureThreshold": 1}
    client.apply(pod(SERVERS | {"readinessProbe": probe}, "probed"), namespace="ports")
    explained(client, "ports", "pod/probed", "ProbeFailed", "127.0.0.1:9000", "listen on 0.0.0.0")
    client.delete("pod/probed", namespace="ports")


def test_a_memory_limit_in_millibytes_is_named(client):
    create(client, "limit", pod(container(resources={"limits": {"memory": "512m"}})))
    explained(client, "limit", "pod/web", "MemoryLimitTooLow", "limit 512m of container app", "such as 512Mi")
    client.delete("pod/web", namespace="limit")


def test_variables_are_stale_only_while_a_used_key_differs(client):
    create(client, "variables", SECRET, deployment(from_secret("db", "password")))
    explained(client, "variables", "deployment/web", "", status="healthy")
    client.patch("secret/db", {"stringData": {"password": "new"}}, namespace="variables")
    texts = "still has the earlier values", "knarr rollout restart deployment/web -n variables"
    explained(client, "variables", "deployment/web", "StaleSecret", *texts, status="healthy")
    client.patch("secret/db", {"stringData": SECRET["stringData"] | {"user": "other"}}, namespace="variables")
    explained(client, "variables", "deployment/web", "", status="healthy")


def test_a_tag_that_was_built_again_is_named_by_build_and_why(client, cluster, images, tmp_path):
    subprocess.run(["docker", "--host", shared().endpoint, "load", "--input", images], check=True, capture_output=True)
    (tmp_path / "web.df").write_text("FROM knarr.dev/busybox:1 AS app\nARG V\nENV V=$V\nFROM app\nCOPY missing /\n")

    def image(*arguments):
        command = *cluster.prefix, KNARR, "image", *arguments, "--data-dir", cluster.data_dir
        done = run(*command, DOCKER_HOST=shared().endpoint)
        assert done.code == 0, done.err
        return done.err

    def build(value):
        flags = "-f", tmp_path / "web.df", "--target", "app", "--build-arg", f"V={value}"
        return image("build", tmp_path, "-t", "rebuilt:1", *flags)

    build(1)
    create(client, "rebuilt", deployment(container(image="rebuilt:1")))
    explained(client, "rebuilt", "deployment/web", "", status="healthy")
    assert "still runs" not in build(1)
    assert "fix: knarr rollout restart deployment/web -n rebuilt" in build(2)
    explained(client, "rebuilt", "deployment/web", "StaleImage", "image rebuilt:1 changed", status="healthy")
    cluster.ok("rollout", "restart", "deployment/web", "-n", "rebuilt")
    explained(client, "rebuilt", "deployment/web", "", status="healthy")
    assert cluster.ok("exec", "-n", "rebuilt", "deployment/web", "--", "sh", "-c", "echo $V") == "2\n"

    # The builder gets a loaded base image from the node, and not from a registry.
    subprocess.run(["docker", "--host", shared().endpoint, "rmi", "rebuilt:1"], check=True, capture_output=True)
    (tmp_path / "Dockerfile").write_text("FROM rebuilt:1\nENV W=3\n")
    image("build", tmp_path, "-t", "derived:1")
    variables = cluster.ok(
        "run", "derived", "-n", "rebuilt", "--image=derived:1", "--restart=Never", "-iq", "--", "env"
    )
    assert {"V=2", "W=3"} <= set(variables.split())
    image("remove", "rebuilt:1", "derived:1")

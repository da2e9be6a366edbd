"""Goal: `disable` holds for the whole cluster, built-in parts leave room for their replacements, and a cloud gets the
Node and the tokens that it needs. Method: hollow hosts on loopback addresses."""

import base64
import json
from pathlib import Path
from typing import Any

from knarr.cluster.config import load
from knarr.cluster.settings import synced

from tests.support.clusters import KNARR, Cluster, cluster, eventually, free_port, run
from tests.support.nodes import joined
from tests.support.status import status_document, status_error, status_text

CLASSES = "/apis/storage.k8s.io/v1/storageclasses"
ROLES = "/apis/rbac.authorization.k8s.io/v1/clusterroles"
API_SERVICES = "/apis/apiregistration.k8s.io/v1/apiservices"
SERVICES = "/api/v1/namespaces/default/services"
SECRET = "/api/v1/namespaces/kube-system/secrets/knarr-keys"
METRICS = "/apis/metrics.k8s.io/v1beta1/nodes"
NODE = "/api/v1/nodes/node-1"
DEFAULT = {"storageclass.kubernetes.io/is-default-class": "true"}


def send(host: Cluster, method: str, path: str, body: Any = None) -> Any:
    content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
    code, response = host.http(method, path, body, content_type=content_type)
    assert code < 300, response
    return response


def create_balancer(host: Cluster, name: str, port: int) -> None:
    spec = {"type": "LoadBalancer", "ports": [{"port": port}]}
    send(host, "POST", SERVICES, {"metadata": {"name": name}, "spec": spec})
    eventually(lambda: addresses(host, name))


def addresses(host: Cluster, name: str) -> list[str]:
    return [each["ip"] for each in send(host, "GET", f"{SERVICES}/{name}")["status"]["loadBalancer"].get("ingress", ())]


def status(host: Cluster) -> dict[str, Any]:
    return status_document(load(str(host.data_dir)))


def await_disabled(hosts: list[Cluster], *parts: str) -> None:
    for host in hosts:
        eventually(lambda host=host: load(str(host.data_dir)).disable == parts)
    wanted = {synced.fingerprint(load(str(hosts[0].data_dir)))}

    def labels() -> set[str]:
        nodes = (send(hosts[0], "GET", f"/api/v1/nodes/{each.node}") for each in hosts)
        return {each["metadata"]["labels"].get(synced.LABEL, "") for each in nodes}

    eventually(lambda: labels() == wanted)


def test_a_change_on_one_master_reaches_all_hosts_and_no_restart_undoes_it(tmp_path: Path) -> None:
    with (
        cluster(tmp_path, "127.77.45.1", "hollow", "--disable", "metrics") as first,
        joined(first, tmp_path / "node", "node-3", "127.77.45.3") as node,
    ):
        snapshot = tmp_path / "snapshot"
        assert run(KNARR, "snapshot", "save", snapshot, "--data-dir", first.data_dir).code == 0
        port = free_port("127.0.0.1")
        with joined(first, tmp_path / "second", "node-2", "127.77.45.2", master=True, port=port) as second:
            assert second.http("GET", METRICS)[0] == 404
            create_balancer(first, "web", 8080)
            agent = node.pid("agent")
            second.restart("--disable", "log-store,load-balancer")
            await_disabled([first, second, node], "load-balancer", "log-store")
            assert node.pid("agent") != agent
            eventually(lambda: first.http("GET", METRICS)[0] == 200 and not addresses(first, "web"))

            assert "--disable stays load-balancer and log-store" in first.restart("--disable", "metrics").err
            send(first, "DELETE", SECRET)
            stored = eventually(lambda: send(first, "GET", SECRET))["data"]["settings"]
            assert json.loads(base64.b64decode(stored))["disable"]["value"] == ["load-balancer", "log-store"]
            assert first.down().code == second.down().code == 0

        done = run(KNARR, "snapshot", "restore", snapshot, "--data-dir", first.data_dir)
        assert done.code == 0, done.err
        assert first.up().code == 0
        await_disabled([first, node], "metrics")


def test_parts_yield_to_replacements_clean_up_when_off_and_come_back(tmp_path: Path) -> None:
    with cluster(tmp_path, "127.77.45.4") as host:
        assert status(host)["parts"]["conflicts"] == {}
        create_balancer(host, "theirs", 8081)
        foreign = {"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.9"}]}}}
        send(host, "PATCH", f"{SERVICES}/theirs/status?fieldManager=metallb", foreign)
        create_balancer(host, "ours", 8080)
        send(host, "PATCH", f"{CLASSES}/local-path", {"mountOptions": ["noexec"]})
        send(host, "POST", CLASSES, {"metadata": {"name": "ssd", "annotations": DEFAULT}, "provisioner": "a.example/b"})
        # An earlier release created this role, which metrics-server's manifests need to create.
        role = send(host, "GET", f"{ROLES}/knarr:metrics-reader")
        metadata = {key: role["metadata"][key] for key in ("labels", "annotations")}
        send(host, "POST", ROLES, role | {"metadata": metadata | {"name": "system:aggregated-metrics-reader"}})
        spec = {"group": "metrics.k8s.io", "version": "v1beta1", "groupPriorityMinimum": 1, "versionPriority": 1}
        spec["service"] = {"namespace": "kube-system", "name": "metrics-server"}
        send(host, "POST", API_SERVICES, {"metadata": {"name": "v1beta1.metrics.k8s.io"}, "spec": spec})
        text = status_text(load(str(host.data_dir)))
        assert "conflict    load-balancer: another controller ('metallb')" in text
        assert "conflict    local-path: the StorageClasses local-path, ssd" in text
        assert "conflict    metrics: the Service kube-system/metrics-server" in text
        send(host, "DELETE", f"{API_SERVICES}/v1beta1.metrics.k8s.io")

        host.restart("--disable", "load-balancer,local-path,metrics,log-store")
        eventually(lambda: not addresses(host, "ours"))
        assert status(host)["parts"]["conflicts"] == {}
        assert [each["metadata"]["name"] for each in send(host, "GET", CLASSES)["items"]] == ["ssd"]
        assert not [each for each in send(host, "GET", ROLES)["items"] if "metrics-reader" in each["metadata"]["name"]]
        assert "metrics.k8s.io" not in [each["name"] for each in send(host, "GET", "/apis")["groups"]]
        assert "the log store is off" in host.http("GET", "/knarr/v1/logs")[1]["message"]

        host.flags, server = ("--disable", "none"), host.pid("server")
        assert host.up().code == 0
        eventually(lambda: addresses(host, "ours"))
        assert host.pid("server") == server
        assert addresses(host, "theirs") == ["192.0.2.9"]
        restored = eventually(lambda: send(host, "GET", f"{CLASSES}/local-path"))
        assert restored["mountOptions"] == ["noexec"] and not restored["metadata"].get("annotations")
        assert send(host, "GET", METRICS)["items"]


def test_a_cloud_keeps_its_addresses_and_tokens_survive_a_new_issuer(tmp_path: Path) -> None:
    def token() -> str:
        path = "/api/v1/namespaces/default/serviceaccounts/default/token"
        return str(send(host, "POST", path, {"spec": {}})["status"]["token"])

    with cluster(tmp_path, "127.77.45.5", "hollow", "--cloud-provider", "external") as host:
        node, old = send(host, "GET", NODE), token()
        assert node["metadata"]["annotations"]["alpha.kubernetes.io/provided-node-ip"] == host.address
        assert "no cloud controller has initialized" in str(status_error(load(str(host.data_dir))))
        listed = [{"type": "InternalIP", "address": "127.77.45.6"}, {"type": "Hostname", "address": "vm"}]
        send(host, "PATCH", f"{NODE}/status", {"status": {"addresses": listed}})
        send(host, "PATCH", NODE, {"spec": {"taints": None}})

        issuer, keys = "https://id.example.com", "https://id.example.com/keys.json"
        host.restart("--provider-id=vm://7", f"--service-account-issuer={issuer}", f"--service-account-jwks-uri={keys}")
        node, new = send(host, "GET", NODE), token()
        assert (node["status"]["addresses"], node["spec"]["providerID"]) == (listed, "vm://7")
        assert not status(host)["parts"]["awaitsCloud"]
        claims = json.loads(base64.urlsafe_b64decode(new.split(".")[1] + "=="))
        assert claims["iss"] == claims["aud"][0] == issuer
        discovery = send(host, "GET", "/.well-known/openid-configuration")
        assert (discovery["issuer"], discovery["jwks_uri"]) == (issuer, keys)
        for each in (old, new):
            assert host.http("GET", "/api", user=None, headers={"Authorization": f"Bearer {each}"})[0] == 200

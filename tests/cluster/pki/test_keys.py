"""Goal: the commands of docs/operating/keys.md replace both keys and remove a host, and what they end is rejected.
Method: a hollow master and a node; the tests run in order. `sh tests/manual.sh keys` has several masters, faults and
real containers."""

import base64
import json
import re
import shlex
from collections.abc import Iterator

import pytest
from knarr.cluster.config import load
from knarr.cluster.identity import cluster_id
from knarr.kits.crypto.certificates import key_hash
from knarr.kits.crypto.pem import key_id, key_id_of_token, pem_blocks

from tests.support.clusters import ROOT, Cluster, cluster, eventually
from tests.support.key_rotation import NODE_PORT, Caller, await_end, join, knarr, stage, succeeds, token_of

ROTATE, RETIRE, REMOVE = re.findall(r"^```sh\n(.*?)^```", (ROOT / "docs/operating/keys.md").read_text(), re.M | re.S)
OBJECTS = """
apiVersion: v1
kind: Secret
metadata: {name: permanent, annotations: {kubernetes.io/service-account.name: default}}
type: kubernetes.io/service-account-token
---
apiVersion: v1
kind: Secret
metadata: {name: bootstrap-token-signer, namespace: kube-system}
type: bootstrap.kubernetes.io/token
stringData: {token-id: signer, token-secret: "0123456789abcdef", usage-bootstrap-signing: "true"}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: viewer}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: default, namespace: default}]
---
apiVersion: v1
kind: Pod
metadata: {name: there}
spec: {nodeName: worker, containers: [{name: c, image: x}]}
"""


@pytest.fixture(scope="module")
def master(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster(tmp_path_factory.mktemp("master"), "127.77.4.41") as running:
        yield running


@pytest.fixture(scope="module")
def worker(master: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    host = Cluster(tmp_path_factory.mktemp("worker") / "data", "127.77.4.42", master.port + 4, "hollow", node="worker")
    try:
        join(master, host)
        master.ok("apply", "-f", "-", stdin=OBJECTS)
        yield host
    finally:
        host.down("--purge")


def type_in(host: Cluster, lines: str, *more: str) -> str:
    return "".join(succeeds(host, *shlex.split(line)[1:], *more).out for line in lines.splitlines())


def published(master: Cluster) -> dict[str, int]:
    """How many CAs or token keys each place has."""

    def data(namespace: str, kind: str, name: str) -> dict[str, str]:
        return master.http("GET", f"/api/v1/namespaces/{namespace}/{kind}/{name}")[1]["data"]

    extension = data("kube-system", "configmaps", "extension-apiserver-authentication")
    info = re.search(r"authority-data: (\S+)", data("kube-public", "configmaps", "cluster-info")["kubeconfig"])[1]
    trusted = master.http("GET", "/apis/certificates.k8s.io/v1/clustertrustbundles")[1]["items"]
    bundles = {
        "trusted": "".join(each["spec"]["trustBundle"] for each in trusted),
        "root": data("default", "configmaps", "kube-root-ca.crt")["ca.crt"],
        "secret": base64.b64decode(data("default", "secrets", "permanent")["ca.crt"]).decode(),
        "info": base64.b64decode(info).decode(),
        "clients": extension["client-ca-file"],
        "proxy": extension["requestheader-client-ca-file"],
        "served": master.http("GET", "/ca.crt")[1],
    }
    keys = master.http("GET", "/openid/v1/jwks", accept="*/*")[1]["keys"]
    return {name: len(pem_blocks(bundle)) for name, bundle in bundles.items()} | {"jwks": len(keys)}


def test_mistakes_are_rejected_and_change_nothing(master: Cluster, worker: Cluster) -> None:
    for host, command, message in (
        (master, "keys retire", "no key is being replaced"),
        (worker, "keys rotate", "this host is a node"),
        (master, "host remove nobody", "there is no host nobody"),
        (master, "host remove node-1", "node-1 is this host"),
    ):
        done = knarr(host, *command.split())
        assert done.code == 1 and message in done.err.splitlines()[0], done
    assert not (master.data_dir / "pki/rotation.state").exists()


def test_both_keys_are_replaced_without_a_restart(master: Cluster, worker: Cluster) -> None:
    token = eventually(lambda: token_of(master.json("get", "secret", "permanent")))
    old = [Caller.of(master, "admin"), Caller.of(worker, "agent"), Caller.of(master, token=token)]
    watches, kubelet_client = [each.watch(master) for each in old], Caller.of(master, "kubelet-client")
    processes = [{name: role["pid"] for name, role in each.status()["roles"].items()} for each in (master, worker)]
    first_id = key_hash((master.data_dir / "pki/ca.crt").read_bytes()).removeprefix("sha256:")[:10]
    assert {cluster_id(load(str(each.data_dir))) for each in (master, worker)} == {first_id}

    assert "stage    renewed\nnext     knarr keys retire" in type_in(master, ROTATE)
    assert [each.code(master) for each in old] == [200, 200, 200]
    eventually(lambda: set(published(master).values()) == {2})
    new_token = token_of(master.json("get", "secret", "permanent"))
    assert key_id_of_token(new_token) == key_id(pem_blocks((master.data_dir / "pki/sa.pub").read_text())[0])

    type_in(master, RETIRE, "--grace", "0s")
    assert [each.code(master) for each in old] == [401, 401, 401]
    assert kubelet_client.code(worker, "/pods", NODE_PORT) == 401
    for watch in watches:
        await_end(watch)
    eventually(lambda: set(published(master).values()) == {1})
    assert Caller(old[2].context, new_token).code(master) == 200, "a client that knows only the old CA"
    assert master.http("GET", "/api/v1/nodes/worker/proxy/pods")[0] == 200
    assert stage(master) == ("retired", []) and succeeds(master, "token", "list").out.count("\n") == 1
    for host, pids in zip((master, worker), processes, strict=True):
        assert {
            name: role["pid"] for name, role in json.loads(succeeds(host, "status", "-o", "json").out)["roles"].items()
        } == pids
        assert cluster_id(load(str(host.data_dir))) == first_id
    master.ok("create", "deployment", "later", "--image=x")
    eventually(lambda: master.json("get", "deployment", "later")["status"].get("readyReplicas"))


def test_a_removed_node_loses_its_access_until_it_joins_again(master: Cluster, worker: Cluster) -> None:
    token = master.ok("create", "token", "default", "--bound-object-kind=Pod", "--bound-object-name=there").strip()
    old = [Caller.of(worker, "agent"), Caller.of(worker, "proxy"), Caller.of(worker, token=token)]
    watches = [each.watch(master) for each in old]

    assert type_in(master, REMOVE) == "host worker removed\n"
    assert [each.code(master) for each in old] == [401, 401, 401]
    for watch in watches:
        await_end(watch)
    eventually(lambda: old[0].code(master, "/images/none", NODE_PORT) == 401)
    done = knarr(worker, "status")
    assert done.code == 1 and "the cluster rejects this host's certificate" in done.err, done

    join(master, worker)
    assert [each.code(master) for each in (*old, Caller.of(worker, "proxy"))] == [401, 401, 401, 200]
    succeeds(worker, "certs", "renew")
    assert Caller.of(worker, "agent").code(master) == 200

"""Goal: an object that cannot be read can be deleted, but only with a permission of its own, and nothing else can be
deleted that way. Method: records of a real server are damaged."""

import shlex
from collections.abc import Iterator
from contextlib import closing

import pytest
from knarr import Cluster, _core

from tests.cluster.hosts.test_recovery import SECTIONS
from tests.support.clusters import eventually
from tests.support.targets import Target

OPTION = "ignoreStoreReadErrorWithClusterBreakingPotential"
SECRETS, QUOTAS = "/api/v1/namespaces/default/secrets", "/api/v1/namespaces/default/resourcequotas"


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(controllers=()) as started:
        yield started


@pytest.fixture(scope="module")
def server(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Target]:
    with closing(Target(cluster.kubeconfig, tmp_path_factory.mktemp("unsafe"))) as target:
        role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "system:aggregate-to-edit"}
        binding = {"metadata": {"name": "editor"}, "roleRef": role, "subjects": [{"kind": "User", "name": "editor"}]}
        target.post("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", binding)
        target.post(QUOTAS, {"metadata": {"name": "q"}, "spec": {"hard": {"secrets": "1"}}})
        yield target


@pytest.mark.parametrize(
    "value", [b"damaged", b"k8s:enc:aesgcm:v1:0123456789abcdef:" + bytes(64)], ids=["damaged", "key-lost"]
)
def test_an_unreadable_object_is_deleted_and_frees_its_quota(cluster: Cluster, server: Target, value: bytes) -> None:
    def used() -> str:
        return server.get(f"{QUOTAS}/q")["status"].get("used", {}).get("secrets")

    server.post(SECRETS, {"metadata": {"name": "s", "finalizers": ["example.com/hold"]}})
    eventually(lambda: used() == "1")
    _core.Records(cluster._running()[0].store).change([(b"core/secrets/default/s", value)], [])
    assert server.http("DELETE", f"{SECRETS}/s").code >= 500
    denied = server.http("DELETE", f"{SECRETS}/s", {OPTION: True}, headers={"Impersonate-User": "editor"})
    assert denied.code == 403 and "unsafe-delete-ignore-read-errors" in denied.message
    assert server.http("DELETE", f"{SECRETS}/s", {OPTION: True, "dryRun": ["All"]}).code == 200
    assert server.http("GET", f"{SECRETS}/s").code >= 500
    (command,) = SECTIONS["An object cannot be read"]
    server.ok(*shlex.split(command.replace("NAMESPACE", "default").replace("NAME", "s"))[1:])
    assert server.http("DELETE", f"{SECRETS}/s?{OPTION}=true").code == 404
    assert server.get(SECRETS)["items"] == []
    eventually(lambda: used() == "0")


def test_a_readable_object_is_not_deleted(server: Target) -> None:
    collection = "/api/v1/namespaces/default/configmaps"
    kept = server.post(collection, {"metadata": {"name": "kept"}})
    assert server.http("DELETE", f"{collection}/kept", {OPTION: True}).code == 409
    assert server.http("DELETE", f"{collection}/kept", {OPTION: True, "gracePeriodSeconds": 0}).code == 422
    assert server.http("DELETE", collection, {OPTION: True}).code == 422
    assert server.get(f"{collection}/kept") == kept

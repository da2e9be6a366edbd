"""Goal: nothing is stored that an older master would drop or reject, until the upgrade is finished. Method: a real
server whose store is kept at feature level 5 by a member that never reports."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from unittest.mock import call, patch

import pytest
from knarr import Cluster, _core
from knarr.api import all_kinds
from knarr.apiserver import ApiServer
from knarr.errors import Invalid, NotFound

from tests.support.clusters import KNARR, eventually, free_port, run

NEW_KINDS = [kind for kind in all_kinds() if kind.feature_level == 6 and not kind.virtual]
CONTAINER = {"name": "c", "image": "i"}


def manifest(kind: str, name: str = "new", **spec: object) -> dict:
    group = {"StatefulSet": "apps/v1", "CSIDriver": "storage.k8s.io/v1", "CSINode": "storage.k8s.io/v1"}
    version = (group | {"HorizontalPodAutoscaler": "autoscaling/v2"}).get(kind, "v1")
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}


def stateful_set(name: str = "new", **spec: object) -> dict:
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [CONTAINER]}}
    return manifest("StatefulSet", name, selector={"matchLabels": {"app": name}}, template=template, **spec)


QUEUE = {"type": "External", "external": {"metric": {"name": "queue"}, "target": {"type": "Value", "value": "1"}}}
TARGET = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"}
BUNDLE = {"name": "v", "projected": {"sources": [{"clusterTrustBundle": {"name": "b", "path": "p"}}]}}
HELD = {
    "spec.hostnameOverride": manifest("Pod", "a", containers=[CONTAINER], hostnameOverride="h"),
    "spec.containers[0].restartPolicy": manifest("Pod", "b", containers=[CONTAINER | {"restartPolicy": "Never"}]),
    "spec.containers": manifest("Pod", "c", containers=[CONTAINER | {"restartPolicy": "Always"}]),
    "sources[0].clusterTrustBundle": manifest("Pod", "d", containers=[CONTAINER], volumes=[BUNDLE]),
    "maxUnavailable": stateful_set(updateStrategy={"rollingUpdate": {"maxUnavailable": 2}}),
    "metadata": manifest("Service", "1st", ports=[{"port": 80}]),
    "spec.preventPodSchedulingIfMissing": manifest("CSIDriver", preventPodSchedulingIfMissing=True),
    "spec.minReplicas": manifest(
        "HorizontalPodAutoscaler", minReplicas=0, maxReplicas=1, scaleTargetRef=TARGET, metrics=[QUEUE]
    ),
}


def server_of(cluster: Cluster) -> ApiServer:
    return cluster._running()[0]


@contextmanager
def mixed_cluster(folder: Path, controllers: tuple[str, ...] | None) -> Iterator[Cluster]:
    member = {"name": "new", "address": f"127.0.0.1:{free_port('127.0.0.1')}", "tls": None, "invitation": None}
    store = _core.Store.open(folder / "mixed", False, member, 5)
    store.raise_level()
    store.add_member("old", f"127.0.0.1:{free_port('127.0.0.1')}")
    store.close()
    store = _core.Store.open(folder / "mixed", False, member)
    with ExitStack() as stack:
        with patch.object(_core, "Store", **{"open.return_value": store}):
            cluster = stack.enter_context(Cluster(controllers=controllers))
        assert store.standing()["level"] == 5
        yield cluster


@pytest.fixture(scope="module")
def mixed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with mixed_cluster(tmp_path_factory.mktemp("mixed"), None) as cluster:
        yield cluster


def discovered(server: ApiServer) -> list[str]:
    return [kind.kind for kind in NEW_KINDS if any(each["kind"] == kind.kind for each in server.kinds)]


def test_the_store_is_told_of_masters_that_are_down(mixed: Cluster) -> None:
    metadata = {"name": "down", "labels": {"node-role.kubernetes.io/control-plane": ""}}
    mixed.client.create(manifest("Node") | {"metadata": metadata})
    server = server_of(mixed)
    with patch.object(server._registry, "_store", wraps=server.store) as store:
        eventually(lambda: call(["down"]) in store.expect_masters.call_args_list)
    server.local.request("delete", "", "v1", "nodes", name="down")


def test_python_keeps_no_copy_of_the_compiled_rules(mixed: Cluster) -> None:
    assert "'rule':" not in repr(server_of(mixed).kinds)


def test_new_kinds_are_not_served(mixed: Cluster) -> None:
    assert (len(NEW_KINDS), discovered(server_of(mixed))) == (6, [])
    for kind in NEW_KINDS:
        with pytest.raises(NotFound, match="`knarr upgrade finish`"):
            server_of(mixed).local.request("list", kind.group, kind.version, kind.plural)


def test_kubectl_says_why_a_new_kind_is_missing(mixed: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "bundle.yaml"
    file.write_text("{apiVersion: certificates.k8s.io/v1, kind: ClusterTrustBundle, metadata: {name: b}}")
    for arguments in (("get", "clustertrustbundles"), ("apply", "-f", file), ("get", "mutatingadmissionpolicy")):
        done = run(KNARR, *arguments, "--kubeconfig", mixed.kubeconfig)
        assert done.code == 1 and "`knarr upgrade finish`" in done.err, done


@pytest.mark.parametrize("field", HELD)
def test_new_fields_and_values_are_rejected(mixed: Cluster, field: str) -> None:
    with pytest.raises(Invalid, match="until all masters have been upgraded and `knarr upgrade finish`") as rejected:
        mixed.client.create(HELD[field])
    assert f"{field}: Forbidden" in str(rejected.value)


def test_new_defaults_and_status_fields_are_dropped(mixed: Cluster) -> None:
    assert "preventPodSchedulingIfMissing" not in mixed.client.create(manifest("CSIDriver", "plain")).spec
    assert "status" not in mixed.client.create(manifest("CSINode", drivers=[]))
    node = mixed.client.create(manifest("Node") | {"status": {"declaredFeatures": ["Feature"]}})
    assert "declaredFeatures" not in node.status


def test_controllers_work_without_the_new_kinds(mixed: Cluster) -> None:
    mixed.add_nodes(1)
    created = mixed.client.create(stateful_set("plain"))
    assert "maxUnavailable" not in created.spec.updateStrategy.rollingUpdate
    eventually(lambda: mixed.client.get("statefulset", "plain").status.get("readyReplicas") == 1)
    assert mixed.client.patch(created, {"metadata": {"labels": {"a": "b"}}}).metadata.generation == 1
    with pytest.raises(Invalid, match="until all masters"):
        mixed.client.patch(created, {"spec": {"template": {"spec": {"hostnameOverride": "h"}}}})


def test_everything_is_served_once_the_upgrade_is_finished(tmp_path: Path) -> None:
    with mixed_cluster(tmp_path, ()) as cluster:
        server = server_of(cluster)
        server.store.remove_member(next(each["id"] for each in server.store.members()[1] if each["name"] == "old"))
        http = cluster.client.http
        assert http.call("GET", "/knarr/v1/members")["upgrade"]["level"] == 5
        assert http.call("POST", "/knarr/v1/upgrade/finish", body={}) == {
            "previousLevel": 5,
            "level": _core.FEATURE_LEVEL,
        }
        assert "upgrade" not in http.call("GET", "/knarr/v1/members")
        eventually(lambda: len(discovered(server)) == len(NEW_KINDS))
        for each in HELD.values():
            cluster.client.create(each)
        assert cluster.client.get("pod", "a").spec.hostnameOverride == "h"
        service = {"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService"}
        eventually(lambda: server.local.get(service | {"metadata": {"name": "v1.storagemigration.k8s.io"}}))


def test_a_new_cluster_serves_everything_at_once() -> None:
    with Cluster(controllers=()) as cluster:
        server = server_of(cluster)
        assert len(discovered(server)) == len(NEW_KINDS)
        for kind in NEW_KINDS:
            assert server.local.request("list", kind.group, kind.version, kind.plural)["items"] == []

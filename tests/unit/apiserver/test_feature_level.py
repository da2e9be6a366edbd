"""Goal: a kind that the last release does not know is held back until the upgrade is finished. Method: a real server
whose store is kept at feature level 5 by a member that never reports. One built-in kind poses as new."""

import dataclasses
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from unittest.mock import call, patch

import pytest
from knarr import Cluster, _core
from knarr.api import all_kinds
from knarr.apiserver import ApiServer, encoded_kinds
from knarr.errors import NotFound
from knarr.kubectl import held_kinds

from tests.support.clusters import eventually, free_port

NEW_KIND = "StorageVersionMigration"
NEW_RESOURCE = "storagemigration.k8s.io", "v1", "storageversionmigrations"


def kinds_with_a_new_one():
    level = _core.FEATURE_LEVEL
    return [dataclasses.replace(kind, feature_level=level) if kind.kind == NEW_KIND else kind for kind in all_kinds()]


def manifest(kind: str, name: str = "new", **spec: object) -> dict:
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def server_of(cluster: Cluster) -> ApiServer:
    return cluster._running()[0]


@contextmanager
def mixed_cluster(folder: Path) -> Iterator[Cluster]:
    member = {"name": "new", "address": f"127.0.0.1:{free_port('127.0.0.1')}", "tls": None, "invitation": None}
    store = _core.Store.open(folder / "mixed", False, member, 5)
    store.raise_level()
    store.add_member("old", f"127.0.0.1:{free_port('127.0.0.1')}")
    store.close()
    store = _core.Store.open(folder / "mixed", False, member)
    with ExitStack() as stack:
        with (
            patch.object(_core, "Store", **{"open.return_value": store}),
            patch.object(encoded_kinds, "all_kinds", kinds_with_a_new_one),
        ):
            cluster = stack.enter_context(Cluster(controllers=()))
        assert store.standing()["level"] == 5
        yield cluster


@pytest.fixture(scope="module")
def mixed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with mixed_cluster(tmp_path_factory.mktemp("mixed")) as cluster:
        yield cluster


def is_discovered(server: ApiServer) -> bool:
    return any(each["kind"] == NEW_KIND for each in server.kinds)


def test_the_store_is_told_of_masters_that_are_down(mixed: Cluster) -> None:
    metadata = {"name": "down", "labels": {"node-role.kubernetes.io/control-plane": ""}}
    mixed.client.create(manifest("Node") | {"metadata": metadata})
    server = server_of(mixed)
    with patch.object(server._registry, "_store", wraps=server.store) as store:
        eventually(lambda: call(["down"]) in store.expect_masters.call_args_list)
    server.local.request("delete", "", "v1", "nodes", name="down")


def test_python_keeps_no_copy_of_the_compiled_rules(mixed: Cluster) -> None:
    assert "'rule':" not in repr(server_of(mixed).kinds)


def test_a_new_kind_is_not_served(mixed: Cluster) -> None:
    assert not is_discovered(server_of(mixed))
    with pytest.raises(NotFound, match="`knarr upgrade finish`"):
        server_of(mixed).local.request("list", *NEW_RESOURCE)


@pytest.mark.parametrize("word", [NEW_KIND, "storageversionmigrations.storagemigration.k8s.io"])
def test_kubectl_says_why_a_new_kind_is_missing(mixed: Cluster, monkeypatch, word: str) -> None:
    monkeypatch.setattr(held_kinds, "all_kinds", kinds_with_a_new_one)
    assert "`knarr upgrade finish`" in held_kinds.why_held_back(word, lambda path: mixed.client.http.call("GET", path))


def test_what_the_last_release_knows_is_served_at_any_level(mixed: Cluster) -> None:
    pod = manifest("Pod", containers=[{"name": "c", "image": "i"}], hostnameOverride="h")
    assert mixed.client.create(pod).spec.hostnameOverride == "h"
    assert mixed.client.create(manifest("Service", "1st", ports=[{"port": 80}])).metadata.name == "1st"
    assert server_of(mixed).local.request("list", "certificates.k8s.io", "v1", "clustertrustbundles")["items"] == []


def test_everything_is_served_once_the_upgrade_is_finished(tmp_path: Path) -> None:
    with mixed_cluster(tmp_path) as cluster:
        server = server_of(cluster)
        server.store.remove_member(next(each["id"] for each in server.store.members()[1] if each["name"] == "old"))
        http = cluster.client.http
        assert http.call("GET", "/knarr/v1/members")["upgrade"]["level"] == 5
        assert http.call("POST", "/knarr/v1/upgrade/finish", body={}) == {
            "previousLevel": 5,
            "level": _core.FEATURE_LEVEL,
        }
        assert "upgrade" not in http.call("GET", "/knarr/v1/members")
        eventually(lambda: is_discovered(server))
        service = {"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService"}
        eventually(lambda: server.local.get(service | {"metadata": {"name": "v1.storagemigration.k8s.io"}}))


def test_a_new_cluster_serves_everything_at_once() -> None:
    with patch.object(encoded_kinds, "all_kinds", kinds_with_a_new_one), Cluster(controllers=()) as cluster:
        assert is_discovered(server_of(cluster))
        assert server_of(cluster).local.request("list", *NEW_RESOURCE)["items"] == []

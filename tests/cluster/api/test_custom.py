"""Goal: custom kinds are kinds like others: they survive a restart, on the embedded store and on etcd, and garbage
collection, quotas, roles and the deletion of namespaces know their objects. A definition that is deleted takes its
objects with it, and waits for their finalizers. Method: hollow clusters, used with kubectl."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.clusters import KNARR, Cluster, cluster, eventually, run
from tests.support.etcds import etcd


def definition(plural: str = "boats", kind: str = "Boat") -> str:
    schema = {
        "type": "object",
        "properties": {"spec": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
    }
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    spec = {"group": "sea.example", "scope": "Namespaced", "names": {"plural": plural, "kind": kind}}
    return json.dumps(
        {
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": f"{plural}.sea.example"},
            "spec": spec | {"versions": [version]},
        }
    )


def boat(name: str, **metadata: Any) -> str:
    return json.dumps(
        {"apiVersion": "sea.example/v1", "kind": "Boat", "metadata": {"name": name} | metadata, "spec": {"a": 1}}
    )


def define(made: Cluster) -> None:
    made.ok("apply", "-f", "-", stdin=definition())
    made.ok("wait", "--for=condition=Established", "crd/boats.sea.example", "--timeout=120s")


@pytest.mark.parametrize("store", ["embedded", "etcd"])
def test_custom_objects_survive_a_restart(store: str, tmp_path: Path) -> None:
    with etcd(tmp_path / "etcd") as server:
        flags = server.flags if store == "etcd" else ()
        with cluster(tmp_path / "cluster", "127.0.0.51", "hollow", *flags) as made:
            define(made)
            made.ok("create", "-f", "-", stdin=boat("anna"))
            before = made.json("get", "boat", "anna")
            assert made.down().code == 0
            assert run(KNARR, "up", "--detach", "--data-dir", made.data_dir).code == 0
            assert made.json("get", "boat", "anna") == before
            made.ok("create", "-f", "-", stdin=boat("berta"))


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster(tmp_path_factory.mktemp("custom"), "127.0.0.52") as made:
        define(made)
        yield made


def names(made: Cluster, *what: str) -> list[str]:
    return [each["metadata"]["name"] for each in made.json("get", *what)["items"]]


def test_owners_and_dependents_may_be_custom(made: Cluster) -> None:
    made.ok("create", "namespace", "owners")

    def owned(kind: str, name: str, version: str) -> dict[str, Any]:
        uid = made.json("get", kind, name, "-n", "owners")["metadata"]["uid"]
        return {"ownerReferences": [{"apiVersion": version, "kind": kind, "name": name, "uid": uid}]}

    made.ok("create", "-n", "owners", "-f", "-", stdin=boat("ship"))
    tender = boat("tender", **owned("Boat", "ship", "sea.example/v1"))
    made.ok("create", "-n", "owners", "-f", "-", stdin=tender)
    papers = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "papers"} | owned("Boat", "tender", "sea.example/v1"),
    }
    made.ok("create", "-n", "owners", "-f", "-", stdin=json.dumps(papers))
    raft = boat("raft", **owned("ConfigMap", "papers", "v1"))
    made.ok("create", "-n", "owners", "-f", "-", stdin=raft)
    made.ok("delete", "boat", "ship", "-n", "owners")
    eventually(lambda: names(made, "boats", "-n", "owners") == [])
    eventually(lambda: "papers" not in names(made, "configmaps", "-n", "owners"))


def test_a_quota_counts_custom_objects(made: Cluster) -> None:
    made.ok("create", "namespace", "harbour")
    made.ok("create", "quota", "q", "--hard=count/boats.sea.example=1", "-n", "harbour")
    eventually(lambda: made.json("get", "quota", "q", "-n", "harbour").get("status", {}).get("used"))
    made.ok("create", "-n", "harbour", "-f", "-", stdin=boat("one"))
    refused = made.fails("create", "-n", "harbour", "-f", "-", stdin=boat("two"))
    assert "exceeded quota: q, requested: count/boats.sea.example=1, used: count/boats.sea.example=1" in refused
    made.ok("delete", "boat", "one", "-n", "harbour")
    eventually(lambda: made.kubectl("create", "-n", "harbour", "-f", "-", stdin=boat("two")).code == 0)


def test_roles_know_custom_kinds(made: Cluster) -> None:
    made.ok("create", "role", "sailor", "--verb=get,list", "--resource=boats.sea.example")
    made.ok("create", "rolebinding", "sailor", "--role=sailor", "--user=eva")
    assert made.ok("auth", "can-i", "list", "boats", "--as=eva").strip() == "yes"
    assert made.kubectl("auth", "can-i", "delete", "boats", "--as=eva").out.strip() == "no"
    assert made.ok("get", "boats", "--as=eva") == ""
    assert 'cannot create resource "boats"' in made.fails("create", "-f", "-", "--as=eva", stdin=boat("x"))


def test_a_namespace_takes_its_custom_objects_with_it(made: Cluster) -> None:
    made.ok("create", "namespace", "wreck")
    made.ok("create", "-n", "wreck", "-f", "-", stdin=boat("held", finalizers=["sea.example/hold"]))
    made.ok("delete", "namespace", "wreck", "--wait=false")
    eventually(lambda: "deletionTimestamp" in made.json("get", "boat", "held", "-n", "wreck")["metadata"])

    def told() -> bool:
        conditions = made.json("get", "namespace", "wreck")["status"].get("conditions", [])
        left = {each["type"]: each["message"] for each in conditions if each["status"] == "True"}
        assert (
            left.get("NamespaceContentRemaining")
            == "Some resources are remaining: boats.sea.example has 1 resource instances"
        )
        return True

    eventually(told)
    made.ok("patch", "boat", "held", "-n", "wreck", "--type=merge", "-p", '{"metadata":{"finalizers":null}}')
    eventually(lambda: made.kubectl("get", "namespace", "wreck").code != 0)


def test_a_definition_takes_its_objects_with_it(tmp_path: Path) -> None:
    with cluster(tmp_path, "127.0.0.53") as made:
        define(made)
        made.ok("create", "-f", "-", stdin=boat("free"))
        made.ok("create", "-f", "-", stdin=boat("held", finalizers=["sea.example/hold"]))
        made.ok("delete", "crd", "boats.sea.example", "--wait=false")
        eventually(lambda: names(made, "boats") == ["held"])
        found = made.json("get", "crd", "boats.sea.example")
        assert found["metadata"]["finalizers"] == ["customresourcecleanup.apiextensions.k8s.io"]
        states = {each["type"]: each["status"] for each in found["status"]["conditions"]}
        assert states == {"NamesAccepted": "True", "Established": "True", "Terminating": "True"}
        refused = made.fails("create", "-f", "-", stdin=boat("late"))
        assert "create not allowed while custom resource definition is terminating" in refused
        made.ok("patch", "boat", "held", "--type=merge", "-p", '{"metadata":{"finalizers":null}}')
        eventually(lambda: made.kubectl("get", "crd", "boats.sea.example").code != 0)
        eventually(lambda: made.kubectl("get", "--raw", "/apis/sea.example/v1/boats").code != 0)
        # the same name may come back, without the old objects
        define(made)
        assert names(made, "boats") == []

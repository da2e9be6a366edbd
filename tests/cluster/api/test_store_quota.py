"""Goal: a cluster with a full store restarts, takes hosts and is cleaned up, and its masters agree on the quota.
Method: hollow hosts with the smallest quota, on the embedded store and on etcd."""

from pathlib import Path
from typing import Any

from tests.cluster.hosts.test_masters import Group, group, voters
from tests.support import etcds
from tests.support.clusters import KNARR, Cluster, cluster, eventually, run

__all__ = ["group"]
MIB = 1 << 20
RUNAWAY = "/api/v1/namespaces/runaway"


def quota(host: Cluster) -> dict[str, Any]:
    return dict(host.http("GET", "/knarr/v1/members")[1]["quota"])


def create(host: Cluster, size: int = 900_000) -> int:
    body = {"metadata": {"generateName": "x-"}, "data": {"a": "x" * size}}
    return host.http("POST", f"{RUNAWAY}/configmaps", body)[0]


def pods(host: Cluster, namespace: str) -> list[str]:
    return [each["status"]["phase"] for each in host.http("GET", f"/api/v1/namespaces/{namespace}/pods")[1]["items"]]


def test_a_store_above_its_quota_restarts_takes_hosts_and_is_cleaned_up(group: Group) -> None:
    first = group.of("m1")
    first.ok("create", "namespace", "runaway")
    for namespace in ("default", "runaway"):
        first.ok("create", "deployment", "web", "--image=web", "--replicas=2", "-n", namespace)
    eventually(lambda: pods(first, "default") == pods(first, "runaway") == ["Running"] * 2)
    assert {create(first) for _ in range(45)} == {201}
    assert first.down().code == 0
    first.flags = ("--store-quota", "16Mi")
    assert first.up().code == 0
    assert "the store is full" in first.fails("create", "configmap", "new")

    token = run(KNARR, "token", "create", "--master", "--data-dir", first.data_dir)
    group.told["new"] = token.out.strip()
    joined = group.join("m2", "--master", token="new")
    assert joined.code == 0, joined
    second = group.of("m2")
    eventually(lambda: voters(first) == {"m1", "m2"} and quota(second)["quota_bytes"] == 16 * MIB)
    second.ok("wait", "--for=condition=Ready", "node/m2")
    assert create(second, 1) == 503

    second.ok("scale", "deployment/web", "--replicas=0")
    eventually(lambda: not pods(second, "default"))
    second.ok("delete", "namespace", "runaway")
    second.ok("create", "configmap", "new")

    left = run(KNARR, "leave", "--data-dir", first.data_dir)
    assert left.code == 0, left
    eventually(lambda: quota(second)["master"] == "m2" and quota(second)["quota_bytes"] > 16 * MIB)


def test_the_quota_applies_on_etcd(tmp_path: Path) -> None:
    with (
        etcds.etcd(tmp_path / "etcd") as etcd,
        cluster(tmp_path, "127.0.0.1", "hollow", *etcd.flags, "--store-quota", "16Mi") as host,
    ):
        host.ok("create", "namespace", "runaway")
        assert [create(host) for _ in range(20)] == [201] * 19 + [503]
        assert f"knarr_store_quota_bytes {16 * MIB}" in host.http("GET", "/metrics")[1]
        host.ok("delete", "namespace", "runaway")
        host.ok("create", "configmap", "new")

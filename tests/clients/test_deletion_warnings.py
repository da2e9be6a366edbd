"""Goal: a plan says whether the bin would keep a claim's data, and a deletion says how many objects go with a CRD.
Method: a cluster with hollow nodes, whose answers about their bins are made up."""

import io
from unittest.mock import AsyncMock

import pytest
from knarr import Cluster, kubectl
from knarr.cli.plan_commands import run as plan_command
from knarr.kubectl.resource import data_at_stake
from knarr.volumes import bin_forecast

from tests.support import plans
from tests.support.polling import DEADLINE_SECONDS


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as cluster:
        cluster.add_nodes(1)
        database = plans.database("db")
        database["spec"]["persistentVolumeClaimRetentionPolicy"] = {"whenDeleted": "Delete"}
        cluster.client.apply(database)
        cluster.client.wait("statefulset/db", timeout=DEADLINE_SECONDS)
        yield cluster


@pytest.fixture(autouse=True)
def kubeconfig(cluster, monkeypatch):
    monkeypatch.setenv("KUBECONFIG", str(cluster.kubeconfig))


@pytest.mark.parametrize("asks", [True, False])
def test_the_deletion_of_a_crd_with_objects_asks_on_a_terminal(cluster, monkeypatch, capsys, asks):
    schema = {"openAPIV3Schema": {"type": "object"}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    group = f"{'asks' if asks else 'script'}.example.org"
    spec = {"group": group, "scope": "Cluster", "names": {"plural": "boats", "kind": "Boat"}, "versions": versions}
    header = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
    cluster.client.apply(header | {"metadata": {"name": f"boats.{group}"}, "spec": spec})
    cluster.client.wait(f"crd/boats.{group}", timeout=DEADLINE_SECONDS)
    for name in ("a", "b"):
        cluster.client.apply({"apiVersion": f"{group}/v1", "kind": "Boat", "metadata": {"name": name}})
    monkeypatch.setattr(data_at_stake, "is_interactive", lambda: asks)
    monkeypatch.setattr("sys.stdin", io.StringIO("n\n"))
    assert kubectl.main(["delete", "crd", f"boats.{group}"], "knarr") == int(asks)
    assert (f"boats.{group} has 2 objects" in capsys.readouterr().err) == asks
    if asks:
        assert len(cluster.client.list(f"boats.{group}")) == 2


@pytest.mark.parametrize(
    ("has_bin", "expected"),
    [(True, "goes to the node's bin for a while"), (False, "deleted for good"), (None, "which is not known")],
)
def test_a_plan_promises_the_bin_only_if_it_would_keep_the_data(monkeypatch, capsys, has_bin, expected):
    monkeypatch.setattr(bin_forecast, "_has_bin", AsyncMock(return_value=has_bin))
    assert plan_command(["delete", "statefulset", "db"]) == 2
    assert expected in " ".join(capsys.readouterr().out.split())

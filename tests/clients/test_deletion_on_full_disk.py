"""Goal: a plan, a deletion and the server say when a full disk would push a claim's data out of the bin at once, and a
deletion says how many objects go with a CRD. Method: a cluster with hollow nodes, whose answers about disks are made
up."""

from __future__ import annotations

import io

import pytest
from knarr import Cluster, kubectl
from knarr.apiserver import bin_warnings
from knarr.cli.plan_commands import run as plan_command
from knarr.client import bin_forecast
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import load_kubeconfig
from knarr.client.wire import Blocking, finish
from knarr.kubectl.resource import data_at_stake

from tests.support import plans
from tests.support.polling import DEADLINE_SECONDS

TOO_FULL = "its data is deleted for good, because the disk on"
NOT_KNOWN = "is nearly full, which is not known"


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as cluster:
        cluster.add_nodes(1)
        for name, policy in (("db", "Delete"), ("keeper", "Retain")):
            database = plans.database(name)
            database["spec"]["persistentVolumeClaimRetentionPolicy"] = {"whenDeleted": policy, "whenScaled": policy}
            cluster.client.apply(database)
            cluster.client.wait(f"statefulset/{name}", timeout=DEADLINE_SECONDS)
        yield cluster


@pytest.fixture
def disk(cluster, monkeypatch):
    """The node's answer, which a test may change."""
    volumes = [{"name": each.metadata.name, "is_disk_low": True} for each in cluster.client.list("pv")]
    inventory = {"has_bin": True, "volumes": volumes}

    async def read(_client, _host):
        return inventory

    monkeypatch.setattr(bin_forecast, "_read_inventory", read)
    monkeypatch.setattr(bin_warnings.BinWarnings, "_inventory", lambda _self, _host, _deadline: inventory)
    monkeypatch.setenv("KUBECONFIG", str(cluster.kubeconfig))
    return inventory


@pytest.mark.parametrize(
    "command", ["delete pvc data-db-0", "delete pvc --all", "delete statefulset db", "scale sts db --replicas=0"]
)
def test_a_deletion_on_a_terminal_asks_first(cluster, disk, monkeypatch, capsys, command):
    monkeypatch.setattr(data_at_stake, "is_interactive", lambda: True)
    monkeypatch.setattr("sys.stdin", io.StringIO("n\n"))
    assert kubectl.main(command.split(), "knarr") == 1
    assert f"warning: claim default/data-db-0: {TOO_FULL}" in capsys.readouterr().err
    for name in ("pvc/data-db-0", "statefulset/db"):
        assert "deletionTimestamp" not in cluster.client.get(name)["metadata"]
    assert cluster.client.get("statefulset/db").spec.replicas == 1


@pytest.mark.parametrize("asks", [True, False])
def test_the_deletion_of_a_crd_with_objects_asks_on_a_terminal(cluster, disk, monkeypatch, capsys, asks):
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


def test_a_script_is_warned_and_goes_on_and_a_deletion_without_claims_is_quiet(cluster, disk, capsys):
    assert kubectl.main(["delete", "statefulset", "keeper"], "knarr") == 0
    assert capsys.readouterr().err == ""
    assert kubectl.main(["delete", "pvc", "data-keeper-0"], "knarr") == 0
    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith(f"warning: claim default/data-keeper-0: {TOO_FULL}")


CLAIMS = "/api/v1/namespaces/default/persistentvolumeclaims"
STATEFUL_SET = "/apis/apps/v1/namespaces/default/statefulsets/db"


def warnings_of_server(cluster, path, **options):
    http = HttpClient(load_kubeconfig(str(cluster.kubeconfig)), wire=Blocking())
    try:
        finish(http.call("DELETE", path, None, {"dryRun": ["All"], **options}))
        return http.transport.warnings()
    finally:
        http.transport.close()


@pytest.mark.parametrize("path", [f"{CLAIMS}/data-db-0", CLAIMS, STATEFUL_SET])
def test_the_server_warns_any_client_of_a_full_disk_only(cluster, disk, path):
    assert warnings_of_server(cluster, path)[0].startswith(f"claim default/data-db-0: {TOO_FULL}")
    assert bool(warnings_of_server(cluster, path, propagationPolicy="Orphan")) == (path != STATEFUL_SET)
    disk["volumes"] = []
    assert not warnings_of_server(cluster, path)


def test_the_server_says_when_it_could_not_check_the_disk(cluster, disk, monkeypatch):
    disk.clear()
    monkeypatch.setattr(bin_warnings, "_WAIT_SECONDS", 0)
    [warning] = warnings_of_server(cluster, STATEFUL_SET)
    assert warning.startswith("claim default/data-db-0: ")
    assert warning.endswith(NOT_KNOWN)
    cluster.client.apply(plans.database("unsure"))
    cluster.client.wait("statefulset/unsure", timeout=DEADLINE_SECONDS)
    with pytest.warns(UserWarning, match=f"^claim default/data-unsure-0: .*{NOT_KNOWN}"):
        cluster.client.delete("pvc/data-unsure-0")


def test_a_node_without_a_disk_causes_no_warning(cluster, monkeypatch):
    monkeypatch.setattr(bin_warnings, "_WAIT_SECONDS", DEADLINE_SECONDS)
    assert not warnings_of_server(cluster, STATEFUL_SET)


def test_the_python_client_warns_of_the_claims_of_a_namespace(cluster, disk):
    client = cluster.client
    client.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "doomed"}})
    client.apply(plans.database("db"), namespace="doomed")
    client.wait("statefulset/db", namespace="doomed", timeout=DEADLINE_SECONDS)
    disk["volumes"] += [{"name": each.metadata.name, "is_disk_low": True} for each in client.list("pv")]
    client.delete("statefulset/db", namespace="doomed")  # Its claim stays, so there is no warning.
    with pytest.warns(UserWarning, match=f"^claim doomed/data-db-0: {TOO_FULL}") as caught:
        client.delete("namespace/doomed")
    assert [each.filename for each in caught] == [__file__]


def test_a_deletion_succeeds_even_if_its_warning_fails(cluster, disk):
    disk["volumes"] = None
    assert not warnings_of_server(cluster, f"{CLAIMS}/data-db-0")


@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        ({}, TOO_FULL),
        ({"volumes": []}, "goes to the node's bin for a while"),
        ({"has_bin": False}, "is switched off"),
        (None, NOT_KNOWN),
    ],
)
def test_a_plan_promises_the_bin_only_if_it_would_keep_the_data(disk, capsys, answer, expected):
    if answer is None:
        disk.clear()
    else:
        disk.update(answer)
    assert plan_command(["delete", "statefulset", "db"]) == 2
    assert expected in " ".join(capsys.readouterr().out.split())

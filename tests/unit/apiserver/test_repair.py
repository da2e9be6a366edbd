"""Goal: a repair creates what is missing and nothing else. Method: checks by hand, against a server in this process
whose own checks are off."""

from collections.abc import Iterator
from ipaddress import ip_network
from unittest.mock import patch

import pytest
from knarr import Cluster
from knarr.apiserver import ApiServer
from knarr.apiserver.bootstrap.objects import kept_objects
from knarr.apiserver.bootstrap.repair import Repairer
from knarr.apiserver.leader_tasks import LeaderTasks

OTHER_CLASS = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "example.com/disk"}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with patch.object(LeaderTasks, "_is_check_due", return_value=False), Cluster(controllers=()) as made:
        yield made


def server_of(cluster: Cluster) -> ApiServer:
    assert cluster._server is not None
    return cluster._server


def repairer_of(cluster: Cluster, *disabled: str) -> Repairer:
    server, services = server_of(cluster), cluster.client.get("servicecidr/kubernetes")["spec"]["cidrs"][0]
    return Repairer(server.machinery, server.local, kept_objects(ip_network(services), 6443, disabled, False), {})


def writes_of_two_checks(cluster: Cluster, repairer: Repairer) -> list[str]:
    local = server_of(cluster).local
    with patch.object(local, "request", wraps=local.request) as request:
        repairer.check()
        assert all(each.args[0] == "get" for each in request.call_args_list), "a replacement may be on its way"
        repairer.check()
    return [each.kwargs["body"]["metadata"]["name"] for each in request.call_args_list if each.args[0] != "get"]


def test_nothing_is_written_while_nothing_is_missing(cluster: Cluster) -> None:
    cluster.client.patch("clusterrole/knarr:node", {"rules": []})
    assert writes_of_two_checks(cluster, repairer_of(cluster)) == []


def test_the_objects_of_parts_that_are_off_stay_away(cluster: Cluster) -> None:
    for name in ("service/kube-dns", "clusterrole/knarr:metrics-reader", "storageclass/local-path"):
        cluster.client.delete(name, namespace="kube-system")
    assert writes_of_two_checks(cluster, repairer_of(cluster, "dns", "metrics", "local-path")) == []
    assert writes_of_two_checks(cluster, repairer_of(cluster)) == ["knarr:metrics-reader", "kube-dns", "local-path"]


def test_the_default_class_stays_away_beside_another_one(cluster: Cluster) -> None:
    cluster.client.create(OTHER_CLASS | {"metadata": {"name": "other"}})
    cluster.client.delete("storageclass/local-path")
    assert writes_of_two_checks(cluster, repairer_of(cluster)) == []


def test_a_rejected_object_holds_up_no_other_and_is_logged_once(
    cluster: Cluster, own_caplog: pytest.LogCaptureFixture
) -> None:
    server = server_of(cluster)
    wanted = [{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}} for name in ("Invalid", "fine")]
    repairer = Repairer(server.machinery, server.local, wanted, {})
    for _ in range(3):
        repairer.check()
    assert own_caplog.messages == ["could not create a deleted object again", "created a deleted object again"]
    assert not repairer.is_urgent

"""Goal: a write takes effect for the next request, however late the work in the background is. Method: a server
without controllers; the test plays the late one."""

import json
from collections.abc import Iterator

import pytest
from knarr import Cluster
from knarr.client import Invalid

from tests.cluster.api.test_custom import boat, definition


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(controllers=()) as made:
        yield made


def test_only_a_users_ip_address_reserves_a_cluster_ip(cluster: Cluster) -> None:
    def reuse(address: str, labels: dict[str, str]) -> None:
        spec = {"parentRef": {"resource": "services", "namespace": "default", "name": "deleted"}}
        metadata = {"name": address, "labels": labels}
        cluster.client.create(
            {"apiVersion": "networking.k8s.io/v1", "kind": "IPAddress", "metadata": metadata, "spec": spec}
        )
        service = {"metadata": {"generateName": "s-"}, "spec": {"clusterIP": address, "ports": [{"port": 80}]}}
        assert cluster.client.create({"apiVersion": "v1", "kind": "Service", **service}).spec.clusterIP == address

    with pytest.raises(Invalid, match="already allocated"):
        reuse("10.96.7.7", {})
    # the controller has seen a Service that has been deleted since
    reuse("10.96.7.8", {"ipaddress.kubernetes.io/managed-by": "ipallocator.k8s.io"})


def test_a_client_finds_a_kind_right_after_creating_its_crd(cluster: Cluster) -> None:
    cluster.client.create(json.loads(definition()))
    assert cluster.client.create(json.loads(boat("first"))).kind == "Boat"

"""Goal: the server fills in fields as Kubernetes does. Method: writes to a server without controllers."""

from contextlib import closing

import pytest
from knarr.testing.cluster import Cluster

from tests.api.teams import named
from tests.support.targets import Target


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    directory = tmp_path_factory.mktemp("fields")
    with Cluster(directory, controllers=()) as cluster, closing(Target(cluster.kubeconfig, directory)) as target:
        yield target


def test_only_a_dry_run_creates_an_object_with_a_resource_version(server):
    path, copy = "/api/v1/namespaces/default/configmaps", {"metadata": {"name": "copy", "resourceVersion": "7"}}
    assert server.post(f"{path}?dryRun=All", copy)["metadata"]["resourceVersion"] == "7"
    assert server.http("POST", path, copy).code == 500


def test_a_volume_has_the_time_of_its_last_change_of_phase(server):
    spec = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/data"}}
    volume = server.post("/api/v1/persistentvolumes", named("v", spec=spec))
    created, earlier = volume["metadata"]["creationTimestamp"], "2020-01-01T00:00:00Z"
    assert volume["status"] == {"phase": "Pending", "lastPhaseTransitionTime": created}

    def time_after(**status):
        assert (
            server.http("PUT", "/api/v1/persistentvolumes/v/status", named("v", spec=spec, status=status)).code == 200
        )
        return server.get("/api/v1/persistentvolumes/v")["status"]["lastPhaseTransitionTime"]

    assert time_after(phase="Available", lastPhaseTransitionTime=earlier) == earlier
    assert time_after(phase="Available") == earlier
    assert time_after(phase="Released", lastPhaseTransitionTime=earlier) >= created


@pytest.mark.parametrize("path", ["/api/v1/namespaces", "/api/v1/namespaces/default", "/api/v1/nodes/absent"])
@pytest.mark.parametrize("accept", ["application/json", "application/json;as=Table;v=v1;g=meta.k8s.io"])
@pytest.mark.parametrize("certified", [True, False])
def test_json_ends_with_one_newline(server, path, accept, certified):
    assert server.http("GET", path, headers={"Accept": accept}, certified=certified).body.endswith(b"}\n")

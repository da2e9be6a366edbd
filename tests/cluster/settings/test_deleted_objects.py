"""Goal: what knarr needs in the API comes back when it is deleted, and `status` speaks up while a deleted claim can
still be saved. Method: one hollow master, on which the tests delete as a careless owner would."""

import json
from collections.abc import Iterator

import pytest
from knarr.agent.images import sync
from knarr.cluster.roles.record_keeper import RECORDS

from tests.cluster.diagnosis.manifests import claim, item, mounting, pod
from tests.support.clusters import KNARR, Cluster, cluster, eventually, run

SYSTEM = "/api/v1/namespaces/kube-system"
KINDS = (
    "clusterroles,clusterrolebindings,roles,rolebindings,flowschemas,prioritylevelconfigurations,apiservices,"
    "storageclasses,servicecidrs,services,endpoints,endpointslices,configmaps,serviceaccounts"
)


@pytest.fixture(scope="module")
def master(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster(tmp_path_factory.mktemp("deleted"), "127.0.57.1") as made:
        yield made


def test_a_deleted_claim_fails_status_until_its_volume_is_retained(master: Cluster) -> None:
    spec = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/tmp/none"}}
    volume = item("v1", "PersistentVolume", "disk", spec | {"persistentVolumeReclaimPolicy": "Delete"})
    master.http("POST", "/api/v1/persistentvolumes", volume)
    master.http("POST", "/api/v1/namespaces/default/persistentvolumeclaims", claim(""))
    user = pod(**mounting({"persistentVolumeClaim": {"claimName": "data"}}))
    eventually(lambda: master.http("POST", "/api/v1/namespaces/default/pods", user)[0] == 201)
    eventually(lambda: master.http("GET", "/api/v1/namespaces/default/pods/web")[1]["spec"].get("nodeName"))
    master.ok("delete", "pvc/data", "--wait=false")
    done = run(KNARR, "status", "--data-dir", master.data_dir)
    assert done.code == 1 and "the claim default/data was deleted while pod web uses it" in done.out
    assert "PersistentVolumeClaim data is being deleted, and its data goes when its pods do" in done.err
    patch = done.err.partition("knarr patch pv disk -p '")[2].partition("'")[0]
    master.ok("patch", "pv/disk", "-p", patch)
    done = run(KNARR, "status", "--data-dir", master.data_dir)
    assert done.code == 0 and "its volume is retained" in done.out


@pytest.mark.parametrize("name", RECORDS)
def test_a_record_comes_back_with_its_content(master: Cluster, name: str) -> None:
    assert sync.LIST in RECORDS
    path = f"{SYSTEM}/{RECORDS[name].plural}"
    master.http("POST", path, {"metadata": {"name": name}})
    master.ok("patch", RECORDS[name].plural, name, "-n", "kube-system", "-p", json.dumps({"data": {"kept": "eA=="}}))
    assert master.http("DELETE", f"{path}/{name}")[0] == 200
    eventually(lambda: master.http("GET", f"{path}/{name}")[1].get("data", {}).get("kept") == "eA==")


def test_everything_comes_back_and_the_cluster_works(master: Cluster) -> None:
    def names() -> set[tuple[str, str, str]]:
        found = [
            each for each in master.json("get", KINDS, "-A")["items"] if "deletionTimestamp" not in each["metadata"]
        ]
        kept = [each for each in found if "generateName" not in each["metadata"]]
        return {(each["kind"], each["metadata"].get("namespace", ""), each["metadata"]["name"]) for each in kept}

    master.ok("create", "deployment", "before", "--image=web")
    master.ok("rollout", "status", "deployment/before")
    before = names()
    master.ok("delete", "namespace/kube-node-lease", "--wait=false")
    master.ok("delete", KINDS, "--all", "-A", "--wait=false")
    eventually(lambda: not before - names(), step=2)
    master.ok("create", "deployment", "after", "--image=web")
    master.ok("create", "service", "clusterip", "after", "--tcp=80")
    master.ok("rollout", "status", "deployment/after")
    eventually(lambda: master.http("GET", "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases")[1]["items"])
    assert "clusterroles/knarr:node" in (master.data_dir / "logs" / "server.log").read_text()

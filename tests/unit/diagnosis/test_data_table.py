"""Goal: a row says what a path leads to, and two tables differ only where a workload loses data. Method: hand-written
objects."""

from typing import Any

import pytest
from knarr.diagnosis.data_table import changed_rows, data_table
from knarr.values import merged

from tests.unit.undo.stories import new, terminating, with_uid

LOCAL = {"pv.kubernetes.io/provisioned-by": "knarr.dev/local-path", "knarr.dev/backup-result": '{"id": "0b"}'}
CLAIM = new("PersistentVolumeClaim", "data", spec={"volumeName": "pvc-1"})
OF_CLAIM = {"persistentVolumeClaim": {"claimName": "data"}}
OF_HOST = {"hostPath": {"path": "/srv"}}


def local_volume(host: str = "host1") -> Any:
    affinity = {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"operator": "In", "values": [host]}]}]}}
    spec = {"nodeAffinity": affinity, "local": {"path": "/volumes/pvc-1"}}
    return new("PersistentVolume", "pvc-1", metadata={"annotations": LOCAL}, spec=spec)


def csi_volume(name: str, handle: str) -> Any:
    return new("PersistentVolume", name, spec={"csi": {"driver": "csi.example.com", "volumeHandle": handle}})


def pod_spec(source: Any, **mount: str) -> Any:
    container = {"name": "main", "image": "db", "volumeMounts": [{"name": "data", "mountPath": "/data", **mount}]}
    return {"containers": [container], "volumes": [{"name": "data", **source}] if source else []}


def web(source: Any = OF_CLAIM, replicas: int = 1, **mount: str) -> Any:
    return new("Deployment", "web", spec={"replicas": replicas, "template": {"spec": pod_spec(source, **mount)}})


def running(source: Any, pod: str = "a", node: str = "host1") -> list[Any]:
    replica_set = new("ReplicaSet", "web-1", web(source), spec=web(source)["spec"])
    return [web(source), replica_set, new("Pod", pod, replica_set, spec=pod_spec(source) | {"nodeName": node})]


def test_a_claim_leads_to_its_volume_node_backup_and_bin_entry() -> None:
    table = data_table([*running(OF_CLAIM), CLAIM, local_volume()], bin_entries={"pvc-1": "0a@host1"})
    [(path, row)] = table.items()
    assert (str(path.workload), path.container, path.path) == ("Deployment shop/web", "main", "/data")
    assert (row.volume, row.nodes, row.backup.id, row.bin_entry) == ("pvc-1", {"host1"}, "0b", "0a@host1")


def test_each_pod_of_a_stateful_set_has_its_own_row() -> None:
    spec = {"replicas": 2, "ordinals": {"start": 3}, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]}
    stateful_set = new("StatefulSet", "db", spec=spec | {"template": {"spec": pod_spec(None)}})
    table = data_table([stateful_set, merged(CLAIM, {"metadata": {"name": "data-db-3"}})])
    found = [(path.ordinal, row.claim, row.claim_state, row.is_from_template) for path, row in table.items()]
    assert found == [(3, "data-db-3", "bound", True), (4, "data-db-4", "absent", True)]


def test_a_volume_of_an_image_counts_unless_a_mount_has_exactly_its_path() -> None:
    table = data_table([web(), CLAIM], image_volumes={"db": ["/data/", "/data/inner"]})
    assert {path.path: row.is_lasting for path, row in table.items()} == {"/data": True, "/data/inner": False}


SAME = {
    "a moved volume": ([web(), CLAIM, local_volume()], [web(), CLAIM, local_volume("host2")]),
    "a claim that came back": ([web(), CLAIM, local_volume()], [web(), with_uid(CLAIM), with_uid(local_volume())]),
    "a slash after the path": ([web(), CLAIM], [web(mountPath="/data/"), CLAIM]),
    "a claim that had no volume": ([web(), CLAIM | {"spec": {}}], [web(), CLAIM]),
    "a ConfigMap": ([web({"configMap": {"name": "a"}})], []),
    "other names for one disk": (
        [web(), CLAIM, csi_volume("pvc-1", "disk")],
        [web(), CLAIM | {"spec": {"volumeName": "pvc-2"}}, csi_volume("pvc-2", "disk")],
    ),
    "a new pod on the same host": (running(OF_HOST), running(OF_HOST, "b")),
    "a pod that stays with its emptyDir": (running({"emptyDir": {}}), running({"emptyDir": {}})),
}
CHANGED = {
    "another path": ([web(), CLAIM], [web(mountPath="/date"), CLAIM]),
    "another subPath": ([web(), CLAIM], [web(subPath="a"), CLAIM]),
    "no pods": ([web(), CLAIM], [web(replicas=0), CLAIM]),
    "a deleted claim": ([web(), CLAIM], [web()]),
    "a claim that is being deleted": ([web(), CLAIM], [web(), terminating(CLAIM)]),
    "another volume": ([web(), CLAIM], [web(), CLAIM | {"spec": {"volumeName": "pvc-2"}}]),
    "one name for other disks": ([web(), CLAIM, csi_volume("pvc-1", "a")], [web(), CLAIM, csi_volume("pvc-1", "b")]),
    "an emptyDir for a claim": ([web(), CLAIM], [web({"emptyDir": {}}), CLAIM]),
    "a pod on another host": (running(OF_HOST), running(OF_HOST, "b", "host2")),
    "a new pod with an emptyDir": (running({"emptyDir": {}}), running({"emptyDir": {}}, "b")),
}


@pytest.mark.parametrize("name", [*SAME, *CHANGED])
def test_tables_differ_only_where_a_path_loses_its_data(name: str) -> None:
    before, after = map(data_table, (SAME | CHANGED)[name])
    assert [path.path for path, _, _ in changed_rows(before, after)] == ["/data"] * (name in CHANGED)

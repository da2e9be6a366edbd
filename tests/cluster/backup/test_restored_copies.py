"""Goal: a restored copy does nothing as its original, and a restore names what it leaves behind. Method: the snapshot
of a hollow master is restored beside it, on loopback addresses."""

import json
import re
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from knarr.cluster import startup
from knarr.cluster.backup import snapshot_file
from knarr.cluster.config import load, resolve_config
from knarr.cluster.hosts import restored_copy
from knarr.cluster.identity import cluster_id
from knarr.ingress.settings import NAMESPACE, SETTINGS, IngressSettings
from knarr.volumes.disk.local_volumes import LocalVolumes, Record

from tests.cluster.hosts.test_recovery import NET, Host, cluster_of
from tests.support.clusters import KNARR, eventually, run
from tests.support.etcds import etcd

VOLUME = {"capacity": {"storage": "1Mi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/nowhere"}}


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Host]:
    """Its snapshot is the file `backup` beside its data directory."""
    folder = tmp_path_factory.mktemp("original")
    with cluster_of(folder, 80, "m1") as (host,):
        ingress = IngressSettings(acme_email="owner@example.com").to_config_map()
        for path, body in (
            ("namespaces", {"metadata": {"name": NAMESPACE}}),
            (f"namespaces/{NAMESPACE}/configmaps", ingress),
            ("persistentvolumes", {"metadata": {"name": "pvc-saved"}, "spec": VOLUME}),
            ("nodes", {"metadata": {"name": "held", "finalizers": ["example.com/hold"]}}),
        ):
            assert host.http("POST", f"/api/v1/{path}", body)[0] == 201
        host.do("snapshot", "save", folder / "backup")
        yield host


def restore_beside(original: Host, name: str, number: int, *flags: str) -> tuple[Host, str]:
    host = replace(original, data_dir=original.data_dir.with_name(name), address=f"{NET}.{number}", node=name)
    host.port += 3 * (number - 80)
    own = ("--node-name", name, "--node-ip", host.address, "--port", str(host.port), "--runtime", "hollow")
    done = host.knarr("snapshot", "restore", original.data_dir.with_name("backup"), *own, *flags)
    assert done.code == 0, done.err
    return host, done.err


def test_a_copy_has_its_own_id_and_neither_the_nodes_nor_acme(original: Host, tmp_path: Path) -> None:
    copy, said = restore_beside(original, "spare", 81)
    original_id, copy_id = (cluster_id(load(str(each.data_dir))) for each in (original, copy))
    assert f"this is a copy of cluster {original_id}, with the id {copy_id}" in said and copy_id != original_id
    copy.do("up", "--detach")
    assert copy.has("precious") and copy.ok("get", "nodes", "-o", "name") == "node/spare\n"
    assert IngressSettings.parse(copy.json("get", "configmap", SETTINGS, "-n", NAMESPACE)).acme_email == ""
    assert f"cluster id  {copy_id}" in eventually(lambda: copy.do("status"))
    assert original.address not in copy.ok("get", "endpoints,endpointslices", "-o", "json")
    assert original.json("get", "node", "m1") and not copy.group["founded"]

    names = [Path(each.do("snapshot", "save").partition(": ")[0]) for each in (original, copy)]
    for file in names:
        (tmp_path / file.name).hardlink_to(file)
    assert "backups of 2 clusters" in run(KNARR, "snapshot", "list", tmp_path).err
    assert json.loads(copy.do("snapshot", "status", names[1]))["clusterId"] == copy_id
    assert f"is of cluster {copy_id}" in original.refuses("snapshot", "restore", names[1])
    copy.do("down")


def test_a_copy_leaves_the_originals_settings_alone_even_with_its_file(tmp_path: Path) -> None:
    file, directory = tmp_path / "config.yaml", str(tmp_path / "data")
    saved = {
        "api_address": "192.0.2.200",
        "load_balancer_pool": ["192.0.2.201-192.0.2.209"],
        "control_plane_endpoint": "api.example.com:6443",
        "logs_forward": ["http://logs.example.com:4318"],
    }
    own = {"node_ip": "127.0.0.1", "logs_store": "http://other.example.com:9428"}
    own |= {"volume_backup_dir": "/mnt/volumes", "volume_backup_schedule_cron": "@every 1h"}
    file.write_text(json.dumps({name.replace("_", "-"): value for name, value in (saved | own).items()}))
    given = startup.merge_settings(directory, str(file), {}, print).values
    saved["logs_store"] = "http://logs.example.com:9428"
    restored_copy.settings_of_copy(resolve_config(directory, given), saved, given, print).save()

    config = startup.configure(startup.merge_settings(directory, str(file), {}, print), print)
    assert [name for name in saved if getattr(config, name)] == ["logs_store"]
    assert config.volume_backup_schedule_cron == "none"


def test_a_copy_is_made_on_request_while_the_original_is_off(original: Host) -> None:
    backup = original.data_dir.with_name("backup")
    original.do("down")
    assert "not a place for a copy" in original.refuses("snapshot", "restore", backup, "--as-copy")
    spare = ("--data-dir", backup.with_name("trial"), "--node-ip", f"{NET}.82", "--runtime", "hollow")
    assert "add --as-copy" in run(KNARR, "snapshot", "restore", backup, *spare).err
    copy, said = restore_beside(original, "trial", 82, "--as-copy")
    assert "this is a copy" in said and json.loads((copy.data_dir / "group.json").read_bytes())["former"] == []


def test_a_restore_names_the_volumes_that_the_snapshot_lacks(original: Host) -> None:
    backup, volumes = original.data_dir.with_name("backup"), LocalVolumes(original.data_dir)
    original.do("down")
    for name in ("saved", "later"):
        volumes.open(volumes.default / f"pvc-{name}", Record(claim=f"shop/{name}"), was_created=False)
    said = original.knarr("snapshot", "restore", backup).err
    assert "pvc-later of the claim shop/later" in said and "pvc-saved" not in said
    original.do("up", "--detach")
    assert cluster_id(load(str(original.data_dir))) == snapshot_file.read(backup).cluster_id


def test_a_cluster_on_etcd_comes_back_after_another_has_replaced_it(original: Host, tmp_path: Path) -> None:
    original.do("down")
    host = replace(original, data_dir=tmp_path / "data", address=f"{NET}.83", port=original.port + 9)
    with etcd(tmp_path / "etcd") as server:
        try:
            assert replace(host, flags=tuple(server.flags)).up().code == 0
            own_id = cluster_id(load(str(host.data_dir)))
            host.write("own")
            host.do("down")
            said = host.knarr(
                "snapshot", "restore", original.data_dir.with_name("backup"), "--replace-cluster", "--take-over"
            ).err
            host.follow("The wrong snapshot was restored", KEPT=re.findall(r"are kept in (\S+)", said)[0])
            assert host.has("own") and cluster_id(load(str(host.data_dir))) == own_id
            assert json.loads((host.data_dir / "group.json").read_bytes())["former"] == []
        finally:
            host.knarr("down")

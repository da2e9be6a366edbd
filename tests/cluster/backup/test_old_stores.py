"""Goal: this version opens what earlier releases have stored, finds every object unchanged, and goes on from there.
Method: data directories, a snapshot file and an etcd prefix that real builds wrote
(tests/compatibility/old_stores/write.py) are compared with the lists that those builds returned."""

import base64
import json
import re
import tarfile
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from knarr._core import FEATURE_LEVEL, LogExport
from knarr.cluster.config import load
from knarr.cluster.identity import cluster_id
from knarr.cluster.pki import host_certificates
from knarr.kits.crypto.certificates import key_hash
from knarr.volumes.disk.local_volumes import LocalVolumes, VolumeUnavailable

from tests.compatibility.old_stores import log_store
from tests.compatibility.old_stores.dump import ADDRESS, WAIT_SECONDS, call_etcd, get, serving
from tests.support import raft_port
from tests.support.clusters import KNARR, ROOT, Cluster, eventually, free_port, run
from tests.support.etcds import Etcd, etcd

TABLE = (ROOT / "docs/reference/compatibility.md").read_text()
LEVELS = {release: int(level) for release, level in re.findall(r"^\| ([\d.]+) \| `\w+` \| (\d+)", TABLE, re.MULTILINE)}
RELEASES = list(LEVELS)
PUTS_MAX = 128  # in one transaction of etcd
KINDS_MIN = 17  # of 0.1; shows that the comparison is not empty


def unpack(release: str, directory: Path, prefix: str) -> None:
    with tarfile.open(ROOT / f"tests/compatibility/old_stores/{release}.tar.xz") as archive:
        for member in archive:
            if member.name.startswith(prefix):
                path = directory / member.name
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(archive.extractfile(member).read())


def master_in(data_dir: Path) -> Cluster:
    return Cluster(data_dir, ADDRESS, free_port(ADDRESS), "hollow")


def by_name(items: list[dict[str, Any]]) -> dict[tuple[str, str], Any]:
    return {(each["metadata"].get("namespace", ""), each["metadata"]["name"]): each for each in items}


def is_users(item: dict[str, Any]) -> bool:
    """Whether an object comes from objects.yaml. A server may update its own objects at start, such as its roles."""
    managers = {each["manager"] for each in item["metadata"].get("managedFields", ())}
    return item["metadata"].get("namespace") == "shop" or "Python-urllib" in managers


def check_objects(master: Cluster, file: Path, loaded: int | None = None) -> None:
    """loaded: the revision at which the objects were in the store, if they have got new revisions."""
    compared = set()
    for path, stored in json.loads(file.read_text()).items():
        before, now = by_name(stored["items"]), by_name(get(master, path)["items"])
        assert not before.keys() - now.keys(), f"{path}: lost"
        assert not [key for key in now.keys() - before.keys() if is_users(now[key])], f"{path}: came back"
        for key, expected in before.items():
            found, revision = now[key], now[key]["metadata"]["resourceVersion"]
            if not is_users(expected) and int(revision) > int(loaded or stored["metadata"]["resourceVersion"]):
                assert found["metadata"]["uid"] == expected["metadata"]["uid"], (path, key)
                continue
            if loaded:
                expected["metadata"]["resourceVersion"] = revision
            assert found == expected, (path, key)
            compared.add(stored["kind"])
    assert len(compared) >= KINDS_MIN


def check_rules(master: Cluster) -> None:
    """What the server derives from stored objects is in force, and it takes new writes."""
    services = "/api/v1/namespaces/shop/services"
    for taken in ({"clusterIP": "10.96.7.7"}, {"type": "NodePort", "ports": [{"port": 80, "nodePort": 30077}]}):
        body = {"metadata": {"name": "second"}, "spec": {"ports": [{"port": 80}]} | taken}
        code, status = master.http("POST", services, body)
        assert code == 422 and "already allocated" in status["message"], status
    assert master.http("POST", services, {"metadata": {"name": "second"}, "spec": {"ports": [{"port": 80}]}})[0] == 201
    as_ada = {"Impersonate-User": "ada"}
    assert master.http("GET", "/api/v1/namespaces/shop/configmaps", headers=as_ada)[0] == 200
    assert master.http("GET", "/api/v1/namespaces/shop/secrets", headers=as_ada)[0] == 403


def check_encryption(master: Cluster, release: str) -> None:
    """Since 0.3, the Secrets that `check_objects` has compared are stored encrypted."""
    counts = get(master, "/knarr/v1/encryption")["secrets"]
    assert {form for form, count in counts.items() if count} == {"plain" if release in RELEASES[:2] else "currentKey"}


def check_upgrade(master: Cluster, level: int) -> None:
    """The release's feature level stays, which is no fault, until the upgrade is finished."""
    assert get(master, "/knarr/v1/members")["standing"]["level"] == level
    if level == FEATURE_LEVEL:
        return
    status = run(KNARR, "status", "--data-dir", master.data_dir)
    assert f"level {FEATURE_LEVEL} follows in 3d, or on `knarr upgrade finish`" in status.out, status
    assert ("held back   the encryption of Secrets" in status.out) == (level < 5)
    assert "upgrade" not in status.err
    done = run(KNARR, "upgrade", "finish", "--data-dir", master.data_dir)
    assert (done.code, done.out) == (0, f"the feature level has risen from {level} to {FEATURE_LEVEL}\n"), done
    assert "upgrade" not in master.status()["cluster"]


def check_raft_ca(master: Cluster, directory: Path) -> None:
    config, address = load(str(master.data_dir)), f"{ADDRESS}:{master.port + 1}"
    host_certificates.ensure_certificate(
        directory,
        host_certificates.member_certificate_spec(config, "legacy"),
        *host_certificates.ensure_authority(config.paths.pki),
    )
    eventually(lambda: not raft_port.accepts(address, directory / "legacy.crt"), WAIT_SECONDS)
    assert raft_port.accepts(address, config.paths.pki / "raft.crt")


@pytest.mark.parametrize("release", RELEASES)
def test_a_data_directory_opens_whole(release: str, tmp_path: Path) -> None:
    unpack(release, tmp_path, "embedded")
    master = master_in(tmp_path / "embedded")
    with serving(KNARR, master):
        check_objects(master, tmp_path / "embedded.json")
        check_rules(master)
        check_encryption(master, release)
        # A single master of 0.1 recorded no level, so its store counts as new.
        check_upgrade(master, FEATURE_LEVEL if release == "0.1" else LEVELS[release])
        check_raft_ca(master, tmp_path)


@pytest.mark.parametrize("release", RELEASES[1:])
def test_a_snapshot_file_is_restored_whole(release: str, tmp_path: Path) -> None:
    unpack(release, tmp_path, "snapshot")
    master = master_in(tmp_path / "data")
    flags = ("--node-name", master.node, "--node-ip", ADDRESS, "--port", str(master.port), "--runtime", "hollow")
    done = run(
        KNARR, "snapshot", "restore", "--take-over", tmp_path / "snapshot", "--data-dir", master.data_dir, *flags
    )
    assert done.code == 0, done.err
    authority = (master.data_dir / "pki/ca.crt").read_bytes()
    assert cluster_id(load(str(master.data_dir))) == key_hash(authority).removeprefix("sha256:")[:10]
    with serving(KNARR, master):
        check_objects(master, tmp_path / "snapshot.json")
        check_rules(master)
        check_encryption(master, release)
        check_upgrade(master, LEVELS[release])
        check_raft_ca(master, tmp_path)


def load_keys(server: Etcd, file: Path) -> int:
    """Put the keys into an etcd, and return its revision."""
    puts = []
    for record in json.loads(file.read_text()):
        key, value = (base64.b64encode(text.encode("latin-1")).decode() for text in record)
        puts.append({"request_put": {"key": key, "value": value}})
    for start in range(0, len(puts), PUTS_MAX):
        response = call_etcd(server, "txn", {"success": puts[start : start + PUTS_MAX]})
    return int(response["header"]["revision"])


@pytest.mark.parametrize("release", RELEASES[1:])
def test_an_etcd_prefix_opens_whole(release: str, tmp_path: Path) -> None:
    unpack(release, tmp_path, "etcd")
    master = master_in(tmp_path / "etcd")
    with etcd(tmp_path / "server") as server:
        loaded = load_keys(server, tmp_path / "etcd-keys.json")
        with serving(KNARR, master, *server.flags):
            check_objects(master, tmp_path / "etcd.json", loaded)
            check_rules(master)
            check_encryption(master, release)
            check_upgrade(master, 3 if release == "0.2" else LEVELS[release])  # That is what 0.2 wrote into etcd.


@pytest.mark.parametrize("release", RELEASES[2:])
def test_a_log_store_opens_whole_and_shipping_resumes(release: str, tmp_path: Path) -> None:
    unpack(f"{release}-logs", tmp_path, "")
    with closing(log_store.open_store(tmp_path)) as store:
        for query, lines in json.loads((tmp_path / "searches.json").read_text()):
            assert lines and log_store.search(store, query) == lines, query

        before = log_store.search(store, {})
        log_store.append(store, tmp_path / "running", log_store.WEB | {"attempt": 1}, 5, [b"stdout F upgraded"])
        *old, new = log_store.search(store, {})
        assert old == before and new["message"] == "upgraded"

        export = LogExport(store, "victorialogs", "", (tmp_path / "positions").read_bytes())
        shipped = 0
        while any(batch := export.read()):
            count, lost, _ = batch
            assert lost == 0
            shipped += count
            export.acknowledge()
        assert shipped == len(log_store.UNSHIPPED) + 1


@pytest.mark.parametrize("release", RELEASES[3:])
def test_a_local_volume_is_found_with_its_record(release: str, tmp_path: Path) -> None:
    unpack(f"{release}-volumes", tmp_path, "")
    volumes = LocalVolumes(tmp_path)
    path, record = volumes.default / "pvc-1", volumes.record("pvc-1")
    assert volumes.names() == ["pvc-1"] and (record.claim, record.size, record.policy) == ("shop/data", "1Gi", "Delete")
    assert (volumes.open(path, record, was_created=False) / "rows").read_text() == "orders"
    path.rename(tmp_path / "elsewhere")
    with pytest.raises(VolumeUnavailable, match="is missing"):
        volumes.open(path, record, was_created=False)

"""Goal: a restore stops no working cluster, keeps what it replaces, can be undone, and makes a copy that leaves its
original alone. Method: a fake snapshot and fake objects, among fake masters."""

import dataclasses
import json
import os
import shutil
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest
from knarr import _core
from knarr.cluster import identity
from knarr.cluster.api import group_record
from knarr.cluster.backup import snapshot_file
from knarr.cluster.config import load
from knarr.cluster.hosts import recovery, restore, restore_undo, restored_store, store_replacement
from knarr.cluster.supervision.processes import try_lock
from knarr.errors import StatusError
from knarr.ingress.settings import IngressSettings
from knarr.volumes.disk.local_volumes import LocalVolumes, Record

from tests.unit.cluster.host_fakes import (
    ETCD,
    FIRST,
    NODE_IP,
    OWN_IP,
    SECOND,
    SEGMENT,
    A,
    B,
    C,
    Objects,
    master_files,
    member_of,
    new_master,
    new_node,
    refused,
    write_files,
)

ID = "0123456789"
REAL_STORE = _core.Store


class Snapshot:
    def __init__(self, directory, said):
        self.directory = directory
        self.cluster_id = ID
        self.about = {
            "cluster": "ff",
            "taken": "2020-01-01T00:00:00Z",
            "settings": {"cluster_domain": "saved.internal"},
            "masters": [B, C],
            "group": dataclasses.asdict(SECOND),
        }
        self.files = {name: master_files("theirs")[Path(name).name] for name in snapshot_file.KEYS}
        self.objects = Objects()
        self.skipped_revisions = 0
        self._said = said

    def create_store(self, _file, store, _data, _name, _address, skipped):
        store.mkdir()
        (store / SEGMENT).write_text("restored")
        self.skipped_revisions = skipped
        return "0c"

    def restore(self, given=(), **options):
        given = {"node_name": "a", "node_ip": OWN_IP, "runtime": "hollow"} | dict(given)
        restore.restore_snapshot(str(self.directory), Path("backup.tar"), given, self._said, **options)
        return load(str(self.directory))


@pytest.fixture
def snapshot(tmp_path, said, monkeypatch):
    made = Snapshot(tmp_path / "data", said)
    monkeypatch.setattr(snapshot_file, "read", lambda *_: made)
    monkeypatch.setattr(restore, "create_store", made.create_store)
    monkeypatch.setattr(restored_store, "open_objects", lambda *_: nullcontext(made.objects))
    return made


def test_a_new_host_becomes_the_only_master(snapshot, said, monkeypatch):
    keys = []
    monkeypatch.setattr(restore.encryption, "restore_keys", lambda _config, content: keys.append(content))
    snapshot.files[snapshot_file.ENCRYPTION_KEYS] = b"keys"
    config = snapshot.restore(take_over=True)
    record = group_record.read(config)
    assert (config.cluster_id, config.cluster_domain, record.former) == (ID, "saved.internal", (B, C))
    assert record.group.succeeds(SECOND) and snapshot.skipped_revisions > 10**12 and keys == [b"keys"]
    assert (config.paths.pki / "ca.key").read_bytes() == snapshot.files["pki/ca.key"]
    assert (config.paths.store / SEGMENT).read_text() == "restored" and not (config.paths.run / "restored").exists()
    beginnings = [
        "the old masters at",
        "warning: existing nodes look",
        "changes to API",
        "after the start",
        "the cluster of",
    ]
    assert all(line.startswith(start) for line, start in zip(said, beginnings, strict=True))
    os.close(try_lock(config))


@pytest.mark.parametrize(("name", "address"), [("b", B), ("a", B), ("b", A)])
def test_only_the_host_that_saved_the_snapshot_takes_over_by_default(snapshot, name, address):
    snapshot.about |= {"by": name, "masters": [address]}
    with refused("may still be in use", "--as-copy"):
        snapshot.restore()
    assert not snapshot.directory.exists()
    snapshot.about |= {"by": "a", "masters": [A]}
    assert snapshot.restore().cluster_id == ID


@pytest.mark.parametrize("original", ["elsewhere", "starting", "slow"])
def test_the_saved_masters_settings_alone_do_not_take_over(snapshot, world, original):
    snapshot.about |= {"by": "a", "masters": [A]}
    if original == "elsewhere":
        world.addresses.remove(OWN_IP)
    elif original == "starting":
        world.add_peer(A, ready=False)
    else:
        world.unverified.add(A)
    with refused("not verified" if original == "slow" else "may still be in use"):
        snapshot.restore()
    assert not snapshot.directory.exists()


@pytest.mark.parametrize("is_same_host", [False, True])
def test_a_master_that_works_at_the_given_address_gets_only_a_copy(snapshot, world, said, is_same_host):
    snapshot.about |= {"by": "a", "masters": [A, B]}
    world.add_peer(A)
    world.add_peer(B)
    if not is_same_host:
        world.addresses.remove(OWN_IP)
    with refused(f"still works, on the masters at {A}"):
        snapshot.restore(take_over=True)
    assert snapshot.restore().cluster_id != ID and f"still works at {A}" in said.text


def test_the_file_that_has_a_saved_security_setting_is_named(snapshot, said):
    content = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration", "plugins": []}
    saved = {"admission-control-config-file": json.dumps(content)}
    snapshot.files[snapshot_file.SECURITY_SETTINGS] = json.dumps(saved).encode()
    config = snapshot.restore(take_over=True)
    assert f"--admission-control-config-file is now {config.admission_control_config_file}," in said.text


@pytest.mark.parametrize("wants_copy", [False, True])
def test_the_user_is_asked_even_at_a_saved_address(snapshot, wants_copy):
    snapshot.about |= {"by": "a", "masters": [A]}
    assert (snapshot.restore(wants_copy=lambda: wants_copy).cluster_id != ID) == wants_copy


def test_a_takeover_warns_of_a_master_that_is_only_unreachable(snapshot, world, said):
    snapshot.about["masters"] = [B]
    world.unreachable = {B}
    snapshot.restore(take_over=True)
    assert f"{B} cannot be reached, which does not prove" in said.text


def test_a_working_cluster_is_not_taken_over(snapshot, world):
    world.add_peer(B)
    with refused("still works"):
        snapshot.restore(take_over=True)


def test_a_copy_ignores_the_backups_and_receivers_in_the_originals_file(snapshot, tmp_path):
    in_file = {"snapshot_dir": str(tmp_path / "shared"), "heartbeat_url": "http://127.0.0.1:1/beat"}
    given = in_file | {"file_fields": tuple(in_file), "notify_url": "http://127.0.0.1:1/own"}
    config = snapshot.restore(given, as_copy=True)
    assert (config.snapshot_dir, config.heartbeat_url, config.notify_url) == (None, None, given["notify_url"])
    assert [each.partition("=")[0] for each in config.overridden] == list(in_file)


def test_a_master_keeps_its_old_store_and_names_volumes_that_the_snapshot_lacks(snapshot, said):
    before = member_of(snapshot.directory, "192.0.2.4:6443", cluster_id=ID)
    snapshot.about["masters"] = [A]
    snapshot.objects = Objects(persistentvolumes=[{"metadata": {"name": "old"}}])
    local = LocalVolumes(snapshot.directory)
    for name in ("old", "new"):
        local.open(local.directory / name, Record(claim=f"ns/{name}"), was_created=False)
    before.paths.synced_settings.write_text("{}")
    write_files(before.paths.run / "restored/store", {"leftover": b""})
    before.paths.backup_state.write_text("{}")
    config = snapshot.restore()
    (kept,) = config.paths.replaced.iterdir()
    assert (kept / "store" / SEGMENT).exists() and (kept / "pki/ca.key").read_bytes() == master_files()["ca.key"]
    assert str(kept) in said[0] and said[1] == "the old masters at 192.0.2.4:6443 stop when they meet this one"
    assert "new of the claim ns/new" in said.text and "ns/old" not in said.text and "existing nodes" not in said.text
    assert not config.paths.synced_settings.exists() and config.paths.backup_state.exists()

    snapshot.objects.error = StatusError.internal("unreadable")
    snapshot.restore()
    assert "volumes cannot be listed" in said.text and len(list(config.paths.replaced.iterdir())) == 2


@pytest.mark.parametrize(
    ("host", "options", "message"),
    [
        (new_node, {}, "this host is a node"),
        (member_of, {"given": {"store": ETCD["store"]}}, "into a data directory"),
        (lambda path: member_of(path, cluster_id="9" * 10), {}, "but this host belongs to 9999999999"),
        (lambda path: member_of(path, cluster_id=ID), {"as_copy": True}, "not a place for a copy"),
        (lambda path: member_of(path, B, cluster_id=ID), {}, f"still works, on the masters at {B}"),
        (lambda path: member_of(path, cluster_id=ID), {}, f"still works, on the masters at {B}"),
        (lambda path: member_of(path, B), {"replace_cluster": True}, f"still works, on the masters at {B}"),
    ],
)
def test_a_harmful_restore_changes_nothing(snapshot, world, host, options, message):
    before = host(snapshot.directory)
    world.add_peer(B)
    with refused(message):
        snapshot.restore(**options)
    assert load(before.data_dir) == before and not before.paths.replaced.exists()


@pytest.mark.parametrize("sign", ["lock", "server"])
def test_a_running_master_is_not_restored(snapshot, monkeypatch, sign):
    member_of(snapshot.directory, cluster_id=ID)
    monkeypatch.setattr(restore, *(("try_lock", lambda _: None) if sign == "lock" else ("role_process", lambda *_: 1)))
    with refused("is running", "knarr down"):
        snapshot.restore()


@pytest.mark.parametrize("message", ["still works", "not verified", "changed while", "is not a directory"])
def test_a_refused_restore_on_a_new_host_leaves_no_directory(snapshot, world, monkeypatch, message):
    snapshot.about |= {"by": "a", "masters": [A, B]}
    given = {}
    if message == "still works":
        snapshot.about["settings"]["api_address"] = "192.0.2.100"
        world.add_peer("192.0.2.100:6443")
    elif message == "not verified":
        world.unverified.add(B)
    elif message == "changed while":
        versions = [SimpleNamespace(), snapshot]
        monkeypatch.setattr(snapshot_file, "read", lambda *_: versions.pop())
    else:
        given["encryption_provider_config"] = str(snapshot.directory.parent / "unmounted/keys")
    with refused(message):
        snapshot.restore(given)
    assert not snapshot.directory.exists()


def test_a_snapshot_of_the_same_group_is_of_the_same_cluster(snapshot):
    member_of(snapshot.directory, cluster_id="9" * 10)
    snapshot.about["cluster"] = FIRST.id
    assert snapshot.restore().cluster_id == ID


@pytest.mark.parametrize("original_works", [False, True])
def test_a_copy_has_nothing_that_leads_to_the_original(snapshot, world, said, original_works):
    snapshot.about["settings"] |= {"control_plane_endpoint": "api.example:443", "api_address": "192.0.2.100"}
    nodes = [{"name": "plain"}, {"name": "held", "finalizers": ["x"]}]
    nodes.append({"name": "going", "finalizers": ["x"], "deletionTimestamp": "now"})
    ingress = IngressSettings(acme_email="me@example.org").to_config_map()
    snapshot.objects = Objects(
        nodes=[{"metadata": each} for each in nodes],
        configmaps=[ingress],
        endpoints=[{"metadata": {"name": "kubernetes"}}],
    )
    if original_works:
        world.add_peer(B)
    given = {"api_address": "192.0.2.200", "control_plane_endpoint": "api.example:443"}
    given["file_fields"] = ("control_plane_endpoint", "node_name")
    config = snapshot.restore(given, as_copy=not original_works)
    record = group_record.read(config)
    assert config.cluster_id.startswith("copy-") and not record.group.succeeds(FIRST) and not record.former
    assert (config.control_plane_endpoint, config.api_address, config.file_fields) == (
        "",
        "192.0.2.200",
        ("node_name",),
    )
    assert config.overridden == ('control_plane_endpoint="api.example:443"',)
    assert not snapshot.objects.list("", "v1", "nodes") and not snapshot.objects.list("", "v1", "endpoints")
    assert not IngressSettings.parse(snapshot.objects.get(ingress)).acme_email
    for part in (
        "orders no certificates",
        "--control-plane-endpoint",
        "no backups of",
        "is a copy of",
        "same workloads",
    ):
        assert part in said.text
    assert ("still works at" in said.text) == original_works


@pytest.mark.parametrize(("cluster_id", "settings"), [(ID, {}), ("", {}), (ID, ETCD)])
def test_recover_undoes_a_restore_once_the_store_is_moved_back(snapshot, world, said, cluster_id, settings):
    _core.Store.recover = lambda *_: "0d"
    before = member_of(snapshot.directory, "192.0.2.4:6443", cluster_id=cluster_id, disable=("metrics",), **settings)
    before_id = identity.cluster_id(before)
    if not settings:
        group_record.write_label(before.paths.store, FIRST)
    before.paths.backup_state.write_text("{}")
    write_files(before.paths.history, {"segment": b"before"})
    restored = snapshot.restore(replace_cluster=True, take_over=True)
    assert not any(before.paths.history.iterdir())
    write_files(before.paths.history, {"segment": b"restored", "later": b""})
    assert restore_undo.find_origin_of_store(restored) is None
    assert before.paths.backup_state.exists() == bool(cluster_id)
    (kept,) = before.paths.replaced.iterdir()
    for name in ("store", "pki"):
        shutil.rmtree(snapshot.directory / name)
        (kept / name).rename(snapshot.directory / name)
    (before.paths.replaced / "9999").mkdir()

    recovery.recover(restored, said)
    record = group_record.read(before)
    assert load(before.data_dir) == world.started == before and world.started.cluster_id == before_id
    assert record.group.id == settings.get("store_cluster", "0d") and before.paths.backup_state.exists()
    assert set(record.former) == {"192.0.2.4:6443", *((B, C) if cluster_id else ())}
    assert "again as before the restore: --cluster-domain" in said.text
    store_replacement.bring_back_history(before.paths, kept)  # as if the command were repeated
    assert [path.read_bytes() for path in before.paths.history.iterdir()] == [b"before"]
    assert (kept / "history.restored/segment").read_bytes() == b"restored"


def test_a_restored_master_follows_its_address(snapshot, world):
    member_of(snapshot.directory, cluster_id=ID, node_ip_detected=True)
    world.addresses = [NODE_IP]
    assert snapshot.restore({"node_ip": None}).node_ip == NODE_IP


def test_files_that_a_setting_names_stay_when_the_keys_are_set_aside(tmp_path):
    named, keys = (str(tmp_path / "pki" / name) for name in ("audit.yaml", "keys.yaml"))
    config = dataclasses.replace(new_master(tmp_path), audit_policy_file=named, encryption_provider_config=keys)
    write_files(config.paths.pki, {"audit.yaml": b"", "keys.yaml": b"", "lost+found": b""})
    config.paths.invitation.touch()
    aside = store_replacement.move_store_and_keys_aside(config)
    assert {path.name for path in config.paths.pki.iterdir()} == {"audit.yaml", "lost+found"}
    assert all((aside / name).exists() for name in ("pki/audit.yaml", "pki/keys.yaml", "config.json", "invitation"))
    assert not config.paths.invitation.exists()
    (config.paths.pki / "audit.yaml").unlink()
    assert store_replacement.move_store_and_keys_aside(config) is None


def test_a_move_to_another_disk_is_synced(tmp_path, monkeypatch):
    def other_disk(*_):
        raise OSError("a link across devices")

    synced = []
    write_files(tmp_path / "from", {"file": b"data"})
    (tmp_path / "to").mkdir()
    monkeypatch.setattr(os, "rename", other_disk)
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.append(os.fstat(descriptor).st_ino))
    store_replacement.move_entries(tmp_path / "from", tmp_path / "to")
    assert synced[-3:] == [(tmp_path / name).stat().st_ino for name in ("to/file", "to", "from")]
    assert (tmp_path / "to/file").read_bytes() == b"data" and not (tmp_path / "from/file").exists()


def test_the_objects_of_a_stopped_store_can_be_changed(tmp_path, monkeypatch):
    monkeypatch.setattr(_core, "Store", REAL_STORE)
    config = new_master(tmp_path)
    with refused("objects cannot be used"), restored_store.open_objects(config, config.paths.store) as objects:
        objects.create({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}})
        objects.request("get", "", "v1", "nodes", "", "missing")
    with restored_store.open_objects(config, config.paths.store) as objects:
        assert [each["metadata"]["name"] for each in objects.list("", "v1", "nodes")] == ["n"]

"""Goal: a snapshot in a bucket is verified, overwrites nothing, and pushes out only this master's own backups.
Method: the bucket is in memory, and the store's data is a few bytes that no store has to load."""

import errno
import io
import os
import tarfile
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from knarr.cluster.backup import backup_locations, backup_s3, backup_state, backups, snapshot_file, snapshots
from knarr.cluster.backup.backup_state import Backup
from knarr.cluster.config import Config, write_private
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import backup_settings
from knarr.cluster.settings.backup_s3_settings import Url

from tests.unit.cluster import kills
from tests.unit.cluster.memory_bucket import MemoryBucket

URL = Url("bucket", "backups/file")
DENIED = "status code: 403 Forbidden <Code>AccessDenied</Code>"


@pytest.fixture
def bucket(monkeypatch):
    return MemoryBucket(monkeypatch)


@pytest.fixture
def config(tmp_path, monkeypatch):
    config = Config(
        str(tmp_path / "data"),
        "a",
        "127.0.0.1",
        snapshot_dir="s3://bucket/backups",
        snapshot_retention=1,
        **kills.SHARED,
    )
    config.paths.pki.mkdir(parents=True)
    monkeypatch.setattr(os, "fsync", lambda _: None)
    for name in snapshot_file.KEYS:
        write_private(config.paths.data_dir / name, b"key")
    (tmp_path / "store").write_bytes(b"store")
    monkeypatch.setattr(snapshots, "save_store", kills.saving(tmp_path / "store"))
    monkeypatch.setattr(snapshots, "create_store", lambda *_: "")
    monkeypatch.setattr(snapshots, "require_master", lambda _: None)
    return config


def key_of(backup):
    return backup.path.removeprefix("s3://bucket/")


def test_an_upload_pushes_out_only_its_own_unchanged_backups(config, bucket):
    replaced = backups.create_backup(config)
    bucket.store.put(key_of(replaced), b"now the administrator's")
    backups.create_backup(config)
    last = backups.create_backup(config)
    assert bucket.names() == sorted([key_of(replaced), key_of(last)])
    assert backup_state.read(config) == backup_state.BackupState((last,))
    assert backups.cluster_id_in_name(last.path) == "0123456789"


@pytest.mark.parametrize(("content", "is_removed"), [(b"", True), (b"12345", True), (b"another's", False)])
def test_the_unverified_object_of_a_killed_upload_is_removed(config, bucket, content, is_removed):
    bucket.store.put(URL.key, content)
    backup_state.write(config, backup_state.BackupState(pending=Backup(str(URL), 5, 0)))
    backups.create_backup(config)
    assert (URL.key not in bucket.names()) == is_removed


@pytest.mark.parametrize("is_taken", [False, True])
def test_a_failed_upload_keeps_the_old_backup_and_makes_one_in_the_data_directory(
    config, bucket, monkeypatch, is_taken
):
    def refuse(*_):
        raise backup_s3.ObjectExists("taken") if is_taken else Refusal("denied")

    good = backups.create_backup(config)
    monkeypatch.setattr(backup_s3.Bucket, "upload", refuse)
    with pytest.raises(Refusal) as refusal:
        backups.create_backup(config)
    state = backup_state.read(config)
    assert (state.backups, state.pending is None, bucket.names()) == ((good,), is_taken, [key_of(good)])
    assert Path(refusal.value.hint.rpartition("Meanwhile there is ")[2]).is_file()


def test_nothing_is_uploaded_without_a_leader_or_with_exposed_keys(config, bucket, monkeypatch):
    def expose(*_, **__):
        raise Refusal("exposed")

    monkeypatch.setitem(kills.ABOUT, "noLeader", True)
    with pytest.raises(Refusal, match="has no leader"):
        backups.create_backup(config)
    monkeypatch.setattr(backup_settings, "check_key_exposure", expose)
    for save in (lambda: backups.create_backup(config), lambda: backup_locations.save(config, str(URL), {})):
        with pytest.raises(Refusal, match="exposed"):
            save()
    with pytest.raises(Refusal, match="exposed"):
        backups.create_backup(replace(config, snapshot_dir=None))
    assert bucket.names() == []


@pytest.mark.parametrize("is_url", [False, True])
def test_a_snapshot_is_saved_once_listed_and_read(config, bucket, tmp_path, is_url):
    (directory := tmp_path / "saved").mkdir()
    (directory / ".file.part").touch()
    (directory / "sub").mkdir()
    place = str(URL.parent if is_url else directory)
    assert backup_locations.save(config, f"{place}/file", {})["bytes"] == 5
    with pytest.raises(Refusal, match="file exists") as refusal:
        backup_locations.save(config, f"{place}/file", {})
    assert refusal.value.hint.startswith("name a new")
    (directory / ".other.part").touch()
    assert [each.path for each in backup_locations.list_backups(place, {})] == [f"{place}/file"]
    with (
        pytest.raises(Refusal, match=f"^{place}/file is damaged"),
        backup_locations.local_file(f"{place}/file", {}) as file,
    ):
        assert (snapshots.verify(file)["clusterId"], file.stat().st_mode & 0o777) == ("0123456789", 0o600)
        raise snapshot_file.damaged_snapshot_error(file, "as an example")


@pytest.mark.parametrize("location", ["s3://bucket", "s3://bucket/backups/"])
def test_a_prefix_is_no_snapshot(config, bucket, location):
    with pytest.raises(Refusal, match="does not name an object"):
        backup_locations.save(config, location, {})


@pytest.mark.parametrize(
    ("errors", "part_bytes", "puts"),
    [
        ([], 100, [(False, "create")]),
        ([], 2, [(False, "create"), (False, None)]),
        (["status code: 501 Not Implemented"], 100, [(False, "create"), (False, None)]),
        (["status code: 400 Bad Request"], 2, [(False, "create"), (True, "create"), (True, None)]),
    ],
)
def test_an_upload_adapts_to_its_server(bucket, tmp_path, monkeypatch, errors, part_bytes, puts):
    monkeypatch.setattr(backup_s3, "PART_BYTES", part_bytes)
    (file := tmp_path / "file").write_bytes(b"content")
    bucket.errors["put"] = errors
    backup_s3.Bucket("bucket", {}).upload(file, URL)
    assert (bucket.puts, bucket.store.get(URL.key).bytes()) == (puts, b"content")
    with pytest.raises(backup_s3.ObjectExists):
        backup_s3.Bucket("bucket", {}).upload(file, URL)
    assert bucket.names() == [URL.key] and "AWS_ACCESS_KEY_ID" in os.environ


@pytest.mark.parametrize(
    ("errors", "message", "hint"),
    [
        ({}, "differs from what was uploaded", "check the S3 server"),
        ({"put": [DENIED]}, "403 Forbidden (AccessDenied)", "check the keys"),
        ({"get": ["x\n\nDebug source: InvalidCertificate( Expired"]}, "is not trusted (Expired)", "its CA"),
        *(
            ({"get": [f"x\n\nDebug source: {why}"]}, "does not respond", "check that server")
            for why in ("TimedOut", "Timeout")
        ),
        ({"get": ['x\n\nDebug source: error: "a", message: "bad hidden"']}, ": bad ***", "check that server"),
    ],
)
def test_an_upload_that_cannot_be_read_back_is_deleted(bucket, tmp_path, errors, message, hint):
    (file := tmp_path / "file").write_bytes(b"content")
    bucket.errors = errors
    bucket.alters_uploads = True
    with pytest.raises(Refusal) as refusal:
        backup_s3.Bucket("bucket", {}).upload(file, URL)
    assert message in refusal.value.message and hint in refusal.value.hint and bucket.names() == []


@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ({"about.json": None}, "is not a snapshot: it lacks about.json"),
        ({"store": None}, "is damaged: it lacks store"),
        ({"about.json": b"[1]"}, "about.json is invalid"),
        ({"about.json": b'{"checksums": true}'}, "it lacks SHA256SUMS"),
        ({"pki/ca.key": bytes(101)}, "it lacks pki/ca.key"),
        ({}, ""),
    ],
)
def test_an_archive_without_checksums_must_be_whole_and_of_an_earlier_release(tmp_path, monkeypatch, changes, error):
    monkeypatch.setattr(snapshot_file, "MEMBER_BYTES_MAX", 100)
    members = dict.fromkeys(("about.json", "store", *snapshot_file.KEYS), b"{}") | changes
    with tarfile.open(tmp_path / "file", "w") as archive:
        for name, content in members.items():
            head = tarfile.TarInfo(name)
            head.type, head.size = (tarfile.DIRTYPE, 0) if content is None else (tarfile.REGTYPE, len(content))
            archive.addfile(head, io.BytesIO(content or b""))
    with pytest.raises(Refusal, match=error) if error else nullcontext():
        assert snapshot_file.read(tmp_path / "file").about == {"bytes": 2}


def test_the_wait_for_the_server_ends_with_its_failure_or_its_death(config, tmp_path, monkeypatch):
    monkeypatch.setattr(snapshots, "role_process", lambda *_: SimpleNamespace(alive=lambda: False))
    (tmp_path / "data.failed").write_text("no space")
    for error in ("could not be written: no space", "the server ended"):
        with pytest.raises(Refusal, match=error):
            snapshots.await_store_file(config, tmp_path / "data.file")


def test_a_private_key_overwrites_nothing(tmp_path):
    recipient = snapshots.create_key(tmp_path / "key")
    with pytest.raises(Refusal, match="key exists"):
        snapshots.create_key(tmp_path / "key")
    assert recipient in (tmp_path / "key").read_text() and len(snapshot_file.read_identities(tmp_path / "key")) == 1


def test_a_backup_checks_for_room_first_and_is_on_the_disk_before_it_gets_its_name(config, tmp_path, monkeypatch):
    def sync(descriptor):
        path = Path(os.readlink(f"/proc/self/fd/{descriptor}"))
        if path == directory:
            steps.append(f"sync {len(os.listdir(path))} names")
        elif path.parent == directory:
            steps.append(f"sync {path.suffix}")

    steps = []
    directory = tmp_path.resolve() / "backups"
    monkeypatch.setattr(os, "fsync", sync)
    monkeypatch.setattr(backup_settings, "require_space", lambda *arguments: steps.append(f"room for {arguments[2]}"))
    backups.create_backup(replace(config, snapshot_dir=str(directory)))
    assert steps == ["room for 1", "sync 1 names", "room for 5", "sync .part", "sync 2 names"]


def test_a_key_that_cannot_be_written_leaves_no_file(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "fsync", Mock(side_effect=OSError(errno.ENOSPC, "No space left on device")))
    with pytest.raises(OSError, match=r"No space left on device: .*key"):
        snapshots.create_key(tmp_path / "key")
    assert not (tmp_path / "key").exists()

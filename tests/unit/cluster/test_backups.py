"""Goal: only verified backups get a name, retention deletes nothing else, and crashes and damage lose nothing. Method:
a data directory without a server, whose saved store is a fixed file."""

import dataclasses
import io
import shutil
import sys
import tarfile
from pathlib import Path

import pytest
from knarr import _core
from knarr.cluster.api import masters
from knarr.cluster.backup import backup_state, backup_timer, backups, snapshot_file, snapshots
from knarr.cluster.backup.backup_state import Backup, BackupState
from knarr.cluster.config import Config, load, resolve_config, write_private
from knarr.cluster.hosts.restore import restore_snapshot
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import backup_settings
from knarr.conventions.faults import host_ref
from knarr.kits.crypto import age
from knarr.status import backup_status

from tests.support.clusters import eventually, run
from tests.support.status import first_finding
from tests.unit.cluster import kills

HOST = {"node_name": "a", "node_ip": "127.0.0.1"}
IDENTITY = "AGE-SECRET-KEY-1QQQSYQCYQ5RQWZQFPG9SCRGWPUGPZYSNZS23V9CCRYDPK8QARC0SWRYDWG"  # the bytes 0 to 31
RECIPIENT = age.recipient_of(IDENTITY)
CHUNK_BYTES = 64 << 10


@pytest.fixture(scope="module")
def store_file(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("saved")
    store = _core.Store.open(directory / "store")
    try:
        store.save(directory / "file")
    finally:
        store.close()
    return directory / "file"


@pytest.fixture
def config(tmp_path: Path, store_file: Path, monkeypatch: pytest.MonkeyPatch) -> Config:
    made = resolve_config(str(tmp_path / "data"), HOST | kills.SHARED | {"snapshot_retention": 1})
    made.save()
    for name in snapshot_file.KEYS:
        write_private(made.paths.data_dir / name, f"the secret of {name}".encode())
    monkeypatch.setattr(snapshots, "save_store", kills.saving(store_file))
    return made


def restore(file: Path, directory: Path, *identities: str, **given) -> Config:
    restore_snapshot(str(directory), file, HOST | given, print, identities, take_over=True)
    return load(str(directory))


def test_retention_deletes_only_its_own_old_backups(config: Config) -> None:
    config = dataclasses.replace(config, snapshot_retention=2)
    replaced, old = (Path(backups.create_backup(config).path) for _ in range(2))
    replaced.write_text("now the administrator's")
    foreign = Path(shutil.copy(old, old.with_name("knarr-a-20200101T000000Z.tar")))
    kept = [Path(backups.create_backup(config).path) for _ in range(3)][-2:]
    assert set(config.paths.backups.iterdir()) == {replaced, foreign, *kept}


def test_a_backup_that_cannot_be_restored_is_reported_and_replaces_nothing(
    config: Config, store_file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    good = backups.create_backup(config)
    (tmp_path / "cut").write_bytes(store_file.read_bytes()[:-5])
    with monkeypatch.context() as patch, pytest.raises(Refusal, match="cannot be restored"):
        patch.setattr(snapshots, "save_store", kills.saving(tmp_path / "cut"))
        backups.create_backup(config)
    assert list(config.paths.backups.iterdir()) == [Path(good.path)]
    status = backup_status.status(config)
    assert (
        status["last"]["file"] == good.path
        and "the last backup failed" in first_finding(backup_status.faults(status, host_ref("m"))).message
    )
    backups.create_backup(config)
    assert first_finding(backup_status.faults(backup_status.status(config), host_ref("m"))) is None


@pytest.mark.parametrize("command", ["backup", "restore"])
def test_a_kill_at_any_step_loses_nothing(config: Config, store_file: Path, command: str) -> None:
    done = run(sys.executable, kills.__file__, command, config.data_dir, store_file)
    assert done.code == 0 and int(done.out.splitlines()[-1]) > 15, done.err


@pytest.mark.parametrize("recipients", [(), (RECIPIENT,)])
def test_damage_is_noticed_before_anything_changes(config: Config, tmp_path: Path, recipients: tuple) -> None:
    file = Path(backups.create_backup(dataclasses.replace(config, snapshot_recipients=recipients)).path)
    content = file.read_bytes()
    assert (b"the secret" in content) != bool(recipients)
    places = range(0, len(content), 97)
    if not recipients:
        with tarfile.open(file) as archive:
            places = [place for each in archive for place in (each.offset, each.offset_data + each.size - 1)]
    for place in places:
        for damaged in (content[:place], content[:place] + bytes([content[place] ^ 1]) + content[place + 1 :]):
            file.write_bytes(damaged)
            with pytest.raises(Refusal, match=r"is damaged|is not a snapshot|for another key"):
                restore(file, tmp_path / "new", IDENTITY)
            assert not (tmp_path / "new").exists()


def test_an_endless_file_is_not_a_snapshot(tmp_path: Path) -> None:
    with pytest.raises(Refusal, match="is not a snapshot"):
        restore(Path("/dev/zero"), tmp_path / "new", IDENTITY)


def test_an_encrypted_backup_needs_one_of_its_keys(config: Config, tmp_path: Path) -> None:
    other = snapshots.create_key(tmp_path / "key")
    file = Path(backups.create_backup(dataclasses.replace(config, snapshot_recipients=(RECIPIENT, other))).path)
    with pytest.raises(Refusal, match="is encrypted"):
        restore(file, tmp_path / "new")
    with pytest.raises(Refusal, match="was encrypted for another key"):
        restore(file, tmp_path / "new", age.new_identity())
    assert snapshots.verify(file, snapshot_file.read_identities(tmp_path / "key"))["by"] == "a"
    assert restore(file, tmp_path / "new", IDENTITY).snapshot_recipients == (RECIPIENT, other)
    with pytest.raises(Refusal, match="line 1: expected a private key"):
        snapshot_file.read_identities(file)


def test_a_restored_master_has_the_security_settings_unless_others_are_given(config: Config, tmp_path: Path) -> None:
    admission = tmp_path / "admission.yaml"
    admission.write_text("{apiVersion: apiserver.config.k8s.io/v1, kind: AdmissionConfiguration}")
    login = {"oidc_issuer_url": "https://a", "oidc_client_id": "old", "admission_control_config_file": str(admission)}
    file = Path(backups.create_backup(dataclasses.replace(config, **login)).path)
    admission.unlink()
    restored = restore(file, tmp_path / "new", oidc_client_id="new")
    assert (restored.oidc_issuer_url, restored.oidc_client_id) == ("https://a", "new")
    assert "AdmissionConfiguration" in Path(restored.admission_control_config_file).read_text()


def test_a_restore_overwrites_no_data(config: Config, tmp_path: Path) -> None:
    file = Path(backups.create_backup(config).path)
    paths = restore(file, tmp_path / "new").paths
    for number, lost in enumerate(((), (paths.config, paths.config_copy)), 1):
        for path in lost:
            path.unlink()
        before = {path.name: path.read_bytes() for path in paths.store.iterdir()}
        restore(file, tmp_path / "new")
        kept = sorted(paths.replaced.iterdir())
        assert len(kept) == number and {path.name: path.read_bytes() for path in kept[-1].glob("store/*")} == before
        assert (kept[-1] / "pki" / "ca.key").exists()


def test_a_damaged_snapshot_replaces_nothing(config: Config, tmp_path: Path) -> None:
    file = Path(backups.create_backup(config).path)
    paths = restore(file, tmp_path / "new").paths
    content = file.read_bytes()
    file.write_bytes(content[: len(content) // 3])
    with pytest.raises(Refusal):
        restore(file, tmp_path / "new")
    assert not paths.replaced.exists() and (paths.store / "member").exists()


def test_a_key_on_another_mount_is_not_copied_into_the_data_directory(config: Config, tmp_path: Path) -> None:
    config = dataclasses.replace(config, encryption_provider_config=str(tmp_path / "keys.yaml"))
    with pytest.raises(Refusal, match="would copy the key"):
        backups.create_backup(config)
    backups.create_backup(dataclasses.replace(config, snapshot_dir=str(tmp_path / "elsewhere")))
    backups.create_backup(dataclasses.replace(config, snapshot_recipients=(RECIPIENT,)))


@pytest.mark.parametrize(
    ("schedule", "last", "due"),
    [
        ("@every 6h", None, 100_600),
        ("@every 6h", 90_000, 111_600),
        ("@every 6h", 1, 100_600),  # missed
        ("@every 6h", 900_000, 100_600),  # the clock was set back
        ("@every 5s", None, 100_005),
        ("*/15 * * * *", 100_801, 101_700),
    ],
)
def test_when_the_next_backup_is_due(config: Config, schedule: str, last: int | None, due: int) -> None:
    config = dataclasses.replace(config, snapshot_schedule_cron=schedule)
    state = BackupState((Backup("", 1, last),) if last else ())
    assert backup_state.next_backup_time(config, state, 100_000, 101_000) == due
    assert [backup_state.is_overdue(config, state, 100_000, due + late) for late in (3000, 4000)] == [False, True]


@pytest.mark.parametrize(
    ("given", "error"),
    [
        ({"snapshot_retention": 0}, "would keep no backup"),
        ({"snapshot_schedule_cron": "daily"}, "'daily' is invalid"),
        ({"snapshot_schedule_cron": "0 0 30 2 *"}, "never comes"),
        ({"snapshot_recipients": (RECIPIENT[:-1],)}, "is not a public key"),
        ({"snapshot_recipients": (age.ZERO_RECIPIENT,)}, "is not a public key"),
        ({"snapshot_recipients": (IDENTITY,)}, "recipients has a private key$"),
        ({"snapshot_dir": "/mnt", "role": "node"}, "is for masters"),
    ],
)
def test_wrong_settings_are_rejected(tmp_path: Path, given: dict, error: str) -> None:
    with pytest.raises(Refusal, match=error):
        resolve_config(str(tmp_path), HOST | given)


@pytest.mark.parametrize(
    ("schedule", "interval", "step"), [("*/15 * * * *", 900, 300), ("* * * * *", 60, 20), ("@every 6h", 21_600, 300)]
)
def test_masters_take_turns_and_each_keeps_the_interval(
    config: Config, schedule: str, interval: int, step: int
) -> None:
    hosts = [dataclasses.replace(config, node_ip=f"127.0.0.{n}", snapshot_schedule_cron=schedule) for n in (1, 2, 3)]
    masters.save_addresses(config, [masters.own_address(host) for host in hosts])

    def backup_time(host: Config, number: int) -> float:
        last = (Backup("", 1, backup_time(host, number - 1)),) if number else ()
        return backup_state.next_backup_time(host, BackupState(last), 100_000, 900_000)

    for number in range(3):
        assert [backup_time(host, number) - backup_time(hosts[0], number) for host in hosts] == [0, step, 2 * step]
    assert backup_time(hosts[2], 3) - backup_time(hosts[2], 2) == interval


def test_a_failed_backup_of_the_user_is_tried_again_before_the_next_scheduled_one(config: Config) -> None:
    config = dataclasses.replace(config, snapshot_schedule_cron="@every 6h")
    state = BackupState((Backup("", 1, 100_000),), error="no space", failed=101_000)
    assert backup_state.next_backup_time(config, state, 90_000, 101_001) == 101_300


def test_a_backup_that_is_gone_fails_the_status_and_is_made_again(config: Config, tmp_path: Path) -> None:
    config = dataclasses.replace(config, snapshot_schedule_cron="@every 6h")
    file, timer = Path(backups.create_backup(config).path), backup_timer.BackupTimer(config, print)
    state, status = backup_state.read(config), backup_status.status(config)
    assert f"{file} (next in" in backup_status.lines(status)[0] and status["nextInSeconds"] > 3600
    assert not timer._is_last_missing(state)
    elsewhere = dataclasses.replace(config, snapshot_dir=str(tmp_path / "elsewhere"))
    assert backup_status.status(elsewhere)["nextInSeconds"] <= backup_state.INITIAL_DELAY_SECONDS
    file.unlink()
    status = backup_status.status(config)
    assert f"{file}, which is GONE (FAILING)" in backup_status.lines(status)[0]
    assert status["nextInSeconds"] <= backup_state.INITIAL_DELAY_SECONDS
    eventually(lambda: timer._is_last_missing(state))


@pytest.mark.parametrize("has_mount_point", [True, False])
def test_without_its_disk_a_backup_goes_into_the_data_directory_and_none_is_forgotten(
    config: Config, tmp_path: Path, has_mount_point: bool
) -> None:
    disk = tmp_path / "disk"
    config = dataclasses.replace(config, snapshot_dir=str(disk), snapshot_schedule_cron="@every 6h")
    config = dataclasses.replace(config, snapshot_retention=2)
    first = backups.create_backup(config)
    disk.rename(tmp_path / "unmounted")
    if has_mount_point:
        disk.mkdir()
    assert "is not mounted" in first_finding(backup_status.faults(backup_status.status(config), host_ref("m"))).message
    for _ in range(2):  # The retry makes no second fallback.
        with pytest.raises(Refusal, match="is not mounted") as raised:
            backups.create_backup(config)
    [fallback] = config.paths.backups.iterdir()
    assert not list(disk.glob("*")) and str(fallback) in raised.value.hint and snapshots.verify(fallback)
    assert f"{fallback} (only on this host)" in backup_status.lines(backup_status.status(config))[1]
    assert backup_state.newest_path(config) == str(fallback)

    (tmp_path / "unmounted").replace(disk)
    backups.create_backup(config)
    assert fallback.exists() and Path(first.path).exists() and backup_status.status(config)["fallback"] is None
    backups.create_backup(config)
    assert not fallback.exists() and not Path(first.path).exists()


def test_a_mounted_disk_whose_backups_were_deleted_gets_new_ones(config: Config, tmp_path: Path) -> None:
    config = dataclasses.replace(config, snapshot_dir=str(tmp_path / "disk"))
    Path(backups.create_backup(config).path).unlink()
    assert Path(backups.create_backup(config).path).parent == tmp_path / "disk"


def test_another_clusters_snapshot_needs_a_flag_and_leaves_the_old_backups(config: Config, tmp_path: Path) -> None:
    foreign = Path(backups.create_backup(config).path)
    own = dataclasses.replace(restore(foreign, tmp_path / "new"), cluster_id="abcdefabcd", snapshot_retention=1)
    own.save()
    old = Path(backups.create_backup(own).path)
    assert [backups.cluster_id_in_name(str(each)) for each in (foreign, old)] == ["0123456789", "abcdefabcd"]
    with pytest.raises(Refusal, match="is of cluster 0123456789, but this host belongs to abcdefabcd"):
        restore(foreign, tmp_path / "new")
    assert not own.paths.replaced.exists()
    restore_snapshot(own.data_dir, foreign, {}, print, replace_cluster=True, take_over=True)
    assert backups.cluster_id_in_name(backups.create_backup(load(own.data_dir)).path) == "0123456789"
    assert old.exists()


def test_the_server_is_not_asked_for_a_copy_that_would_fill_its_disk(
    config: Config, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.undo()
    size = shutil.disk_usage(config.data_dir).total
    monkeypatch.setattr(snapshots, "get_members", lambda _config: {"cluster": "1", "live_bytes": size})
    monkeypatch.setattr(snapshots, "call", lambda *_request: pytest.fail("the server was asked"))
    with pytest.raises(Refusal, match="no space left"):
        backups.create_backup(config)


def test_only_a_master_that_has_caught_up_makes_backups(
    config: Config, store_file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    standing, methods = {"serves": True}, []

    def call(_config: Config, method: str, *_request: object) -> dict:
        methods.append(method)
        return {"file": shutil.copy(store_file, config.paths.run / "snapshot-1")}

    monkeypatch.undo()
    monkeypatch.setattr(
        snapshots, "get_members", lambda _config: {"cluster": "1", "live_bytes": 1, "standing": standing}
    )
    monkeypatch.setattr(snapshots, "call", call)
    good = backups.create_backup(config)
    assert methods == ["GET", "POST"]
    standing |= {"serves": False, "leader": 2}  # it is catching up
    assert "noLeader" not in snapshots.save(config, tmp_path / "later") and methods[2:] == ["GET", "POST"]
    standing["leader"] = None
    with pytest.raises(Refusal, match="has no leader"):
        backups.create_backup(config)
    assert list(config.paths.backups.iterdir()) == [Path(good.path)]
    assert snapshots.save(config, tmp_path / "saved")["noLeader"]


def test_the_kernel_kills_a_scheduled_backup_first(config: Config, monkeypatch: pytest.MonkeyPatch) -> None:
    script = "for _ in $(seq 600); do grep -x 1000 /proc/$$/oom_score_adj && break; sleep 0.1; done"
    monkeypatch.setattr(backup_timer, "knarr_command", lambda: ["sh", "-c", script])
    assert backup_timer.BackupTimer(config, print)._save() == (0, "1000")


def test_backups_can_be_switched_off(config: Config) -> None:
    config = dataclasses.replace(config, snapshot_schedule_cron=backup_settings.NEVER)
    assert backup_status.lines(backup_status.status(config))[0] == "backup      none yet (not scheduled)"


def decrypt(data: bytes) -> bytes:
    with age.decrypted(io.BytesIO(data), [IDENTITY]) as plain:
        return plain.read()


@pytest.mark.parametrize("size", [0, 1, CHUNK_BYTES, CHUNK_BYTES + 1, 8 * CHUNK_BYTES])
def test_age_notices_a_missing_last_chunk(size: int) -> None:
    file = io.BytesIO()
    age.encrypt(lambda plain: plain.write(bytes(size)), file, [RECIPIENT])
    assert decrypt(file.getvalue()) == bytes(size)
    last = (size - 1) % CHUNK_BYTES + 17 if size else 16
    with pytest.raises(age.DamagedFile):
        decrypt(file.getvalue()[:-last])


@pytest.mark.parametrize("size", [1, 8 * CHUNK_BYTES])
def test_age_reports_a_full_disk(size: int) -> None:
    with open("/dev/full", "wb", buffering=0) as full, pytest.raises(OSError, match="No space left"):
        age.encrypt(lambda plain: plain.write(bytes(size)), full, [RECIPIENT])


def test_age_opens_a_file_of_release_0_6() -> None:
    assert decrypt(Path(__file__).with_name("written_by_0.6.age").read_bytes()) == bytes(CHUNK_BYTES + 1)


def test_a_restore_is_logged(config: Config, tmp_path: Path) -> None:
    file = Path(backups.create_backup(config).path)
    restore(file, tmp_path / "new").paths.logs.mkdir()
    restore(file, tmp_path / "new")
    assert f"restored a snapshot file={file}" in (tmp_path / "new/logs/supervisor.log").read_text()

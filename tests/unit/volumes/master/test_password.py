"""Goal: the password leaves the backups only once its owner has a copy, and can always be given back.
Method: a real target directory, and an API in memory."""

import shutil
import time
from dataclasses import replace
from types import SimpleNamespace

import pytest
from knarr.cluster.refusal import Refusal
from knarr.status import backup_risks
from knarr.volumes.commands import password_command
from knarr.volumes.commands.password_command import confirm, show
from knarr.volumes.master import password, storage, target

from tests.support.jumping_clock import on_jumping_clock
from tests.unit.cluster.memory_bucket import MemoryBucket
from tests.unit.volumes.master.world import CLAIM


def faults(config):
    return [(each.severity, each.reason) for each in backup_risks.exposed_password(config)]


def is_in_target(world, text):
    return any(text in path.read_text() for path in (world.root / "backups").rglob("*") if path.is_file())


def test_a_new_password_is_a_warning_for_a_day_and_then_an_error_until_it_is_saved(world, monkeypatch):
    assert faults(world.config) == []
    copy = show(world.config)
    assert faults(world.config) == [("warning", "PasswordBesideBackups")]
    later = time.time() + 86401
    monkeypatch.setattr(time, "time", lambda: later)
    with pytest.raises(Refusal, match="not the password"):
        confirm(world.config, copy[1:])
    assert faults(world.config) == [("error", "BackupPasswordNotSaved")] and is_in_target(world, copy)
    for _ in range(2):
        confirm(world.config, copy)
        assert (faults(world.config), is_in_target(world, copy), show(world.config)) == ([], False, copy)


def test_the_password_of_a_released_target_is_only_a_warning_and_can_move(world):
    copy = show(world.config)
    (world.root / "backups" / password.NOTE_FILE).unlink()
    assert faults(world.config) == [("warning", "PasswordBesideBackups")]
    confirm(world.config, copy)
    assert (is_in_target(world, copy), show(world.config)) == (False, copy)


def test_a_new_bucket_gets_backups_only_once_the_password_is_saved_and_never_the_password(world, monkeypatch):
    bucket = MemoryBucket(monkeypatch)
    config = replace(world.config, volume_backup_dir="s3://bucket")
    copy = show(config)
    with pytest.raises(Refusal, match="not the password"):
        confirm(config, copy[1:])
    with pytest.raises(Refusal, match="until you have saved the password"):
        target.open_target(config, True)
    assert (bucket.names(), show(config)) == ([], copy)
    confirm(config, copy)
    assert target.open_target(config, True).password == copy
    assert bucket.names() == [target.ID_FILE, password.NOTE_FILE] and not config.paths.unsaved_password.exists()


def test_a_new_cluster_gets_the_password_only_if_it_opens_the_backups(world, password_api):
    confirm(world.config, copy := show(world.config))
    (world.root / "backups" / CLAIM).mkdir(parents=True)
    (world.root / "backups" / CLAIM / "config").touch()
    password_api.objects.clear()
    with pytest.raises(Refusal, match="lacks the Secret") as refused:
        show(world.config)
    assert "--saved" in refused.value.hint
    world.restic_errors["snapshots"] = Refusal("the password is wrong")
    with pytest.raises(Refusal, match="is wrong"):
        confirm(world.config, "another")
    assert password_api.objects == {}
    world.restic_errors.clear()
    confirm(world.config, copy)
    assert show(world.config) == copy


@pytest.mark.parametrize("reader", ["restored copy", "reads the password from"])
def test_the_file_stays_while_somebody_needs_it(world, password_api, reader):
    copy, config = show(world.config), world.config
    if reader == "restored copy":
        config = replace(config, cluster_id="copy-0123456789")
        assert faults(config) == []
    else:
        config = replace(config, volume_backup_password_file=str(world.root / "backups" / password.PASSWORD_FILE))
        assert faults(config) == [("warning", "PasswordBesideBackups")]
    with pytest.raises(Refusal, match=reader):
        confirm(config, copy)
    assert is_in_target(world, copy)


def unusable(config, volumes=()):
    survey = SimpleNamespace(config=config, is_ready_master=True, volumes=SimpleNamespace(volumes=volumes))
    return [(each.severity, each.reason) for each in backup_risks.unusable_backups(survey)]


@pytest.mark.parametrize("place", ["Secret", "beside", "own file"])
def test_a_password_that_is_gone_is_a_fault_at_once(world, password_api, place):
    config, file = world.config, world.root / "backups" / password.PASSWORD_FILE
    if place == "own file":
        (file := world.root / "password").write_text("the administrator's")
        config = replace(config, volume_backup_password_file=str(file))
    assert unusable(config) == []
    copy = show(config)
    if place == "Secret":
        confirm(config, copy)
    assert unusable(config) == []
    password_api.objects.clear()
    file.unlink(missing_ok=True)
    assert unusable(config) == [("error", "BackupPasswordUnknown")]


def test_the_secret_cannot_be_edited_and_a_wrong_one_is_replaced(world, password_api):
    confirm(world.config, copy := show(world.config))
    (world.root / "backups" / CLAIM).mkdir(parents=True)
    (world.root / "backups" / CLAIM / "config").touch()
    (secret,) = password_api.objects.values()
    assert secret["immutable"]
    secret["data"] = {"password": "b3RoZXI="}
    confirm(world.config, copy)
    assert show(world.config) == copy


@on_jumping_clock
async def test_an_emptied_bucket_is_reported_and_keeps_the_saved_password(world, monkeypatch):
    bucket = world.root / "backups"
    bucket.mkdir()
    for module in (storage, target, password_command):
        monkeypatch.setattr(module, "open_storage", lambda *_: storage.DirectoryStorage(bucket, world.root))
    for module in (target, backup_risks):
        monkeypatch.setattr(module, "is_url", lambda _: True)
    world.add_claim()
    password.move_to_secret(world.config, target.open_target(world.config, True).storage, copy := show(world.config))
    await world.back_up()
    assert unusable(world.config, [world.volume()]) == []
    shutil.rmtree(bucket)
    bucket.mkdir()
    assert unusable(world.config, [world.volume()]) == [("error", "BackupsGone")] and unusable(world.config) == []
    assert (await world.back_up()).messages[0].startswith(f"warning: the earlier backups of {CLAIM} are gone")
    assert len((await world.back_up()).messages) == 1 and world.events.count(("Warning", "BackupsGone")) == 1
    assert (show(world.config), faults(world.config), unusable(world.config, [world.volume()])) == (copy, [], [])

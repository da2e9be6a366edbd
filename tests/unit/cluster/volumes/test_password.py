"""Goal: the password leaves the backups only once its owner has a copy, and can always be given back.
Method: a real target directory, and a dictionary in place of the API."""

import base64
import json
import time
from dataclasses import replace

import pytest
from knarr.client.errors import AlreadyExists, NotFound
from knarr.cluster.refusal import Refusal
from knarr.cluster.status import backup_risks
from knarr.cluster.volumes import password, password_command
from knarr.cluster.volumes.password_command import confirm, show

from tests.unit.cluster.volumes.world import CLAIM

LISTING = "/api/v1/namespaces/kube-system/configmaps/knarr-volume-backups"


@pytest.fixture(autouse=True)
def stored(monkeypatch):
    objects = {}

    def call(_config, method, path, body=None, **_):
        if method == "POST" and (path := f"{path}/{body['metadata']['name']}") in objects:
            raise AlreadyExists(409, "AlreadyExists", "")
        if body:
            objects[path] = {"data": {"password": base64.b64encode(body["stringData"]["password"].encode())}}
        if path not in objects:
            raise NotFound(404, "NotFound", "")
        return objects[path]

    monkeypatch.setattr(password, "call", call)
    monkeypatch.setattr(password_command, "call", call)
    return objects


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


def test_a_new_cluster_gets_the_password_only_if_it_opens_the_backups(world, stored):
    confirm(world.config, copy := show(world.config))
    (world.root / "backups" / CLAIM).mkdir(parents=True)
    (world.root / "backups" / CLAIM / "config").touch()
    stored.clear()
    with pytest.raises(Refusal, match="lacks the Secret") as refused:
        show(world.config)
    assert "--saved" in refused.value.hint
    world.restic_errors["snapshots"] = Refusal("the password is wrong")
    with pytest.raises(Refusal, match="is wrong"):
        confirm(world.config, "another")
    assert stored == {}
    world.restic_errors.clear()
    confirm(world.config, copy)
    assert show(world.config) == copy


@pytest.mark.parametrize("reader", ["restored copy", "only from a file", "reads the password from"])
def test_the_file_stays_while_somebody_needs_it(world, stored, reader):
    copy, config = show(world.config), world.config
    if reader == "restored copy":
        config = replace(config, cluster_id="copy-0123456789")
        assert faults(config) == []
    elif reader == "only from a file":
        stored[LISTING] = {"data": {"old": json.dumps({"address": "192.0.2.1", "location": "/b"})}}
    else:
        config = replace(config, volume_backup_password_file=str(world.root / "backups" / password.PASSWORD_FILE))
        assert faults(config) == [("warning", "PasswordBesideBackups")]
    with pytest.raises(Refusal, match=reader):
        confirm(config, copy)
    assert is_in_target(world, copy)

"""Goal: wrong settings of S3 are refused before any request, and no message shows a key. Method: settings and
credentials files in a temporary directory; nothing connects."""

import os
import sys
import tomllib
from pathlib import Path

import pytest
from knarr.cluster.backup import backup_s3, backup_state
from knarr.cluster.backup.backup_state import Backup, BackupState
from knarr.cluster.config import load, resolve_config
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import backup_s3_settings, config_file
from knarr.conventions.faults import host_ref
from knarr.status import backup_status

from tests.support.clusters import ROOT
from tests.support.status import first_finding
from tests.unit.cluster.test_config_file import machine  # noqa: F401

KEYS = "aws_access_key_id = id\naws_secret_access_key = hunter2\n"


@pytest.fixture
def given(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict:
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    (tmp_path / "keys").write_text(f"[default]\n{KEYS}")
    return {
        "node_name": "a",
        "node_ip": "127.0.0.1",
        "snapshot_dir": "s3://bucket/prefix",
        "snapshot_s3_endpoint": "http://127.0.0.1:1",
        "snapshot_s3_credentials": str(tmp_path / "keys"),
    }


@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ({"snapshot_dir": "gs://bucket"}, "at a gs:// URL"),
        ({"snapshot_dir": "s3://"}, "name of a bucket"),
        ({"snapshot_dir": "s3://id:hunter2@bucket"}, "name of a bucket"),
        ({"snapshot_dir": "s3://bucket/a/../b"}, "path of the s3:// URL"),
        ({"snapshot_dir": "s3://bucket/a?secret=hunter2"}, "path of the s3:// URL"),
        ({"snapshot_s3_endpoint": "127.0.0.1:9000"}, "not the URL of a server"),
        ({"snapshot_s3_endpoint": "http://127.0.0.1:99999"}, "not the URL of a server"),
        ({"snapshot_s3_endpoint": "https://id:hunter2@127.0.0.1"}, "not the URL of a server"),
        ({"snapshot_s3_region": "a/b"}, "not the name of a region"),
        ({"snapshot_s3_credentials": None}, "there are no keys"),
        ({"snapshot_s3_ca": os.devnull}, "has no certificate"),
        ({"snapshot_dir": None, "role": "node"}, "is for masters"),
    ],
)
def test_wrong_settings_are_refused(tmp_path: Path, given: dict, changes: dict, error: str) -> None:
    with pytest.raises(Refusal, match=error) as raised:
        resolve_config(str(tmp_path / "data"), given | changes)
    assert "hunter2" not in raised.value.text()


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("id:hunter2", "is not a credentials file"),
        ("[default]\naws_access_key_id = id\n", "lacks aws_secret_access_key"),
        (f"[a]\n{KEYS}[b]\n{KEYS}", "lacks aws_access_key_id in its default profile"),
        (f"[default]\n{KEYS}  continued\n", "invalid characters"),
    ],
)
def test_a_wrong_credentials_file_is_not_shown(tmp_path: Path, given: dict, text: str, error: str) -> None:
    (tmp_path / "keys").write_text(text)
    with pytest.raises(Refusal, match=error) as raised:
        backup_s3_settings.load_access(given)
    assert "hunter2" not in raised.value.text()


@pytest.mark.parametrize(("lost", "error"), [("library", r"knarr[s3]"), ("keys", "cannot be read")])
def test_only_new_settings_stop_a_start(
    tmp_path: Path, given: dict, monkeypatch: pytest.MonkeyPatch, lost: str, error: str
) -> None:
    resolve_config(str(tmp_path / "data"), given).save()
    monkeypatch.setitem(sys.modules, "obstore", None) if lost == "library" else (tmp_path / "keys").unlink()
    config = resolve_config(str(tmp_path / "data"), given)
    assert error in first_finding(backup_status.faults(backup_status.status(config), host_ref("m"))).message
    with pytest.raises(Refusal) as raised:
        resolve_config(str(tmp_path / "data"), given | {"snapshot_dir": "s3://other"})
    assert error in raised.value.message


def test_the_hint_installs_the_version_of_the_extra() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert project["optional-dependencies"]["s3"] == [backup_s3_settings.REQUIREMENT]


@pytest.mark.parametrize("location", ["s3://bucket/prefix", "relative"])
def test_only_a_path_is_relative_to_the_configuration_file(tmp_path: Path, location: str) -> None:
    (tmp_path / "config.yaml").write_text(f"snapshot-dir: {location}")
    found = config_file.read(str(tmp_path / "config.yaml")).values["snapshot_dir"]
    assert found == (location if ":" in location else str(tmp_path / location))


def test_an_error_does_not_repeat_the_response() -> None:
    body = "<Error><Code>InvalidToken</Code><Token-0>hunter2</Token-0></Error>"
    assert (
        backup_s3.summarize_error(f"non-2xx status code: 400 Bad Request: {body}") == "400 Bad Request (InvalidToken)"
    )


def test_the_newest_backup_is_found_without_its_record(tmp_path: Path, given: dict) -> None:
    resolve_config(str(tmp_path / "data"), given).save()
    config = load(str(tmp_path / "data"))
    assert backup_state.newest_path(config) is None
    config.paths.backups.mkdir()
    old, new = (config.paths.backups / f"knarr-a-2026010{day}T000000Z.tar" for day in (1, 2))
    old.touch()
    new.touch()
    assert backup_state.newest_path(config) == str(new)
    backup_state.write(config, BackupState((Backup("s3://bucket/a", 1, 1), Backup(f"{new}.deleted", 1, 2))))
    assert backup_state.newest_path(config) == "s3://bucket/a"


def test_snapshots_go_to_a_new_bucket_unencrypted_only_on_request(machine, monkeypatch) -> None:  # noqa: F811
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "id")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
    with pytest.raises(Refusal, match="would control the cluster"):
        machine.start("snapshot-dir: s3://bucket")
    machine.start("snapshot-dir: s3://bucket\nsnapshot-recipients: none")
    assert machine.start("snapshot-dir: s3://bucket").snapshot_dir == "s3://bucket"
    with pytest.raises(Refusal, match="would control the cluster"):
        machine.start("snapshot-dir: s3://other")

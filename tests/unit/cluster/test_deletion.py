"""Goal: commands that delete a host's data say what that affects, ask only where somebody can answer, and `leave` keeps
what may be needed. Method: data directories of stopped hollow hosts, a fake API, and a pseudo-terminal."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from click.testing import CliRunner
from knarr.cli.verbs import down, reset
from knarr.client.errors import Forbidden
from knarr.cluster.config import Config, load, resolve_config
from knarr.cluster.hosts import deletion
from knarr.cluster.pki.prepare import make_data_dir
from knarr.cluster.refusal import Refusal
from knarr.volumes.disk.local_volumes import LocalVolumes, Record


def host(data_dir: Path, *volumes: str, **settings: Any) -> Config:
    config = Config(str(data_dir), "a", "127.0.0.1", runtime="hollow", **settings)
    config.save()
    local = LocalVolumes(data_dir, Path(config.volumes_dir) if config.volumes_dir else None)
    for name in volumes:
        details = Record(claim=f"ns/{name}", size="1Gi", policy="Delete")
        (local.open(local.directory / name, details, was_created=False) / "rows").touch()
    return config


def test_a_stopped_host_lists_what_it_would_lose(tmp_path: Path) -> None:
    config, said = host(tmp_path, "pvc-1"), list[str]()
    for path in ("volumes/pvc-old", "backups/one.tar", "replaced/then"):
        (tmp_path / path).mkdir(parents=True)
    config.paths.masters.write_text('["127.0.0.1:6443", "127.0.0.2:6443"]')
    deletion.report_impact(config, said.append)
    for expected in (
        "pvc-1: claim ns/pvc-1, size 1Gi, 0 KiB used, policy Delete when last mounted",
        "pvc-old: claim unknown",
        "backups/one.tar",
        "replaced/then",
        "127.0.0.2:6443 (master",
    ):
        assert expected in "\n".join(said)


@pytest.mark.parametrize("leaving", [False, True])
def test_the_bin_is_listed_and_deleted_but_is_no_volume(tmp_path: Path, monkeypatch, leaving: bool) -> None:
    monkeypatch.setattr(deletion, "call", Mock(side_effect=Forbidden(403, "Forbidden", "")))
    (disk := tmp_path / "disk").mkdir()
    data_dir, said = tmp_path / "data", list[str]()
    host(data_dir, "inside", "live")
    config = host(data_dir, "outside", volumes_dir=str(disk))
    local = LocalVolumes(data_dir, disk)
    for name in ("inside", "outside"):
        local.remove(name, to_bin=True)
    assert [each.path.name for each in deletion.volumes_in(data_dir, str(disk))] == ["live"]
    doomed = deletion.report_impact(config, said.append, leaving)
    deleted, kept = (text for text in said if text.startswith("Entries of the bin"))
    assert "deleted:" in deleted and "claim ns/inside" in deleted and "kept" in kept and "claim ns/outside" in kept
    if leaving:
        deletion.delete_after_leaving(config, doomed, said.append)
    else:
        deletion.delete_data(config)
    assert [entry.claim for entry in local.bin.entries()] == ["ns/outside"]
    assert (data_dir / "volumes/live/rows").exists() == leaving


def test_leave_deletes_only_volumes_whose_policy_is_delete_now(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def respond(_config: Config, _method: str, path: str, **_options: Any) -> dict[str, Any]:
        name = path.rpartition("/")[2]
        if name == "unreadable":
            raise Forbidden(403, "Forbidden", path)
        return {"spec": {"local": {"path": f"/v/{name}"}, "persistentVolumeReclaimPolicy": name.title()}}

    monkeypatch.setattr(deletion, "call", respond)
    data_dir, said = tmp_path / "data", list[str]()
    config = host(data_dir, "delete", "retain", "unreadable", role="node", join="127.0.0.2:6443")
    doomed = deletion.report_impact(config, said.append, leaving=True)
    (data_dir / "volumes" / "newer").mkdir()
    deletion.delete_after_leaving(config, doomed, said.append)
    assert [each.path.name for each in deletion.volumes_in(data_dir)] == ["newer", "retain", "unreadable"]
    assert (data_dir / "volumes/retain/rows").exists() and f"{data_dir}/volumes/retain" in said[-2]
    assert not config.paths.config.exists()
    make_data_dir(config.paths)  # as `join` does
    said.clear()
    deletion.purge(str(data_dir), said.append, None)
    assert "claim ns/retain" in "\n".join(said) and not data_dir.exists()


def test_a_purge_that_nobody_confirmed_leaves_the_volumes_in_the_next_clusters_bin(tmp_path: Path) -> None:
    data_dir, said = tmp_path / "data", list[str]()
    config = host(data_dir, "pvc-1")
    for _ in range(2):
        deletion.purge(config.data_dir, said.append, None, spares_volumes=True)
        assert "will be deleted" not in "\n".join(said) and "--purge --yes" in said[-1]
        assert not config.paths.config.exists() and not deletion.volumes_in(data_dir)
        (entry,) = LocalVolumes(data_dir).bin.entries()
        assert (entry.claim, entry.record["volume"]) == ("ns/pvc-1", "pvc-1") and (entry.path / "rows").exists()
    make_data_dir(config.paths)  # as `up` does
    deletion.purge(config.data_dir, said.append, None)
    assert not data_dir.exists()

    deletion.purge(host(data_dir).data_dir, said.append, None, spares_volumes=True)
    assert not data_dir.exists()


def host_with_backups(data_dir: Path, *volumes: str) -> tuple[Config, list[Path]]:
    settings = {"snapshot_dir": "own/snapshots", "volume_backup_dir": "restic", "volume_backup_password_file": "word"}
    config = host(data_dir, *volumes, **{name: str(data_dir / path) for name, path in settings.items()})
    backups = ("backups/knarr-a-1.tar", "own/snapshots/knarr-a-2.tar.age", "restic/ns/db/config", "word")
    for path in (*backups, "own/other", "store/log"):
        (data_dir / path).parent.mkdir(parents=True, exist_ok=True)
        (data_dir / path).touch()
    return config, [data_dir / each for each in backups]


def files_in(directory: Path) -> set[Path]:
    return {each for each in directory.rglob("*") if each.is_file()}


def test_reset_keeps_the_backups_also_from_the_next_cluster_and_only_purge_deletes_them(tmp_path: Path) -> None:
    data_dir = tmp_path / "data"
    config, backups = host_with_backups(data_dir, "pvc-1")
    kept = {*backups, config.paths.kept_backups}
    done = CliRunner().invoke(reset.command, ["--yes", "--data-dir", config.data_dir])
    assert files_in(data_dir) == kept
    assert f"Backups that will be kept:\n  {backups[0]}" in done.output
    assert f"`knarr down --purge --data-dir {data_dir}`" in done.output

    assert CliRunner().invoke(reset.command, ["--yes", "--data-dir", config.data_dir]).exit_code == 0
    make_data_dir(config.paths)  # as `up`, `join` and `snapshot restore` do
    host(data_dir)
    assert CliRunner().invoke(reset.command, ["--yes", "--data-dir", config.data_dir]).exit_code == 0
    assert files_in(data_dir) == kept

    said = list[str]()
    deletion.purge(config.data_dir, said.append, None)
    assert f"Backups that will be deleted:\n  {backups[0]}" in "\n".join(said)
    assert not data_dir.exists()


@pytest.mark.parametrize("volumes", [(), ("pvc-1",)])
def test_a_purge_that_nobody_confirmed_keeps_the_backups(tmp_path: Path, volumes: tuple[str, ...]) -> None:
    data_dir = tmp_path / "data"
    _, backups = host_with_backups(data_dir, *volumes)
    purge = ["--purge", "--data-dir", str(data_dir)]
    for _ in range(2):
        output = CliRunner().invoke(down.command, purge).output
        assert files_in(data_dir) >= set(backups) and not (data_dir / "store").exists()
        assert "will be deleted" not in output and f"`knarr down --purge --yes --data-dir {data_dir}`" in output
    assert CliRunner().invoke(down.command, [*purge, "--yes"]).exit_code == 0
    assert not data_dir.exists()


@pytest.mark.parametrize("volumes", [(), ("live",)])
def test_a_leave_that_nobody_confirmed_keeps_the_bin(tmp_path: Path, volumes: tuple[str, ...]) -> None:
    config, said = host(tmp_path, "gone", *volumes, role="node", join="127.0.0.2:6443"), list[str]()
    LocalVolumes(tmp_path).remove("gone", to_bin=True)
    deletion.delete_after_leaving(config, [], said.append, spares_volumes=True)
    assert [entry.claim for entry in LocalVolumes(tmp_path).bin.entries()] == ["ns/gone"]
    assert "bin" in "\n".join(said) and not config.paths.config.exists()
    make_data_dir(config.paths)  # as `join` does


@pytest.mark.parametrize("doomed", [[], ["pvc-1"]])
def test_leave_keeps_the_backups(tmp_path: Path, doomed: list[str]) -> None:
    config, backups = host_with_backups(tmp_path, "pvc-1")
    deletion.delete_after_leaving(config, doomed, Mock())
    assert files_in(tmp_path) >= set(backups)
    assert (tmp_path / "volumes/pvc-1/rows").exists() == (not doomed)
    assert not config.paths.store.exists()
    make_data_dir(config.paths)


def test_a_foreign_directory_with_backups_is_not_taken_for_a_kept_one(tmp_path: Path) -> None:
    (tmp_path / "backups").mkdir()
    (tmp_path / "backups/photos.tar").touch()
    with pytest.raises(Refusal):
        deletion.purge(str(tmp_path), Mock(), None)
    assert (tmp_path / "backups/photos.tar").exists()


def test_volumes_outside_the_data_directory_are_kept(tmp_path: Path) -> None:
    (tmp_path / "disk").mkdir()
    config, said = host(tmp_path / "data", "pvc-1", volumes_dir=str(tmp_path / "disk")), list[str]()
    deletion.purge(config.data_dir, said.append, None)
    assert f"will be kept:\n  {tmp_path}/disk/pvc-1" in "\n".join(said)
    assert (tmp_path / "disk/pvc-1/rows").exists() and not config.paths.data_dir.exists()


@pytest.mark.parametrize(("name", "problem"), [("absent", "is not a directory"), ("data/x", "in the data directory")])
def test_only_a_new_volumes_dir_must_be_usable(tmp_path: Path, name: str, problem: str) -> None:
    config = host(tmp_path / "data", volumes_dir=str(tmp_path / "unmounted"))
    assert load(config.data_dir).volumes_dir == config.volumes_dir
    with pytest.raises(Refusal, match=problem):
        resolve_config(config.data_dir, {"volumes_dir": str(tmp_path / name)})
    assert not (tmp_path / name).exists()


@pytest.mark.parametrize(
    ("command", "terminals", "answer", "fate"),
    [
        ("down --purge", ("stdin", "stderr"), "n", "kept"),
        ("down --purge", ("stdin", "stderr"), "y", "deleted"),
        ("down --purge --yes", ("stdin", "stderr"), "n", "deleted"),
        ("down --purge", ("stdin",), "n", "in the bin"),
        ("down --purge", (), "n", "in the bin"),
        ("reset", (), "n", "kept"),
        ("reset", (), "y", "deleted"),
    ],
)
def test_who_is_asked(tmp_path: Path, command: str, terminals: tuple[str, ...], answer: str, fate: str) -> None:
    config, line = host(tmp_path / "data", "pvc-1"), f"{answer}\n".encode()
    keyboard, terminal = os.openpty()
    try:
        os.write(keyboard, line)
        streams: dict[str, Any] = dict.fromkeys(terminals, terminal) if terminals else {"input": line}
        arguments = [sys.executable, "-m", "knarr", *command.split(), "--data-dir", config.data_dir]
        done = subprocess.run(arguments, **streams, check=False, timeout=120)
    finally:
        os.close(keyboard)
        os.close(terminal)
    assert (done.returncode == 0) == (not config.paths.config.exists()) == (fate != "kept")
    assert config.paths.data_dir.exists() == (fate != "deleted")
    assert bool(LocalVolumes(config.paths.data_dir).bin.entries()) == (fate == "in the bin")

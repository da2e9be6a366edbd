"""Goal: `up` starts no volume empty while Docker has its data.
Method: Docker's directories are files of the test."""

import json
from pathlib import Path
from unittest.mock import Mock

import pytest
from knarr.compose import checks, docker_volumes
from knarr.releasing.errors import ReleaseFailed

from tests.support.plans import skip_plans
from tests.unit.compose.projects import bind, project, volume
from tests.unit.compose.sessions import cluster as cluster
from tests.unit.compose.sessions import planning_session as planning_session


@pytest.fixture
def docker_data(tmp_path, monkeypatch):
    """The files of Docker's volume shop_data. Its volume shop_logs is empty."""
    monkeypatch.setattr(docker_volumes, "DAEMON_CONFIG", tmp_path / "daemon.json")
    (tmp_path / "daemon.json").write_text(json.dumps({"data-root": str(tmp_path)}))
    for name in ("shop_data/_data/rows", "shop_logs/_data"):
        (tmp_path / "volumes" / name).mkdir(parents=True)
    return tmp_path / "volumes/shop_data/_data"


def test_data_in_a_volume_of_docker_stops_the_first_release(planning_session, docker_data):
    session = planning_session
    services = {"db": {"scale": 0, "volumes": [volume("data", "/data"), volume("logs", "/logs")]}}
    with pytest.raises(ReleaseFailed, match=r"^the volume data: it would start empty.* shop_data\b") as refusal:
        session.up(services)
    assert "logs" not in str(refusal.value) and not checks.has_namespace(session.stored)
    assert session.up(services, accept=["data-hidden"]) == ["db creating"]
    assert session.up(services) == ["db unchanged"]


def test_a_project_that_copies_a_volume_of_docker_is_not_stopped(docker_data):
    copying = project({"db": {"volumes": [bind(docker_data, "/old"), volume("data", "/new")]}})
    assert docker_volumes.find(copying, ["data"]) == ({}, [])
    assert found_in_docker() == ["data"]


def found_in_docker():
    filled, unread = docker_volumes.find(project({"db": {"volumes": [volume("data")]}}), ["data"])
    assert unread == []
    return list(filled)


@pytest.mark.parametrize("how", ["default", "sudo", "XDG_DATA_HOME", "daemon.json"])
def test_the_volumes_of_rootless_docker_are_found(tmp_path, monkeypatch, how):
    home, root = tmp_path / "home", tmp_path / "elsewhere/docker"
    monkeypatch.setenv("HOME", str(tmp_path if how == "sudo" else home))
    monkeypatch.delenv("XDG_CONFIG_HOME", raising=False)
    monkeypatch.setenv("XDG_DATA_HOME", str(root.parent) if how == "XDG_DATA_HOME" else "")
    if how == "sudo":
        monkeypatch.setenv("SUDO_USER", "ann")
        monkeypatch.setattr("pwd.getpwnam", lambda _: Mock(pw_dir=str(home)))
    if how in ("default", "sudo"):
        root = home / ".local/share/docker"
    if how == "daemon.json":
        (home / ".config/docker").mkdir(parents=True)
        (home / ".config/docker/daemon.json").write_text(json.dumps({"data-root": str(root)}))
    assert found_in_docker() == []
    (root / "volumes/shop_data/_data/rows").mkdir(parents=True)
    assert found_in_docker() == ["data"]


@pytest.mark.parametrize(
    ("daemon", "is_stopped"), [("echo shop_data", True), ("exit 1", True), ("echo shop_database", False)]
)
def test_an_unreadable_volume_stops_the_release_unless_docker_says_that_it_has_none(
    planning_session, docker_data, tmp_path, monkeypatch, daemon, is_stopped
):
    def iterdir(path, real=Path.iterdir):
        if path == docker_data:
            raise PermissionError(13, "Permission denied")
        return real(path)

    (tmp_path / "docker").write_text(f"#!/bin/sh\n{daemon}\n")
    (tmp_path / "docker").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(Path, "iterdir", iterdir)
    skip_plans(monkeypatch)
    services = {"db": {"scale": 0, "volumes": [volume("data")]}}
    if is_stopped:
        with pytest.raises(ReleaseFailed, match="not checked: whether Docker's volume shop_data has data"):
            planning_session.up(services)
    assert planning_session.up(services, accept=["not-read"] * is_stopped) == ["db creating"]

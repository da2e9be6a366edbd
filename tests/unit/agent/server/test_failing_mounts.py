"""Goal: a mount that returns errors never passes for a healthy one. Method: opening it fails with each error."""

import errno
from pathlib import Path
from types import SimpleNamespace

import pytest
from knarr.agent.server import container_mounts
from knarr.agent.server.container_mounts import RunningContainer, VolumeMount, examine


@pytest.mark.parametrize(
    ("number", "states"),
    [(errno.EIO, ["hanging"]), (errno.ESTALE, ["hanging"]), (errno.ENOTCONN, ["hanging"]), (errno.ENOENT, [])],
)
def test_a_failing_mount_is_reported_but_an_ended_container_is_not(monkeypatch, number, states):
    def fail(*_):
        raise OSError(number, "failed")

    monkeypatch.setattr(container_mounts, "open_in_root", fail)
    mount = VolumeMount("/data", SimpleNamespace(host_path=None, claim="data"))
    container = RunningContainer("app", [Path("/proc/self")], 0, [mount])
    assert [each.state for each in examine(container, 0)] == states


@pytest.mark.parametrize(
    ("number", "kind", "is_running", "states"),
    [
        (errno.EACCES, "ext4", True, ["unexamined"]),
        (errno.EMFILE, "nfs4", True, ["unexamined"]),
        (errno.EACCES, "nfs4", True, ["denied"]),
        (errno.EPERM, "fuse.sshfs", True, ["denied"]),
        (errno.EACCES, "ext4", False, []),
        (errno.ENOTDIR, "ext4", True, []),
    ],
)
def test_other_errors_leave_a_mount_unexamined(monkeypatch, tmp_path, number, kind, is_running, states):
    def fail(*_):
        raise OSError(number, "failed")

    monkeypatch.setattr(container_mounts, "open_in_root", fail)
    (tmp_path / "mountinfo").write_text(f"1 0 0:1 / / rw - overlay o rw\n2 1 0:2 / /data rw - {kind} s rw\n")
    if is_running:
        (tmp_path / "root").symlink_to("/")
    mount = VolumeMount("/data/", SimpleNamespace(host_path=None, claim="data"))
    assert [each.state for each in examine(RunningContainer("app", [tmp_path], 0, [mount]), 0)] == states


@pytest.mark.parametrize(("is_running", "states"), [(True, ["unexamined"]), (False, [])])
def test_an_unreadable_table_of_mounts_counts_only_while_the_container_runs(tmp_path, is_running, states):
    (tmp_path / "mountinfo").mkdir()
    if is_running:
        (tmp_path / "root").symlink_to("/")
    assert [each.state for each in examine(RunningContainer("app", [tmp_path], 0, []), 0)] == states

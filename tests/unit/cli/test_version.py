"""Goal: a build names its commit, and `knarr status` shows the processes that run another build."""

import pytest
from click.testing import CliRunner
from knarr.cli.root import root
from knarr.cli.verbs.status import version_lines
from knarr.kits.build_stamp import BUILD, Build, read_stamp


def test_a_stamp_gives_commit_tree_state_and_date(tmp_path):
    (tmp_path / "stamp").write_text(f"{'ab' * 20} dirty 2026-01-31T10:00:00Z\n")
    assert str(read_stamp(tmp_path / "stamp")) == f"{BUILD.version} (commit abababababab, dirty, 2026-01-31T10:00:00Z)"


@pytest.mark.parametrize("content", [None, b"", b"\xff", b"abc clean"])
def test_without_a_usable_stamp_only_the_version_is_known(tmp_path, content):
    if content is not None:
        (tmp_path / "stamp").write_bytes(content)
    assert read_stamp(tmp_path / "stamp") == Build(BUILD.version)


def test_the_command_prints_its_build():
    assert CliRunner().invoke(root, ["--version"]).output == f"knarr {BUILD}\n"


def test_status_names_only_running_processes_of_other_builds():
    roles = {"supervisor": {"version": "2"}, "server": {"version": "1"}, "controllers": {}, "agent": {"version": ""}}
    assert [line.strip() for line in version_lines({"version": "2", "roles": roles})] == [
        "version     2",
        "server: 1, until it restarts",
        "agent: unknown, until it restarts",
    ]

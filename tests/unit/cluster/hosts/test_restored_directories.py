"""Goal: a snapshot has the manifests and the admission files, and a restore overwrites none. Method: real files."""

import shutil
from dataclasses import replace

import pytest
from knarr.cluster.backup import saved_directories
from knarr.cluster.backup.saved_directories import Directory, from_members, to_members
from knarr.cluster.hosts.restored_directories import put_back

from tests.unit.cluster.host_fakes import new_master, refused, write_files

FILES = {"a.yaml": b"a", "b.yaml": b"b"}


def contents(root):
    return {str(path.relative_to(root)): path.read_bytes() for path in root.rglob("*") if path.is_file()}


def test_a_new_host_gets_the_manifests_and_the_setting(tmp_path, said, monkeypatch):
    monkeypatch.setattr(saved_directories, "MEMBER_BYTES_MAX", 4)
    root, files = tmp_path / "manifests", {"large.yaml": b"0123456789", "sub/empty.json": b""}
    (root / "sub").mkdir(0o755, parents=True)
    write_files(root, files | {".hidden.yaml": b"", "open.yaml": b"anybody's"})
    (root / "open.yaml").chmod(0o666)
    config = new_master(tmp_path / "data")
    members = to_members(saved_directories.collect(replace(config, manifests_dir=str(root))))
    assert max(len(each) for name, each in members.items() if name != saved_directories.INDEX) == 4
    shutil.rmtree(root)
    assert put_back(config, from_members(members), False, said).manifests_dir == str(root)
    assert contents(root) == files and f"the snapshot lacks {root}/open.yaml" in said.text
    own = replace(config, manifests_dir=str(tmp_path / "own"))
    assert put_back(own, from_members(members), False, said) == own and contents(tmp_path / "own") == files


@pytest.mark.parametrize(
    ("is_admission", "is_copy", "present", "after", "aside"),
    [
        (False, False, {"a.yaml": b"newer"}, {"a.yaml": b"newer", "b.yaml": b"b"}, ["a.yaml"]),
        (False, False, {"c.yaml": b"c"}, FILES | {"c.yaml": b"c"}, []),
        (False, True, {"a.yaml": b"a"}, {"a.yaml": b"a"}, ["b.yaml"]),
        (True, True, {}, FILES, []),
        (True, False, {"a.yaml": b"a"}, FILES, []),
        (True, False, {"renamed.yaml": b"a"}, {"renamed.yaml": b"a"}, ["a.yaml", "b.yaml"]),
    ],
)
def test_present_files_stay_and_each_difference_is_named(tmp_path, said, is_admission, is_copy, present, after, aside):
    root, config = tmp_path / "files", new_master(tmp_path / "data")
    write_files(root, present)
    put_back(config, [Directory(str(root), is_admission, FILES)], is_copy, said)
    assert contents(root) == after
    assert {path.name: path.read_bytes() for path in config.paths.replaced.glob("*/*")} == {
        name: FILES[name] for name in aside
    }
    warnings = "".join(line for line in said if line.startswith("warning: "))
    assert all(name in warnings for name in (*aside, *(present.keys() - FILES.keys())))


def test_a_snapshot_without_directories_changes_nothing_and_a_wrong_index_is_refused():
    assert to_members([]) == {} and from_members({}) == []
    with refused("is invalid"):
        from_members(to_members([Directory("/m", False, {"../outside.yaml": b""})]))


def test_a_missing_directory_and_a_link_to_nothing_are_named(tmp_path, said):
    root = tmp_path / "manifests"
    config = replace(new_master(tmp_path / "data"), manifests_dir=str(root))
    put_back(config, from_members(to_members(saved_directories.collect(config))), False, said)
    assert said.text.strip() == f"warning: the snapshot lacks {root}: it does not exist"
    root.mkdir(0o755)
    (root / "a.yaml").symlink_to(tmp_path / "gone")
    put_back(config, [Directory(str(root), False, FILES)], False, said)
    assert "a.yaml (a link to nothing)" in said.text and not (tmp_path / "gone").exists()

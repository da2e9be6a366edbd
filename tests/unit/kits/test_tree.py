"""Goal: work on a tree stays inside it, whatever it contains and however it changes. Method: real directories, with a
neighbor that must stay untouched."""

import os
from pathlib import Path

import pytest
from knarr.kits import tree


@pytest.fixture
def root(tmp_path: Path) -> Path:
    for name in ("root", "outside"):
        (tmp_path / name).mkdir()
    (tmp_path / "outside/file").write_bytes(b"x" * 100_000)
    (tmp_path / "root/link").symlink_to(tmp_path / "outside")
    return tmp_path / "root"


def test_a_tree_deeper_than_the_limits_of_paths_and_recursion_is_measured_and_removed(root: Path) -> None:
    with tree.open_directory(root, ["level"] * 1200, 0o755) as deepest:
        empty = tree.disk_usage(root)
        tree.create_file("file", os.urandom(8192), 0o644, deepest)
        os.link("file", "again", src_dir_fd=deepest, dst_dir_fd=deepest)
    assert tree.disk_usage(root) == empty + 8192
    tree.remove(root)
    assert not root.exists() and tree.disk_usage(root) == 0


def test_links_are_not_followed(root: Path) -> None:
    assert [entry.name for entry in tree.walk(root)] == ["link"]
    assert tree.disk_usage(root / "link") == 0
    for parts in (["link", "new"], ["..", "outside", "new"]):
        with pytest.raises(OSError):
            tree.make_directories(root, parts, 0o755)
    tree.remove(root)
    assert os.listdir(root.parent / "outside") == ["file"]


def test_only_regular_files_are_opened(root: Path) -> None:
    os.mkfifo(root / "fifo")
    for name in ("fifo", "link"):
        with pytest.raises(OSError, match="not a regular file"):
            tree.open_file(root / name)


def test_a_directory_that_becomes_a_link_is_not_entered(root: Path) -> None:
    (root / "swapped").mkdir()

    def swap(_: tree.Entry) -> bool:
        (root / "swapped").rmdir()
        (root / "swapped").symlink_to("link")
        return True

    assert [entry.name for entry in tree.walk(root, swap)] == ["link"]


@pytest.mark.parametrize("parent_goes", [False, True])
def test_a_directory_that_moves_up_does_not_lead_the_walk_above_the_root(root: Path, parent_goes: bool) -> None:
    (root / "a/b/c/d").mkdir(parents=True)
    parents = {}
    for entry in tree.walk(root):
        parents[entry.name] = Path(os.readlink(tree.descriptor_path(entry.parent)))
        if entry.name == "d":
            (root / "a/b/c").rename(root / "moved")
            if parent_goes:
                (root / "a/b").rmdir()
    assert parents["a"] == parents["link"] == root
    assert all(parent.is_relative_to(root) for parent in parents.values())

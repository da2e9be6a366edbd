"""Goal: a file is called missing only if it is. Method: real files, and system calls that fail like a broken disk."""

import errno
import os
from pathlib import Path
from unittest.mock import Mock

import pytest
from knarr.kits.system import presence

CHECKS = ("exists", "is_dir", "is_file", "is_socket", "is_symlink")


@pytest.fixture
def tree(tmp_path):
    for name in ("a/x.json", "a/deep/y.json", "b/x.json", ".hidden", "file"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    for name, target in (("link", "a"), ("dangling", "nothing"), ("loop", "loop")):
        (tmp_path / name).symlink_to(target)
    return tmp_path


@pytest.mark.parametrize("check", CHECKS)
@pytest.mark.parametrize("name", ["a", "file", "link", "dangling", "loop", "nothing", "file/below", "nul\0"])
def test_a_healthy_disk_gives_the_answers_of_pathlib(tree, check, name):
    assert getattr(presence, check)(tree / name) == getattr(Path, check)(tree / name)


@pytest.mark.parametrize("pattern", ["*", "[!.]*", "*/x.json", "a/*/*.json", "a/deep", "nothing/*", "file/*"])
def test_a_pattern_matches_as_in_pathlib(tree, pattern):
    assert sorted(presence.glob(tree, pattern)) == sorted(tree.glob(pattern))


def test_descendants_include_links_but_not_what_they_lead_to(tree):
    assert sorted(presence.descendants(tree)) == sorted(tree.rglob("*"))


@pytest.mark.parametrize("check", CHECKS)
@pytest.mark.parametrize("number", [errno.EIO, errno.ESTALE, errno.EACCES])
def test_an_error_is_not_taken_for_a_missing_file(tree, monkeypatch, check, number):
    with monkeypatch.context() as patch, pytest.raises(OSError, match=os.strerror(number)):
        patch.setattr(os, "stat", Mock(side_effect=OSError(number, os.strerror(number))))
        getattr(presence, check)(tree / "file")


@pytest.mark.parametrize("number", [errno.EIO, errno.EMFILE])
def test_an_error_is_not_taken_for_an_empty_directory(tree, monkeypatch, number):
    with monkeypatch.context() as patch, pytest.raises(OSError, match=os.strerror(number)):
        patch.setattr(os, "listdir", Mock(side_effect=OSError(number, os.strerror(number))))
        list(presence.glob(tree, "*"))

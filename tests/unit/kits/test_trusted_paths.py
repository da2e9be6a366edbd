"""Goal: a file counts as protected only if no stranger can replace it. Method: small trees with one odd entry each."""

import os
import pwd
from pathlib import Path

import pytest
from knarr.kits.system.trusted_paths import find_exposure

NOBODY, NO_ACCOUNT = 65534, 54321
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="chown needs root")


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    for name in ("above/root/sub/file", "outside/far/target"):
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).touch()
    (tmp_path / "between").mkdir()
    (tmp_path / "between/hop").symlink_to(tmp_path / "outside/far/target")
    (tmp_path / "above/root/link").symlink_to("../../between/hop")
    return tmp_path


def exposed(tree: Path) -> list[str]:
    return [name for name in ("sub/file", "link") if find_exposure(tree / "above/root", name)]


@pytest.mark.parametrize(
    ("entry", "mode", "names"),
    [
        ("above", 0o777, ["sub/file", "link"]),
        ("above", 0o1777, []),
        ("above/root", 0o1777, ["sub/file", "link"]),
        ("above/root", 0o775, []),
        ("above/root/sub", 0o1777, ["sub/file"]),
        ("above/root/sub/file", 0o666, ["sub/file"]),
        ("between", 0o777, ["link"]),
        ("outside", 0o777, ["link"]),
        ("outside/far", 0o1777, []),
        ("outside/far/target", 0o646, ["link"]),
    ],
)
def test_what_every_user_may_write_to(tree: Path, entry: str, mode: int, names: list[str]) -> None:
    (tree / entry).chmod(mode)
    assert exposed(tree) == names
    assert all(f"write to {tree / entry};" in find_exposure(tree / "above/root", name) for name in names)


@needs_root
@pytest.mark.parametrize("owner", [NOBODY, NO_ACCOUNT])
@pytest.mark.parametrize("entry", ["above", "above/root", "above/root/sub/file", "between", "outside/far/target"])
def test_no_entry_may_belong_to_nobody(tree: Path, entry: str, owner: int) -> None:
    os.chown(tree / entry, owner, -1)
    assert exposed(tree)


@needs_root
def test_a_user_is_trusted_through_the_configured_path_or_its_group(tree: Path) -> None:
    user, root = pwd.getpwnam("daemon"), tree / "above/root"
    os.chown(root / "sub/file", user.pw_uid, -1)
    assert "belongs to daemon" in find_exposure(root, "sub/file")
    os.chown(root / "sub", -1, user.pw_gid)
    (root / "sub").chmod(0o775)
    assert not exposed(tree)
    (root / "sub").chmod(0o755)
    os.chown(root, user.pw_uid, -1)
    assert not exposed(tree)
    (tree / "above").chmod(0o1777)
    assert exposed(tree) == ["sub/file", "link"], "anybody can have created it"


def test_a_loop_of_links_ends(tmp_path: Path) -> None:
    (tmp_path / "loop").symlink_to("loop")
    assert "too many links" in find_exposure(tmp_path, "loop")

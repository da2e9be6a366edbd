"""Goal: layers are merged as in overlayfs, and cannot touch files outside their directory. Method: tars in memory."""

import io
import os
import tarfile
import threading
from contextlib import suppress
from pathlib import Path
from tarfile import CHRTYPE, DIRTYPE, LNKTYPE, REGTYPE, SYMTYPE

import pytest
from knarr.agent.images.layers import apply_layer

Entry = str | tuple[str, bytes, str]
"""The name of a file, or a name, type and link target."""


def apply(root: Path, *entries: Entry) -> None:
    root.mkdir(exist_ok=True)
    with tarfile.open(fileobj=(layer := io.BytesIO()), mode="w:gz") as tar:
        for entry in entries:
            info = tarfile.TarInfo()
            info.name, info.type, info.linkname = (entry, REGTYPE, "") if isinstance(entry, str) else entry
            info.uid, info.gid, info.mode, info.mtime = os.getuid(), os.getgid(), 0o2750, 1000
            tar.addfile(info)
    layer.seek(0)
    apply_layer(layer, root, threading.Event())


@pytest.mark.parametrize(
    ("lower", "upper", "expected"),
    [
        (["a/b", "c"], [".wh.a"], "c"),
        (["a/b"], ["a/c", "a/.wh..wh..opq"], "a a/c"),
        (["a/b"], [("a", DIRTYPE, ""), "./a/c"], "a a/b a/c"),
        (["a/b"], ["a"], "a"),
        (["a"], ["a/b/c"], "a a/b a/b/c"),
        (["a"], [("b", LNKTYPE, "a"), ("device", CHRTYPE, "")], "a b"),
    ],
)
def test_an_upper_layer_changes_the_lower_one(
    tmp_path: Path, lower: list[Entry], upper: list[Entry], expected: str
) -> None:
    apply(tmp_path, *lower)
    apply(tmp_path, *upper)
    assert " ".join(sorted(str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*"))) == expected
    assert {(p.stat().st_mode, p.stat().st_mtime) for p in tmp_path.rglob("*") if p.is_file()} == {(0o102750, 1000)}


@pytest.mark.parametrize(
    "entry",
    [
        *("../outside/file", "dir/file", "dir/new", "file", "dir/.wh.file", "dir/.wh..wh..opq", ".wh.dir", ".wh..."),
        *(("dir", DIRTYPE, ""), ("x", LNKTYPE, "dir/file"), ("x", LNKTYPE, "file"), ("x", LNKTYPE, "../outside/file")),
    ],
)
def test_a_layer_stays_in_its_directory(tmp_path: Path, entry: Entry) -> None:
    outside, file = tmp_path / "outside", tmp_path / "outside/file"
    outside.mkdir()
    file.write_text("kept")
    before = outside.stat(), file.stat()
    apply(tmp_path / "root", ("dir", SYMTYPE, str(outside)), ("file", SYMTYPE, str(file)))
    with suppress(OSError):
        apply(tmp_path / "root", entry)
    assert (outside.stat(), file.stat()) == before and os.listdir(outside) == ["file"]


def test_a_layer_may_be_compressed_with_zstd(tmp_path):
    with tarfile.open(fileobj=(layer := io.BytesIO()), mode="w:zst") as tar:
        entry = tarfile.TarInfo("file")
        entry.size, entry.uid, entry.gid = 4, os.getuid(), os.getgid()
        tar.addfile(entry, io.BytesIO(b"text"))
    apply_layer(layer, tmp_path, threading.Event())
    assert (tmp_path / "file").read_text() == "text"


def test_a_layer_is_abandoned_when_no_pod_waits(tmp_path: Path) -> None:
    with tarfile.open(fileobj=(layer := io.BytesIO()), mode="w") as tar:
        tar.addfile(tarfile.TarInfo("a"))
    (cancelled := threading.Event()).set()
    with pytest.raises(InterruptedError):
        apply_layer(layer, tmp_path, cancelled)
    assert not os.listdir(tmp_path)


def test_links_keep_their_targets_and_an_implied_directory_replaces_a_file(tmp_path: Path) -> None:
    apply(tmp_path, (".", DIRTYPE, ""), "a/b", "a/kept", ("soft", SYMTYPE, "a/kept"), ("hard", LNKTYPE, "a/kept"))
    apply(tmp_path, "a/b/c")
    assert (tmp_path / "a/b/c").is_file() and os.readlink(tmp_path / "soft") == "a/kept"
    assert (tmp_path / "hard").samefile(tmp_path / "a/kept")


@pytest.mark.parametrize("name", ["a/.wh.", "a/.wh..", "a/.wh..."])
def test_a_whiteout_of_its_own_directory_is_refused(tmp_path: Path, name: str) -> None:
    apply(tmp_path / "root", "a/b")
    with pytest.raises(OSError, match="invalid whiteout"):
        apply(tmp_path / "root", name)
    assert (tmp_path / "root/a/b").exists()

"""Goal: whatever the length of a data directory, the paths of containerd's sockets are short enough. Method: folders
of every length around its limit ("unix socket path too long (> 104)"). Written files survive a power cut: the
calls of fsync are recorded."""

import os
from pathlib import Path

import pytest
from knarr.kits.system.paths import make_directory, socket_dir, write_atomic


@pytest.mark.parametrize("length", range(70, 120))
def test_a_socket_s_path_is_never_longer_than_containerd_takes(length: int) -> None:
    folder = Path("/" + "d" * (length - 1))
    chosen = socket_dir(folder, "containerd.sock.ttrpc", Path("/run"))
    assert len(str(chosen / "containerd.sock.ttrpc")) <= 104
    assert (chosen == folder) == (length + len("/containerd.sock.ttrpc") <= 104)


def test_content_is_synced_before_the_rename_and_names_after_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file, synced = tmp_path / "a" / "b" / "file", []

    def fsync(descriptor: int) -> None:
        path = Path(f"/proc/self/fd/{descriptor}").readlink()
        synced.append((path if path.is_dir() else path.read_bytes(), file.exists()))

    monkeypatch.setattr(os, "fsync", fsync)
    make_directory(file.parent)
    write_atomic(file, b"content")
    assert synced == [(tmp_path / "a", False), (tmp_path, False), (b"content", False), (file.parent, True)]


def test_a_failed_write_leaves_no_scratch_file(tmp_path: Path) -> None:
    (tmp_path / "taken").mkdir()
    with pytest.raises(IsADirectoryError):
        write_atomic(tmp_path / "taken", b"content")
    assert os.listdir(tmp_path) == ["taken"]

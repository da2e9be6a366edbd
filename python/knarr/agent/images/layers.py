"""Unpacks an archive from `docker save` into a directory, because Docker has no API that mounts an image on the host.

Anyone can write a layer, so no symbolic link is followed. Devices, FIFOs and extended attributes are left out.
Source: OCI's image specification, layer.md.
"""

import json
import os
import posixpath
import shutil
import stat
import tarfile
import threading
import zlib
from collections.abc import Iterator
from compression.zstd import ZstdError
from contextlib import suppress
from pathlib import Path
from typing import IO

from knarr.kits import tree

WHITEOUT, OPAQUE = ".wh.", ".wh..wh..opq"
DIRECTORY_MODE = 0o755


def unpack(archive: IO[bytes], root: Path, cancelled: threading.Event, is_flat: bool = False) -> None:
    """Create `root` with the files of the archive's image. Blocks. Raises OSError.

    is_flat: the archive has the files themselves, as from `docker export`.
    """
    tree.make_directories(root.parent, [root.name], DIRECTORY_MODE)
    try:
        if is_flat:
            apply_layer(archive, root, cancelled)
            return
        archive.seek(0)
        with tarfile.open(fileobj=archive) as outer:
            for name in json.load(_content(outer, "manifest.json"))[0]["Layers"] or ():
                apply_layer(_content(outer, name), root, cancelled)
    except (tarfile.TarError, zlib.error, ZstdError, EOFError, LookupError, ValueError, OverflowError) as error:
        raise OSError(f"cannot unpack the image: {error}") from None


def apply_layer(layer: IO[bytes], root: Path, cancelled: threading.Event) -> None:
    # Whiteouts come first, because they hide only the files of lower layers.
    if os.listdir(root):
        for _, _, (*parents, name) in _entries(layer, cancelled):
            if name.startswith(WHITEOUT):
                _apply_whiteout(root, parents, name)
    for tar, entry, parts in _entries(layer, cancelled):
        if not any(part.startswith(WHITEOUT) for part in parts):
            _make_parents(root, parts[:-1])
            with tree.open_directory(root, parts[:-1]) as parent:
                _create(tar, entry, root, parent, parts[-1])


def _content(tar: tarfile.TarFile, entry: str | tarfile.TarInfo) -> IO[bytes]:
    if (content := tar.extractfile(entry)) is None:
        raise OSError(f"{entry} is not a file")
    return content


def _split(name: str) -> list[str]:
    """The components of a path in the image. `..` cannot lead above the image's root."""
    return [part for part in posixpath.normpath(f"/{name}").split("/") if part]


def _entries(
    layer: IO[bytes], cancelled: threading.Event
) -> Iterator[tuple[tarfile.TarFile, tarfile.TarInfo, list[str]]]:
    layer.seek(0)
    with tarfile.open(fileobj=layer) as tar:
        while (entry := tar.next()) is not None:
            if cancelled.is_set():
                raise InterruptedError("no pod waits for the image")
            vars(tar)["members"].clear()  # tarfile would keep all entries in memory.
            if parts := _split(entry.name):
                yield tar, entry, parts


def _remove(parent: int, name: str) -> None:
    if name in ("", ".", ".."):
        raise OSError(f"the image has the invalid whiteout {WHITEOUT}{name}")
    tree.remove(Path(tree.descriptor_path(parent), name))


def _apply_whiteout(root: Path, parents: list[str], name: str) -> None:
    with suppress(FileNotFoundError, NotADirectoryError), tree.open_directory(root, parents) as parent:
        for hidden in os.listdir(parent) if name == OPAQUE else [name.removeprefix(WHITEOUT)]:
            _remove(parent, hidden)


def _make_parents(root: Path, parts: list[str]) -> None:
    """Create an entry's parent directories, even if the layer has no entries for them.

    As in overlayfs, a directory replaces any file or link that has the same path.
    """
    try:
        tree.make_directories(root, parts, DIRECTORY_MODE)
    except NotADirectoryError:
        for length, name in enumerate(parts):
            with tree.open_directory(root, parts[:length]) as parent:
                if not _is_directory(parent, name):
                    _remove(parent, name)
                    break
        tree.make_directories(root, parts, DIRECTORY_MODE)


def _is_directory(parent: int, name: str) -> bool:
    with suppress(FileNotFoundError):
        return stat.S_ISDIR(os.lstat(name, dir_fd=parent).st_mode)
    return False


def _create(tar: tarfile.TarFile, entry: tarfile.TarInfo, root: Path, parent: int, name: str) -> None:
    if not (entry.isdir() and _is_directory(parent, name)):
        _remove(parent, name)
    if entry.isdir():
        with suppress(FileExistsError):
            os.mkdir(name, dir_fd=parent)
    elif entry.isreg():
        with open(os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=parent), "wb") as file:
            shutil.copyfileobj(_content(tar, entry), file)
    elif entry.issym():
        os.symlink(entry.linkname, name, dir_fd=parent)
    else:
        if entry.islnk():
            *parents, target = _split(entry.linkname)
            with tree.open_directory(root, parents) as source:
                os.link(target, name, src_dir_fd=source, dst_dir_fd=parent, follow_symlinks=False)
        return
    os.chown(name, entry.uid, entry.gid, dir_fd=parent, follow_symlinks=False)
    os.utime(name, (entry.mtime, entry.mtime), dir_fd=parent, follow_symlinks=False)
    if not entry.issym():
        os.chmod(name, entry.mode & 0o7777, dir_fd=parent)

"""Fills an empty volume with the files that an image has at its mount path, as Docker does.

The files are copied into the directory COPYING. Once they are on disk, that directory is renamed to COPIED, and its
entries are moved up into the volume. So no container starts with a partial copy, and the next attempt repairs a crash
at any step. Another container may write to the volume meanwhile, so no link in the volume is followed, and nothing is
overwritten. All functions block.
"""

import errno
import fcntl
import os
import stat
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from knarr.kits import tree
from knarr.kits.system.presence import is_dir, is_symlink
from knarr.volumes.disk.changes import sync

COPYING: Final = ".knarr-copying"
COPIED: Final = ".knarr-copied"
_NOT_DATA: Final = {"lost+found", COPYING}
_LINKS_MAX: Final = 40
_DEPTH_MAX: Final = 128
_ATTRIBUTES: Final = ("user.", "security.capability", "system.posix_acl_")


def needs_filling(volume: Path) -> bool:
    """Whether the volume is empty, or an earlier attempt to fill it is unfinished. Raises OSError."""
    with os.scandir(volume) as entries:
        is_empty = all(entry.name in _NOT_DATA for entry in entries)
    return is_empty or os.path.lexists(volume / COPIED)


def fill(volume: Path, image: Path, mount_path: str) -> None:
    """Copy an image's files into a volume.

    image: the root of the image's files. Raises OSError.
    """
    parts = resolve(image, mount_path)
    if parts is None:
        return
    with tree.open_directory(image, parts) as source, tree.open_directory(volume) as root:
        try:  # Do not wait for the lock: a container that holds it could block this thread for ever.
            fcntl.flock(root, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise OSError(errno.EBUSY, "another pod is filling it") from None
        if not needs_filling(volume):
            return
        if not os.path.lexists(volume / COPIED):
            tree.remove(volume / COPYING)
            with tree.open_directory(volume, [COPYING], create_mode=0o700) as target:
                _Copier(volume).copy_contents(source, target, [COPYING])
            sync(volume)
            os.rename(COPYING, COPIED, src_dir_fd=root, dst_dir_fd=root)
        _empty_into_place(volume, root, source)


def move_in(volume: Path, directory: Path) -> None:
    """Give an empty volume the files of a directory.

    The files are moved if the directory is on the volume's file system, and copied otherwise. If the directory is gone,
    this finishes an interrupted move. Raises OSError.
    """
    if is_dir(directory) and not os.path.lexists(volume / COPIED):
        with suppress(OSError):  # If the rename fails, the directory is copied instead.
            directory.rename(volume / COPIED)
    if is_dir(directory):
        fill(volume, directory, "/")
    elif os.path.lexists(volume / COPIED):
        with tree.open_directory(volume) as root, tree.open_directory(volume, [COPIED]) as source:
            _empty_into_place(volume, root, source)


def _empty_into_place(volume: Path, root: int, source: int) -> None:
    """Move the copied files into the volume's top directory.

    source: the volume gets the owner and mode of this directory.
    """
    with tree.open_directory(volume, [COPIED]) as copied:
        for name in set(os.listdir(copied)) - set(os.listdir(root)):
            os.rename(name, name, src_dir_fd=copied, dst_dir_fd=root)
    _copy_metadata(source, root)
    os.fsync(root)
    tree.remove(volume / COPIED)
    os.fsync(root)


def resolve(image: Path, path: str) -> list[str] | None:
    """The parts of a directory's path, with links followed inside the image. None if there is no such directory."""
    parts: list[str] = []
    pending = path.split("/")[::-1]
    links = 0
    while pending:
        name = pending.pop()
        candidate = image.joinpath(*parts, name)
        if name in ("", ".", ".."):
            parts = parts[:-1] if name == ".." else parts
        elif is_symlink(candidate):
            if (links := links + 1) > _LINKS_MAX:
                raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), path)
            target = os.readlink(candidate)
            parts = [] if target.startswith("/") else parts
            pending += target.split("/")[::-1]
        elif is_dir(candidate):
            parts.append(name)
        else:
            return None
    return parts


class _Copier:
    """Copies directories, files and links. Devices, FIFOs and sockets are left out."""

    def __init__(self, volume: Path) -> None:
        self._volume = volume
        self._first_names: dict[tuple[int, int], Sequence[str]] = {}  # the first name of each hard-linked file

    def copy_contents(self, source: int, target: int, parts: Sequence[str]) -> None:
        """Copy a directory's contents.

        parts: the path of `target` in the volume.
        """
        if len(parts) > _DEPTH_MAX:
            raise OSError(errno.ELOOP, "the image's directories are nested too deeply")
        for name in os.listdir(source):
            status = os.lstat(name, dir_fd=source)
            if stat.S_ISDIR(status.st_mode):
                self._copy_directory(source, target, [*parts, name])
            elif stat.S_ISLNK(status.st_mode):
                os.symlink(os.readlink(name, dir_fd=source), name, dir_fd=target)
                os.chown(name, status.st_uid, status.st_gid, dir_fd=target, follow_symlinks=False)
            elif stat.S_ISREG(status.st_mode):
                self._copy_file(source, target, [*parts, name], status)

    def _copy_directory(self, source: int, target: int, parts: Sequence[str]) -> None:
        os.mkdir(parts[-1], 0o700, dir_fd=target)
        with (
            tree.open_nofollow(parts[-1], source, os.O_DIRECTORY) as inner_source,
            tree.open_nofollow(parts[-1], target, os.O_DIRECTORY) as inner_target,
        ):
            self.copy_contents(inner_source, inner_target, parts)
            _copy_metadata(inner_source, inner_target)

    def _copy_file(self, source: int, target: int, parts: Sequence[str], status: os.stat_result) -> None:
        name = parts[-1]
        first = self._first_names.setdefault((status.st_dev, status.st_ino), parts) if status.st_nlink > 1 else parts
        if first is not parts:
            with tree.open_directory(self._volume, first[:-1]) as parent:
                os.link(first[-1], name, src_dir_fd=parent, dst_dir_fd=target, follow_symlinks=False)
            return
        created = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=target)
        with open(created, "wb"), tree.open_file(name, source) as original:
            while os.sendfile(created, original.fileno(), None, 1 << 24):
                pass
            _copy_metadata(original.fileno(), created)


def _copy_metadata(source: int, target: int) -> None:
    status = os.fstat(source)
    os.fchown(target, status.st_uid, status.st_gid)  # chown comes first, because it clears setuid and capabilities
    os.fchmod(target, stat.S_IMODE(status.st_mode))
    with suppress(OSError):  # Not every file system has extended attributes.
        for name in os.listxattr(source):
            if name.startswith(_ATTRIBUTES):
                os.setxattr(target, name, os.getxattr(source, name))
    os.utime(target, ns=(status.st_atime_ns, status.st_mtime_ns))

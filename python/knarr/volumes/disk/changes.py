"""Finds out whether a volume has changed while it was read, and makes the next pass read the changed files again.

restic and rsync skip a file whose timestamps are unchanged. But two kinds of write leave the timestamps unchanged: a
write through mmap to a dirty page, and a write in the same clock tick as the previous write. So a copy begins with a
sync, which cleans all pages. Every file that is written after the sync counts as changed.

A pod may change the tree meanwhile. Everything here blocks, and raises OSError.
"""

import ctypes
import os
import stat
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from knarr.kits import tree

TIME_MARGIN_NS: Final = 1_000_000_000  # File times lag behind the clock, and some file systems round them down.
_AT_FDCWD: Final = -100
_UTIME_NOW, _UTIME_OMIT = (1 << 30) - 1, (1 << 30) - 2
_libc = ctypes.CDLL(None, use_errno=True)


class Survey(NamedTuple):
    digest: int = 0  # a hash of the change times of everything in the volume
    used: int = 0  # bytes on the disk
    files: int = 0
    length: int = 0  # bytes, including the holes of sparse files
    largest: int = 0  # the disk usage of the largest file, in bytes


def sync(directory: Path) -> int:
    """Write the directory's file system to its disk. Returns a Unix time before the sync, in nanoseconds."""
    since = time.time_ns() - TIME_MARGIN_NS
    with tree.open_directory(directory) as descriptor:
        if _libc.syncfs(descriptor) != 0:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), str(directory))
    return since


def survey(directory: Path) -> Survey:
    digest = directory.stat().st_ctime_ns
    used = files = length = largest = 0
    for _, _, status in _walk(directory):
        digest += _change_hash(status)
        is_directory = stat.S_ISDIR(status.st_mode)
        links = 1 if is_directory else max(status.st_nlink, 1)
        used += status.st_blocks * 512 // links
        length += status.st_size // links
        largest = max(largest, status.st_blocks * 512)
        files += not is_directory
    return Survey(digest, used, files, length, largest)


def mark_changed_files(directory: Path, before: Survey, since: int) -> bool:
    """Give a new change time to each file that was written since `sync`. Returns whether anything has changed."""
    digest, has_recent_file = directory.stat().st_ctime_ns, False
    for entry in _walk(directory):
        digest += _change_hash(entry.status)
        if stat.S_ISREG(entry.status.st_mode) and entry.status.st_ctime_ns >= since:
            has_recent_file = True
            _set_access_time(entry)
    return has_recent_file or digest != before.digest


def backdated_times(directory: Path, since: int) -> set[int]:
    """The mtimes of backdated files. A backdated file changed after `sync` but has an older mtime, as after `cp -p`."""
    files = (entry.status for entry in _walk(directory) if stat.S_ISREG(entry.status.st_mode))
    return {status.st_mtime_ns for status in files if status.st_mtime_ns < since <= status.st_ctime_ns}


def outdate_files(copy: Path, is_suspect: Callable[[int], bool]) -> None:
    """In a copy, set back the modification times that `is_suspect` selects, so that rsync compares those files."""
    for parent, name, status in _walk(copy):
        if stat.S_ISREG(status.st_mode) and is_suspect(status.st_mtime_ns):
            times = status.st_atime_ns, status.st_mtime_ns - 2 * TIME_MARGIN_NS
            os.utime(name, ns=times, dir_fd=parent, follow_symlinks=False)


def _walk(directory: Path) -> Iterator[tree.Entry]:
    device = directory.stat().st_dev
    return tree.walk(directory, lambda entry: entry.status.st_dev == device)


def _change_hash(status: os.stat_result) -> int:
    return hash((status.st_ino, status.st_ctime_ns))


def _set_access_time(entry: tree.Entry) -> None:
    """Set the access time, which renews the change time.

    Python's `utime` would also write the modification time, in a race with the pod.
    """
    times = (ctypes.c_long * 4)(0, _UTIME_NOW, 0, _UTIME_OMIT)
    with suppress(FileNotFoundError), tree.open_nofollow(entry.name, entry.parent) as descriptor:
        if stat.S_ISREG(os.fstat(descriptor).st_mode):
            # Ignore the result: the call fails only for an unwritable file, and such a file cannot change.
            _libc.utimensat(_AT_FDCWD, tree.descriptor_path(descriptor).encode(), times, 0)

"""The copies of the store and of the history that knarr leaves in a master's data directory."""

import fcntl
import os
import shutil
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from knarr.kits.system.paths import make_directory
from knarr.kits.system.presence import exists, glob, is_dir

#: The delay before a compaction. It gives requests and watches time to get past the revision that will be compacted.
COMPACTION_GRACE_SECONDS: Final = 1.0
_BACKUP_SCRATCH: Final = "run/snapshots"  # This directory is locked while a backup is written.
_LEFTOVERS: Final = ("run/snapshot-*", f"{_BACKUP_SCRATCH}/*", "run/copied*", "run/restored*", "run/rescued*")
_OLD_STORES: Final = ("store.old", "replaced/*/store", "replaced/*/store.restored")
_OLD_HISTORIES: Final = ("store.old/history", "replaced/history-*", "replaced/*/history*")
_SNAPSHOTS: Final = ("backups/*.tar", "backups/.*.tar.part")
_old_histories_lock: Final = threading.Lock()


def old_stores(data_dir: Path) -> list[Path]:
    """The stores that were kept as a way back. That of a master on etcd has no data, and is left out."""
    return [each for each in _find(data_dir, _OLD_STORES) if not exists(each / "external")]


def snapshots(data_dir: Path) -> list[Path]:
    return _find(data_dir, _SNAPSHOTS)


@contextmanager
def old_histories(data_dir: Path) -> Iterator[list[Path]]:
    """The histories that were set aside. The block is the only one in this process that opens them."""
    with _old_histories_lock:
        yield list(filter(is_dir, _find(data_dir, _OLD_HISTORIES)))


def edit_old_histories(data_dir: Path, edit: Callable[[Path], None]) -> None:
    """Call `edit` with the directory of each. Raises OSError."""
    with old_histories(data_dir) as directories:
        for directory in directories:
            try:
                edit(directory)
            except OSError as error:
                raise OSError(f"the old history in {directory} cannot be rewritten: {error}") from None


@contextmanager
def pausing_backups(data_dir: Path) -> Iterator[bool]:
    """Keep backups from starting. Yields False instead if one is being written."""
    directory = data_dir / _BACKUP_SCRATCH
    make_directory(directory, 0o700)
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            is_free = True
        except BlockingIOError:
            is_free = False
        yield is_free
    finally:
        os.close(descriptor)


def delete_leftovers(data_dir: Path) -> None:
    """Delete the copies that killed commands have left. Call this while backups are paused. Raises OSError."""
    for path in _find(data_dir, _LEFTOVERS):
        if is_dir(path):
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)


def _find(data_dir: Path, patterns: tuple[str, ...]) -> list[Path]:
    return sorted(path for pattern in patterns for path in glob(data_dir, pattern))

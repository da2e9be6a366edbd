"""fsGroup: gives a volume's files to the pod's group. Source: pkg/volume/volume_linux.go."""

import logging
import os
import stat
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from pathlib import Path

from knarr.kits import tree

from .base import Context

log = logging.getLogger(__name__)

Guard = Callable[[], AbstractContextManager[object]]
"""Surrounds each step on a file, and may suppress its error."""


def apply_fs_group(path: Path, gid: int | None, read_only: bool, guard: Guard = nullcontext) -> None:
    """Give the group access to all files, and make new files inherit the group. The root directory changes last, so
    `has_fs_group` is false after an interrupted run. Raises OSError."""
    if gid is None:
        return

    def can_list(name: str | Path, parent: int | None) -> bool:
        with guard(), suppress(FileNotFoundError, NotADirectoryError), tree.open_nofollow(name, parent) as directory:
            os.close(os.open(".", os.O_RDONLY, dir_fd=directory))  # This needs the rights to read and to search.
            return True
        return False

    if can_list(path, None):
        for entry in tree.walk(path, lambda each: can_list(each.name, each.parent)):
            with suppress(FileNotFoundError):
                _apply_to_entry(entry.name, entry.parent, gid, read_only, guard)
    _apply_to_entry(path, None, gid, read_only, guard)


def apply_fs_group_once(root: Path, context: Context, is_shared: bool = False) -> None:
    """Apply the fsGroup to a writable volume, unless the volume can be assumed to have the group already.

    Some files cannot be changed, as on NFS with root_squash. Only the first such error is logged.
    is_shared: whether another pod uses the volume. Raises OSError.
    """
    policy = (context.pod["spec"].get("securityContext") or {}).get("fsGroupChangePolicy")
    # Skip a volume that seems to be set up already. Otherwise a second pod or a restarted agent would change the file
    # modes that a running database has chosen.
    if is_shared and (context.has_started() or root.lstat().st_gid == context.fs_group):
        return
    if (policy == "OnRootMismatch" or context.has_started()) and has_fs_group(root, context.fs_group):
        return
    is_logged = False

    @contextmanager
    def log_first_error() -> Iterator[None]:
        nonlocal is_logged
        try:
            yield
        except OSError as error:
            if not is_logged:
                log.warning("could not apply fsGroup to all files", extra={"volume": root, "error": error})
            is_logged = True

    apply_fs_group(root, context.fs_group, read_only=False, guard=log_first_error)


def has_fs_group(path: Path, gid: int | None) -> bool:
    """Whether the root of a writable volume already has the group and its permissions."""
    status = path.lstat()
    return status.st_gid == gid and stat.S_IMODE(status.st_mode) == _group_mode(status.st_mode, read_only=False)


def _apply_to_entry(name: str | Path, parent: int | None, gid: int, read_only: bool, guard: Guard) -> None:
    with tree.open_nofollow(name, parent) as descriptor:
        mode = os.fstat(descriptor).st_mode
        with guard():
            os.chown(name, -1, gid, dir_fd=parent, follow_symlinks=False)
        if not stat.S_ISLNK(mode):
            with guard():
                os.chmod(tree.descriptor_path(descriptor), _group_mode(mode, read_only))


def _group_mode(mode: int, read_only: bool) -> int:
    searchable = 0o110 | stat.S_ISGID if stat.S_ISDIR(mode) else 0
    return stat.S_IMODE(mode) | (0o440 if read_only else 0o660) | searchable

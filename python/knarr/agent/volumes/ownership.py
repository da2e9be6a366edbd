"""fsGroup: gives a volume's files to the pod's group. Source: pkg/volume/volume_linux.go."""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from pathlib import Path

from knarr.kits import tree

from .base import Context


def own(path: Path, gid: int | None, read_only: bool) -> None:
    """The group may then read (and write) everything, and new files inherit it. The root changes last, so `is_owned`
    is false after an interrupted run. Raises OSError."""
    if gid is None:
        return
    for entry in tree.walk(path):
        with suppress(FileNotFoundError):
            _own_one(entry.name, entry.parent, gid, read_only)
    _own_one(path, None, gid, read_only)


def own_persistent(root: Path, context: Context) -> None:
    """Like `own`, for a writable volume that may have many files already. Raises OSError."""
    policy = (context.pod["spec"].get("securityContext") or {}).get("fsGroupChangePolicy")
    # A restart of the agent must not change the modes that a running database has chosen.
    root_suffices = policy == "OnRootMismatch" or context.has_started()
    if not (root_suffices and is_owned(root, context.fs_group, read_only=False)):
        own(root, context.fs_group, read_only=False)


def is_owned(path: Path, gid: int | None, read_only: bool) -> bool:
    """Whether the root of a volume is as `own` leaves it."""
    status = path.lstat()
    return status.st_gid == gid and stat.S_IMODE(status.st_mode) == _owned_mode(status.st_mode, read_only)


def _own_one(name: str | Path, parent: int | None, gid: int, read_only: bool) -> None:
    with tree.opened(name, parent) as descriptor:
        mode = os.fstat(descriptor).st_mode
        os.chown(name, -1, gid, dir_fd=parent, follow_symlinks=False)
        if not stat.S_ISLNK(mode):
            os.chmod(tree.descriptor_path(descriptor), _owned_mode(mode, read_only))


def _owned_mode(mode: int, read_only: bool) -> int:
    searchable = 0o110 | stat.S_ISGID if stat.S_ISDIR(mode) else 0
    return stat.S_IMODE(mode) | (0o440 if read_only else 0o660) | searchable

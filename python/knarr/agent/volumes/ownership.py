"""fsGroup: gives a volume's files to the pod's group. Source: pkg/volume/volume_linux.go."""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from pathlib import Path

from knarr.kits import tree

from .base import Context


def apply_fs_group(path: Path, gid: int | None, read_only: bool) -> None:
    """Give the group access to all files, and make new files inherit it. The root changes last, so `has_fs_group`
    is false after an interrupted run. Raises OSError."""
    if gid is None:
        return
    for entry in tree.walk(path):
        with suppress(FileNotFoundError):
            _apply_to_entry(entry.name, entry.parent, gid, read_only)
    _apply_to_entry(path, None, gid, read_only)


def apply_fs_group_once(root: Path, context: Context) -> None:
    """Apply the fsGroup to a writable volume, unless checking its root directory is enough. Raises OSError."""
    policy = (context.pod["spec"].get("securityContext") or {}).get("fsGroupChangePolicy")
    # A restart of the agent must not change the modes that a running database has chosen.
    root_suffices = policy == "OnRootMismatch" or context.has_started()
    if not (root_suffices and has_fs_group(root, context.fs_group)):
        apply_fs_group(root, context.fs_group, read_only=False)


def has_fs_group(path: Path, gid: int | None) -> bool:
    """Whether the root of a writable volume already has the group and its permissions."""
    status = path.lstat()
    return status.st_gid == gid and stat.S_IMODE(status.st_mode) == _group_mode(status.st_mode, read_only=False)


def _apply_to_entry(name: str | Path, parent: int | None, gid: int, read_only: bool) -> None:
    with tree.open_nofollow(name, parent) as descriptor:
        mode = os.fstat(descriptor).st_mode
        os.chown(name, -1, gid, dir_fd=parent, follow_symlinks=False)
        if not stat.S_ISLNK(mode):
            os.chmod(tree.descriptor_path(descriptor), _group_mode(mode, read_only))


def _group_mode(mode: int, read_only: bool) -> int:
    searchable = 0o110 | stat.S_ISGID if stat.S_ISDIR(mode) else 0
    return stat.S_IMODE(mode) | (0o440 if read_only else 0o660) | searchable

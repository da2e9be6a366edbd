"""Pins a subPath with a bind mount, so that the pod cannot redirect it with a symlink later.

The path is opened one component at a time, without following links and only below the volume. This is like openat2,
for which the C library here has no wrapper. Then the opened directory is bind-mounted, so replacing a component by a
link later has no effect. Source: pkg/volume/util/subpath/subpath_linux.go.

The messages do not quote the path, because subPathExpr may have put a Secret's value into it.
"""

import errno
import os
import stat
from contextlib import suppress
from pathlib import Path, PurePosixPath

from knarr.kits import tree
from knarr.kits.system.presence import is_dir

from ..host import mounts
from .errors import VolumeError

STEPS_MAX = 512
"""The limit of path components in a subPath, including those of its symlinks. It also stops symlink loops."""


def resolve(volume: Path, path: str) -> Path:
    """Resolve a subPath, following symlinks only within the volume. Raises VolumeError, OSError."""
    base = volume.resolve()
    outside = VolumeError(f"subpath not within volume path {volume}")
    if "\0" in path:
        raise VolumeError("subpath contains a null byte")
    resolved: list[str] = []
    pending = list(reversed(PurePosixPath(path).parts))
    for _ in range(STEPS_MAX):
        if not pending:
            return base.joinpath(*resolved)
        part = pending.pop()
        if part == "..":
            if not resolved:
                raise outside
            resolved.pop()
        elif (target := _read_link(base, resolved, part)) is None:
            resolved.append(part)
        elif not target.is_absolute():
            pending += reversed(target.parts)
        elif root := next((root for root in (base, volume) if target.is_relative_to(root)), None):
            resolved = []
            pending += reversed(target.relative_to(root).parts)
        else:
            raise outside
    raise VolumeError("subpath has too many levels of directories or links")


def _read_link(base: Path, parents: list[str], name: str) -> PurePosixPath | None:
    with suppress(FileNotFoundError), tree.open_directory(base, parents) as parent:
        if stat.S_ISLNK(os.lstat(name, dir_fd=parent).st_mode):
            return PurePosixPath(os.readlink(name, dir_fd=parent))
    return None


def open_below(base: Path, target: Path) -> int:
    """A descriptor (O_PATH) of target, opened without following links below base. Raises OSError."""
    relative = target.relative_to(base)
    with (
        tree.open_directory(base, relative.parent.parts) as parent,
        tree.open_nofollow(relative.name or ".", parent) as found,
    ):
        if stat.S_ISLNK(os.fstat(found).st_mode):
            raise OSError(errno.ELOOP, "the path contains a link")
        return os.dup(found)


def bind(volume: Path, path: str, mount_point: Path, create: bool = True) -> Path:
    """Bind-mount VOLUME/path at `mount_point`, and return `mount_point`. Idempotent. Raises VolumeError, OSError.

    With `create`, missing directories are created with the volume's own group and mode.
    """
    base, target = volume.resolve(), resolve(volume, path)
    try:
        descriptor = open_below(base, target)
    except FileNotFoundError:
        if not create:
            raise VolumeError("subpath does not exist") from None
        root = base.stat()
        tree.make_directories(base, target.relative_to(base).parts, stat.S_IMODE(root.st_mode), root.st_gid)
        descriptor = open_below(base, target)
    try:
        _bind_descriptor(descriptor, mount_point)
    finally:
        os.close(descriptor)
    return mount_point


def _bind_descriptor(descriptor: int, mount_point: Path) -> None:
    """Bind-mount the open file at `mount_point`. An existing mount is replaced if it shows a different file. That
    happens when a ConfigMap or Secret is updated."""
    source = os.fstat(descriptor)
    try:
        if mounts.is_mount_point(mount_point) and os.path.samestat(mount_point.stat(), source):
            return
    except OSError:  # The old mount is broken, as after a restart of its FUSE daemon.
        mounts.unmount_below(mount_point)
    while mounts.is_mount_point(mount_point):
        mounts.unmount(str(mount_point))
    if is_dir(mount_point):
        mount_point.rmdir()
    else:
        mount_point.unlink(missing_ok=True)
    mount_point.parent.mkdir(parents=True, exist_ok=True)
    if stat.S_ISDIR(source.st_mode):
        mount_point.mkdir()
    else:
        mount_point.touch()
    # Do not bind recursively. A recursive bind would copy any shared mount below the path, and unmounting that copy
    # would also unmount the host's original.
    mounts.mount(tree.descriptor_path(descriptor), str(mount_point), flags=mounts.MS_BIND)

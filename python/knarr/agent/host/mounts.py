"""mount(2), umount2(2) and the mount table, without starting a process for each call."""

import ctypes
import errno
import os
import re
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from knarr.kits import tree
from knarr.kits.system.netns import mount_table

MS_RDONLY, MS_NOSUID, MS_NODEV, MS_NOEXEC, MS_REMOUNT = 1, 2, 4, 8, 32
MS_BIND, MS_MOVE, MS_REC, MS_PRIVATE, MS_SHARED = 4096, 8192, 16384, 1 << 18, 1 << 20
MNT_DETACH, UMOUNT_NOFOLLOW = 2, 8

OVERMOUNTS_MAX = 8
LAYERS_MAX = 180

_libc = ctypes.CDLL(None, use_errno=True)
_OCTAL = re.compile(r"\\([0-7]{3})")


class MountSource(NamedTuple):
    """What to mount, as in /etc/fstab."""

    kind: str
    source: str
    options: tuple[str, ...] = ()


def mount(source: str, target: str, kind: str = "", flags: int = 0, data: str = "") -> None:
    """Call mount(2). Raises OSError."""
    paths = os.fsencode(source), os.fsencode(target)
    if _libc.mount(*paths, kind.encode() or None, ctypes.c_ulong(flags), data.encode() or None) != 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), target)


def mount_tmpfs(target: Path, *options: str) -> None:
    """Mount a tmpfs that is never swapped out, if the kernel can do that (since Linux 6.4). Raises OSError."""
    try:
        mount("tmpfs", str(target), "tmpfs", data=",".join((*options, "noswap")))
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        mount("tmpfs", str(target), "tmpfs", data=",".join(options))


def mount_read_only(source: MountSource, target: Path) -> None:
    """Create a directory, and mount a file system there, read-only and without its devices. Raises OSError."""
    target.mkdir(parents=True, exist_ok=True)
    if source.kind == "bind":
        mount(source.source, str(target), flags=MS_BIND)
        # Make the mount private, so that mounts below the target do not propagate to other users of the source.
        mount("none", str(target), flags=MS_PRIVATE)
        make_read_only(target, MS_NODEV)
        return
    with ExitStack() as descriptors:
        options = ",".join(_with_short_paths(option, descriptors) for option in source.options)
        mount(source.source, str(target), source.kind, MS_RDONLY | MS_NODEV, options)


def make_read_only(point: Path, flags: int = 0) -> None:
    """Remount a bind mount read-only. It keeps nosuid, nodev and noexec, because root in a user namespace may not clear
    these flags. Raises OSError."""
    kept = os.statvfs(point).f_flag & (MS_NOSUID | MS_NODEV | MS_NOEXEC)  # statvfs uses the same bits.
    mount("none", str(point), flags=MS_BIND | MS_REMOUNT | MS_RDONLY | kept | flags)


def _with_short_paths(option: str, descriptors: ExitStack) -> str:
    """Replace the paths of an overlay's layers with short file descriptor paths, because all mount options must fit
    into one memory page."""
    name, _, paths = option.partition("=")
    if name != "lowerdir":
        return option
    layers = [descriptors.enter_context(tree.open_nofollow(path)) for path in paths.split(":")]
    if len(layers) > LAYERS_MAX:  # The kernel would silently cut off the options.
        raise OSError(f"cannot mount more than {LAYERS_MAX} layers")
    return "lowerdir=" + ":".join(map(tree.descriptor_path, layers))


def unmount(target: str) -> None:
    """Unmount lazily: a busy mount disappears now, and is freed when its last user has gone. Raises OSError."""
    if _libc.umount2(os.fsencode(target), MNT_DETACH | UMOUNT_NOFOLLOW) != 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), target)


def mount_id(path: Path) -> str:
    """Return the id of the mount that contains a path.

    This reads fdinfo, because mountinfo alone does not show which mounts hide others.
    """
    descriptor = os.open(path, os.O_PATH | os.O_CLOEXEC)
    try:
        rows = Path(f"/proc/self/fdinfo/{descriptor}").read_text().splitlines()
    finally:
        os.close(descriptor)
    return next(row.split()[1] for row in rows if row.startswith("mnt_id:"))


def is_shared(path: Path) -> bool:
    """Whether mounts below the path propagate to its bind mounts and back. Raises OSError."""
    number = mount_id(path)
    return any(row[0] == number and any(field.startswith("shared:") for field in row[6:]) for row in mount_table())


def has_selinux_labels(path: Path) -> bool:
    """Whether the file system at the path can store SELinux labels. Raises OSError."""
    number = mount_id(path)
    return any(row[0] == number and "seclabel" in row[-1].split(",") for row in mount_table())


def is_mount_point(path: Path) -> bool:
    """Like `is_mounted`, but it opens the path instead of reading the whole mount table. Raises OSError."""
    try:
        return mount_id(path) != mount_id(path.parent)
    except FileNotFoundError:
        return False


def is_mounted(path: Path) -> bool:
    """Look the path up in the mount table. Unlike `Path.is_mount`, this sees bind mounts and cannot hang on NFS."""
    return str(path.parent.resolve() / path.name) in mount_points(path.parent)


def mount_points(below: Path) -> list[str]:
    """The mount points at or below a folder, deepest first."""
    prefix = str(below.resolve())
    points = []
    # Read bytes: pods choose some of these names, and the kernel escapes only its own separators.
    for line in Path("/proc/self/mountinfo").read_bytes().split(b"\n")[:-1]:
        point = _OCTAL.sub(lambda m: chr(int(m.group(1), 8)), os.fsdecode(line.split(b" ")[4]))
        if point == prefix or point.startswith(prefix.rstrip("/") + "/"):
            points.append(point)
    return points[::-1] if points == sorted(points) else sorted(points, key=len, reverse=True)


def unmount_below(folder: Path) -> None:
    """Unmount everything at or below a folder, even if several mounts are stacked. Raises OSError."""
    for _ in range(OVERMOUNTS_MAX):
        points = mount_points(folder)
        if not points:
            return
        for point in points:
            try:
                unmount(point)
            except OSError as error:
                if error.errno not in (errno.EINVAL, errno.ENOENT):  # The mount has gone since the table was read.
                    raise
    # Fail if a mount remains: removing the tree would delete the files behind it.
    if points := mount_points(folder):
        raise OSError(f"still mounted: {', '.join(points)}")

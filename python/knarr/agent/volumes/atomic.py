"""Replaces a set of files atomically: readers see either the old set or the new one, never a mixture.

    VOLUME/..2026_11_23_20_15_00.123456789/key     the files of one version
    VOLUME/..data -> ..2026_11_23_20_15_00.123456789   replaced by rename(2): the moment of change
    VOLUME/key -> ..data/key                       what containers open

This is Kubernetes' layout (pkg/volume/util/atomic_writer.go), because programs watch `..data`. Nothing that is found
in the volume is trusted: a power cut may have left it half-written, and a privileged container can write there.
"""

import os
import stat
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path, PurePosixPath

from knarr.kits import tree
from knarr.kits.system.presence import is_symlink

from .base import File
from .errors import VolumeError

DATA = "..data"
NAME_BYTES_MAX = 255
DIRECTORY_MODE = 0o755
MOUNT_POINT_MODE = 0o1000
"""The sticky bit marks a file that is only a mount point. The file of a key can never have that bit."""


def check_paths(payload: Mapping[str, File]) -> None:
    """Raises VolumeError for a path that leaves the volume or conflicts with the names used here."""
    for path in payload:
        parts = PurePosixPath(path).parts
        if path.startswith("/") or ".." in parts or not parts or parts[0].startswith("..") or "\0" in path:
            raise VolumeError(f"invalid path: {path!r} must be relative and not contain '..'")
        if any(len(os.fsencode(part)) > NAME_BYTES_MAX for part in parts):
            raise VolumeError(f"invalid path: {path!r} has a part longer than {NAME_BYTES_MAX} bytes")


def write(folder: Path, payload: Mapping[str, File], prepare: Callable[[Path], None]) -> bool:
    """Replace the contents of the folder with these files.

    prepare: called with the directory of the new version, before that version becomes visible.
    Returns whether anything changed. Raises VolumeError, OSError.
    """
    check_paths(payload)
    files = {PurePosixPath(path): file for path, file in payload.items()}
    version = _current_version(folder)
    changed = not version or not _has_contents(folder / version, files)
    if changed:
        version = _publish_version(folder, files, prepare)
    _sync_links(folder, files)
    for name in os.listdir(folder):
        if name.startswith("..") and name not in (DATA, version):
            tree.remove(folder / name)
    return changed


def read(folder: Path, path: str, bytes_max: int) -> bytes:
    """Read a file of the visible version. Raises OSError."""
    *parents, name = PurePosixPath(path).parts
    with (
        tree.open_directory(folder, [_current_version(folder), *parents]) as parent,
        tree.open_file(name, parent) as file,
    ):
        return file.read(bytes_max)


def _current_version(folder: Path) -> str:
    """The name of the visible version, or "" if `..data` is not a link to one."""
    try:
        name = os.readlink(folder / DATA)
    except OSError:
        return ""
    return name if name.startswith("..") and name != ".." and "/" not in name else ""


def _has_contents(version: Path, files: Mapping[PurePosixPath, File]) -> bool:
    try:
        for path, file in files.items():
            with tree.open_directory(version, path.parent.parts) as parent, tree.open_file(path.name, parent) as found:
                # An fsGroup may have added bits, so only check that the requested ones are set.
                if os.fstat(found.fileno()).st_mode & file.mode != file.mode:
                    return False
                if found.read(len(file.data) + 1) != file.data:
                    return False
        modes = (entry.status.st_mode for entry in tree.walk(version))
        return sum(not stat.S_ISDIR(mode) and not mode & MOUNT_POINT_MODE for mode in modes) == len(files)
    except OSError:
        return False


def _publish_version(folder: Path, files: Mapping[PurePosixPath, File], prepare: Callable[[Path], None]) -> str:
    """Write a new version and point `..data` to it. Returns the version's name."""
    seconds, nanoseconds = divmod(time.time_ns(), 1_000_000_000)
    name = f"..{time.strftime('%Y_%m_%d_%H_%M_%S', time.gmtime(seconds))}.{nanoseconds:09d}"
    version, link = folder / name, folder / "..data_tmp"
    try:
        tree.make_directories(folder, [name], DIRECTORY_MODE)
        for path, file in files.items():
            with tree.open_directory(version, path.parent.parts, DIRECTORY_MODE) as parent:
                tree.create_file(path.name, file.data, file.mode, parent, -1 if file.uid is None else file.uid)
        prepare(version)
        tree.remove(link)
        link.symlink_to(name)
        if not is_symlink(folder / DATA):
            tree.remove(folder / DATA)
        link.replace(folder / DATA)
    except BaseException:
        with suppress(OSError):
            tree.remove(version)
        raise
    return name


def _sync_links(folder: Path, files: Mapping[PurePosixPath, File]) -> None:
    """Create the links that containers open, and remove all other links. Directories and regular files stay, because
    they are the mount points of other volumes."""
    links = {_link_path(folder, path): file.uid for path, file in files.items()}
    targets = {link: "../" * (len(link.parts) - 1) + f"{DATA}/{link}" for link in links}
    desired = {(link.name, target) for link, target in targets.items()}
    for parent, name, status in tree.walk(folder):
        if stat.S_ISLNK(status.st_mode) and name != DATA and (name, os.readlink(name, dir_fd=parent)) not in desired:
            os.unlink(name, dir_fd=parent)
    for link, target in targets.items():
        with tree.open_directory(folder, link.parent.parts) as parent, suppress(FileExistsError):
            os.symlink(target, link.name, dir_fd=parent)
            if (owner := links[link]) is not None:
                os.chown(link.name, owner, -1, dir_fd=parent, follow_symlinks=False)


def _link_path(folder: Path, path: PurePosixPath) -> PurePosixPath:
    """Return the shortest prefix of a file's path that is not a real directory in the volume."""
    for length in range(1, len(path.parts)):
        try:
            with tree.open_directory(folder, path.parts[:length]):
                continue
        except FileNotFoundError, NotADirectoryError:
            return PurePosixPath(*path.parts[:length])
    return path

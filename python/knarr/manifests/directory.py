"""Finds and reads the files of the manifests directory."""

import os
import stat
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from knarr.files.documents import SUFFIXES
from knarr.kits.system.bounded_read import read_stream
from knarr.kits.system.presence import is_dir
from knarr.kits.system.trusted_paths import find_exposure

FILE_BYTES_MAX: Final = 32 << 20
DEPTH_MAX: Final = 64  # levels of directories
_IGNORED_PREFIXES: Final = (".", "#", "~")  # hidden files, and the locks and copies of editors and rsync


def scan(root: Path) -> dict[str, str]:
    """Each manifest's `stamp_of`, by relative path. A directory that cannot be listed is included like a file."""
    stamps: dict[str, str] = {}
    visited = set()

    def add(path: str) -> None:
        stamps[os.path.relpath(path, root)] = stamp_of(Path(path))

    def on_error(error: OSError) -> None:
        if not isinstance(error, FileNotFoundError):
            add(error.filename)

    for parent, directories, names in os.walk(root, onerror=on_error, followlinks=True):
        relative = Path(parent).relative_to(root)
        is_too_deep = len(relative.parts) > DEPTH_MAX
        if is_too_deep:
            add(parent)
        if is_too_deep or (real := os.path.realpath(parent)) in visited:
            directories.clear()
            continue
        if _is_protected(root, str(relative)):
            visited.add(real)
        else:  # Skip links that other users control. Such a link could hide a directory, or lead across the whole disk.
            directories[:] = [each for each in directories if not os.path.islink(os.path.join(parent, each))]
        directories[:] = sorted(each for each in directories if not each.startswith(_IGNORED_PREFIXES))
        for name in names:
            if name.lower().endswith(SUFFIXES) and not name.startswith(_IGNORED_PREFIXES):
                add(os.path.join(parent, name))
    return dict(sorted(stamps.items()))


def _is_protected(root: Path, name: str) -> bool:
    try:
        return not find_exposure(root, name)
    except OSError:
        return False


def stamp_of(path: Path) -> str:
    """A text that changes when the file is written, replaced or touched. chmod and backups do not change it."""
    try:
        found = path.stat()
    except OSError as error:
        return str(error.strerror)
    return f"{found.st_ino}:{found.st_size}:{found.st_mtime_ns}"


def open_for_writing(paths: Iterable[Path]) -> set[Path]:
    """The files among `paths` that a process has open for writing, such as a stalled download."""
    written = set()
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError), os.scandir(f"/proc/{pid}/fd") as links:
            for link in links:
                with suppress(OSError):
                    target = os.readlink(link)
                    if target.startswith("/") and link.stat(follow_symlinks=False).st_mode & stat.S_IWUSR:
                        written.add(target)
    return {path for path in paths if os.path.realpath(path) in written}


def read_file(root: Path, name: str) -> bytes:
    """Read a manifest. Raises OSError, or ValueError if it is unsafe or not a regular file."""
    path = root / name
    if exposure := find_exposure(root, name):
        raise ValueError(exposure)
    if len(Path(name).parts) > DEPTH_MAX and is_dir(path):
        raise ValueError(f"it is more than {DEPTH_MAX} directories deep")
    with open(path, "rb", opener=lambda file, flags: os.open(file, flags | os.O_NONBLOCK)) as file:
        if path == root:
            raise ValueError("it is not a directory")
        if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
            raise ValueError("it is not a regular file")
        return read_stream(file, str(path), FILE_BYTES_MAX)

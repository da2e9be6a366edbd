"""Tells which files exist, and raises OSError if it cannot tell.

`Path.exists`, `Path.glob` and their relatives treat every error as a missing file. On a failing disk or a stale mount,
or without free descriptors, a caller could then create a new key or an empty store, or delete what seems unused.
Where an error should mean "no", use `os.path`.
"""

import errno
import fnmatch
import os
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Final

_ABSENT: Final = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)


def _file_mode(path: os.PathLike[str], *, follow_symlinks: bool = True) -> int | None:
    """The file's `st_mode`, or None if there is no such file."""
    try:
        return os.stat(path, follow_symlinks=follow_symlinks).st_mode
    except OSError as error:
        if error.errno not in _ABSENT:
            raise
    except ValueError:  # No file has a NUL in its name.
        pass
    return None


def exists(path: os.PathLike[str]) -> bool:
    return _file_mode(path) is not None


def is_dir(path: os.PathLike[str]) -> bool:
    return stat.S_ISDIR(_file_mode(path) or 0)


def is_file(path: os.PathLike[str]) -> bool:
    return stat.S_ISREG(_file_mode(path) or 0)


def is_socket(path: os.PathLike[str]) -> bool:
    return stat.S_ISSOCK(_file_mode(path) or 0)


def is_symlink(path: os.PathLike[str]) -> bool:
    return stat.S_ISLNK(_file_mode(path, follow_symlinks=False) or 0)


def _list_names(directory: Path) -> list[str]:
    try:
        return os.listdir(directory)
    except OSError as error:
        if error.errno not in _ABSENT and not isinstance(error, PermissionError):
            raise
        return []


def glob(directory: Path, pattern: str) -> Iterator[Path]:
    """The paths that match a relative pattern without `**`. A directory that may not be listed counts as empty."""
    first, _, rest = pattern.partition("/")
    if any(wildcard in first for wildcard in "*?["):
        names = fnmatch.filter(_list_names(directory), first)
    else:
        names = [first] if exists(directory / first) else []
    for name in names:
        yield from glob(directory / name, rest) if rest else [directory / name]


def descendants(directory: Path) -> Iterator[Path]:
    """Everything below a directory. Symbolic links are listed, but not followed."""
    for path in directory.iterdir():
        yield path
        if not is_symlink(path) and is_dir(path):
            yield from descendants(path)

"""Unpacks an archive that a container made, and therefore trusts nothing in it.

tarfile's extraction filters are missing before Python 3.11.4.
"""

from __future__ import annotations

import os
import shutil
import tarfile
from pathlib import Path, PurePosixPath


class UnsafeArchiveError(OSError, tarfile.TarError):
    """An entry that would lead out of the destination, or is a device or pipe."""


def unpack(archive: tarfile.TarFile, target: Path) -> None:
    """Write the archive's top entry as `target`, and the others below it. Owners, special permission bits and the
    write permission of others are not kept. Raises OSError."""
    target = target.resolve()
    for member in archive:
        path = _destination(target, member.name)
        path.parent.mkdir(parents=True, exist_ok=True)
        if member.issym():
            # Normalized, because `..` after another link would not lead where it seems to.
            link = os.path.normpath(member.linkname)
            if os.path.isabs(link) or not Path(os.path.normpath(path.parent / link)).is_relative_to(target.parent):
                raise UnsafeArchiveError(f"{member.name} links to {member.linkname}, outside {target.parent}")
            path.unlink(missing_ok=True)
            path.symlink_to(link)
        elif member.isdir():
            path.mkdir(exist_ok=True)
        elif member.islnk():
            original = _destination(target, member.linkname)
            if original.is_symlink():
                raise UnsafeArchiveError(f"{member.name} is a hard link to the symbolic link {member.linkname}")
            path.unlink(missing_ok=True)
            path.hardlink_to(original)
        elif member.isfile() and (content := archive.extractfile(member)) is not None:
            if path.is_symlink():
                path.unlink()
            with path.open("wb") as file:
                path.chmod(member.mode & 0o755 | 0o600)
                shutil.copyfileobj(content, file)
            os.utime(path, (member.mtime, member.mtime))
        else:
            raise UnsafeArchiveError(f"{member.name} is not a file, directory or link")


def _destination(target: Path, name: str) -> Path:
    path = target
    for part in PurePosixPath(name).parts[1:]:
        if part == ".." or path.is_symlink():
            raise UnsafeArchiveError(f"{name} would be written through `..` or a symbolic link")
        path /= part
    return path

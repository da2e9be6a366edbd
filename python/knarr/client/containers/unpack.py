"""Unpacks an archive that a container made, and therefore trusts nothing in it.

It is stricter than tarfile's extraction filters, which follow symbolic links within the destination.
"""

import os
import shutil
import tarfile
from collections.abc import Callable
from pathlib import Path, PurePosixPath

from knarr.kits.system.presence import is_symlink

OnSkip = Callable[[tarfile.TarInfo, str], None]
"""Called with each skipped entry and its local path."""


class UnsafeArchiveError(OSError, tarfile.TarError):
    """An entry that would lead out of the destination, or is a device or pipe."""


def unpack(archive: tarfile.TarFile, top: str, target: Path, skip: OnSkip | None = None) -> None:
    """Extract the entry `top` to `target`, and all other entries below `target`. Raises OSError.

    With `skip` it works like kubectl: only contents are copied, and symbolic links and unsafe entries are left out.
    Otherwise it keeps links, times and the harmless permission bits, and an unsafe entry is an error.
    """
    root = target.resolve()
    for member in archive:
        if skip is None:
            _write_with_metadata(archive, member, top, root)
            continue
        steps = _relative_parts(top, member.name)
        if member.issym() or ".." in steps or (member.islnk() and ".." in _relative_parts(top, member.linkname)):
            skip(member, os.path.normpath(target.joinpath(*steps)))
        else:
            original = root.joinpath(*_relative_parts(top, member.linkname)) if member.islnk() else None
            _extract_entry(archive, member, root.joinpath(*steps), original)


def _extract_entry(archive: tarfile.TarFile, member: tarfile.TarInfo, path: Path, original: Path | None) -> None:
    """Extract one entry. original: for a hard link, the already extracted file that it points to."""
    path.parent.mkdir(parents=True, exist_ok=True)
    if member.isdir():
        path.mkdir(exist_ok=True)
    elif original is not None:
        shutil.copyfile(original, path)
    else:
        with path.open("wb") as file:
            if (content := archive.extractfile(member)) is not None:
                shutil.copyfileobj(content, file)


def _write_with_metadata(archive: tarfile.TarFile, member: tarfile.TarInfo, top: str, root: Path) -> None:
    path = _safe_destination(root, top, member.name)
    if member.isdir():
        return _extract_entry(archive, member, path, None)
    if not (member.isfile() or member.issym() or member.islnk()):
        raise UnsafeArchiveError(f"{member.name} is not a file, directory or link")
    path.parent.mkdir(parents=True, exist_ok=True)
    if member.issym():
        if path == root:  # Refuse a link as the destination itself, because the next copy would follow it.
            raise UnsafeArchiveError(f"{member.name} is a symbolic link: copy its target, {member.linkname}")
        # Normalize the target. Otherwise a `..` after another symbolic link could lead elsewhere than it seems to.
        link = os.path.normpath(member.linkname)
        if os.path.isabs(link) or not Path(os.path.normpath(path.parent / link)).is_relative_to(root.parent):
            raise UnsafeArchiveError(f"{member.name} links to {member.linkname}, outside {root.parent}")
        path.unlink(missing_ok=True)
        return path.symlink_to(link)
    original = _safe_destination(root, top, member.linkname) if member.islnk() else None
    if original is not None and is_symlink(original):
        raise UnsafeArchiveError(f"{member.name} is a hard link to the symbolic link {member.linkname}")
    if is_symlink(path):
        path.unlink()
    path.touch(0o600)
    path.chmod(member.mode & 0o755 | 0o600)
    _extract_entry(archive, member, path, original)
    os.utime(path, (member.mtime, member.mtime))


def _relative_parts(top: str, name: str) -> tuple[str, ...]:
    """The parts of an entry's name below `top`."""
    path = PurePosixPath(name.lstrip("/"))
    if not path.is_relative_to(top):
        raise UnsafeArchiveError("tar contents corrupted")
    return path.relative_to(top).parts


def _safe_destination(root: Path, top: str, name: str) -> Path:
    path = root
    for step in _relative_parts(top, name):
        if step == ".." or is_symlink(path):
            raise UnsafeArchiveError(f"{name} would be written through `..` or a symbolic link")
        path /= step
    return path

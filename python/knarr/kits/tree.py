"""Work on directory trees that an untrusted process may change at the same time, such as a pod's volumes.

The directories above a tree's root are trusted. From the root downwards, names are opened relative to a descriptor and
no symbolic link is followed. A tree of any depth needs three descriptors and no recursion. All functions block, and
raise OSError.
"""

import errno
import os
import stat
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, NamedTuple

_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
_REPLACED = (FileNotFoundError, NotADirectoryError)


class Entry(NamedTuple):
    parent: int  # a descriptor of the entry's directory, valid until the walk continues
    name: str
    status: os.stat_result


class Usage(NamedTuple):
    bytes: int
    files: int  # including directories and links


class _Level(NamedTuple):
    """A directory that the walk is in, with the names that it has yet to visit."""

    name: str
    status: os.stat_result
    pending: list[str]


@contextmanager
def open_nofollow(name: str | Path, parent: int | None = None, flags: int = os.O_PATH) -> Iterator[int]:
    """Open a file without following a symbolic link, and yield its descriptor."""
    descriptor = os.open(name, flags | os.O_NOFOLLOW, dir_fd=parent)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def descriptor_path(descriptor: int) -> str:
    """The path in /proc that refers to an open file, for system calls that reject an O_PATH descriptor."""
    return f"/proc/self/fd/{descriptor}"


@contextmanager
def open_directory(
    root: Path, parts: Iterable[str] = (), create_mode: int | None = None, gid: int = -1
) -> Iterator[int]:
    """A descriptor of a directory below root. With create_mode, missing parts are created, in the group gid."""
    current = os.open(root, _DIRECTORY)
    try:
        for part in parts:
            if part == ".." or "/" in part:
                raise OSError(errno.EINVAL, "not a name in a directory", part)
            try:
                current = _descend(current, part)
            except FileNotFoundError:
                if create_mode is None:
                    raise
                with suppress(FileExistsError):  # two pods may share a volume
                    os.mkdir(part, create_mode, dir_fd=current)
                current = _descend(current, part)
                os.fchown(current, -1, gid)
                os.fchmod(current, create_mode)
        yield current
    finally:
        os.close(current)


def make_directories(root: Path, parts: Iterable[str], mode: int, gid: int = -1) -> None:
    """Like `mkdir -p` below root, whatever the umask is."""
    with open_directory(root, parts, mode, gid):
        pass


def open_file(name: str | Path, parent: int | None = None) -> BinaryIO:
    """Open a regular file for reading. It never opens a FIFO or device, and never waits for a file lease."""
    with open_nofollow(name, parent) as descriptor:
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            raise OSError(errno.EINVAL, "not a regular file", str(name))
        return open(os.open(descriptor_path(descriptor), os.O_RDONLY | os.O_NONBLOCK), "rb")


def create_file(name: str | Path, data: bytes, mode: int, parent: int | None = None, uid: int = -1) -> None:
    """Create a file with exactly this mode. Raises FileExistsError if anything has the name."""
    with open(os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=parent), "wb") as file:
        file.write(data)
        os.fchown(file.fileno(), uid, -1)
        os.fchmod(file.fileno(), mode)


def walk(root: Path, enter: Callable[[Entry], bool] = lambda _: True) -> Iterator[Entry]:
    """Everything below root, each directory after its contents. Entries that move meanwhile may be left out.

    enter: whether to visit a directory. If not, the directory itself is left out too.
    """
    current = os.open(root, _DIRECTORY)
    try:
        levels = [_Level("", os.fstat(current), os.listdir(current))]
        while levels[-1].pending or len(levels) > 1:
            if not levels[-1].pending:
                finished, depth = levels.pop(), len(levels)
                current = _ascend(root, current, levels)
                if len(levels) == depth:
                    yield Entry(current, finished.name, finished.status)
                continue
            name = levels[-1].pending.pop()
            try:
                entry = Entry(current, name, os.lstat(name, dir_fd=current))
                if not stat.S_ISDIR(entry.status.st_mode):
                    yield entry
                    continue
                if not enter(entry):
                    continue
                current = _descend(current, name)
            except _REPLACED:
                continue
            levels.append(_Level(name, os.fstat(current), os.listdir(current)))
    finally:
        os.close(current)


def _descend(current: int, name: str) -> int:
    """Open a directory in `current`, and close `current` if that succeeds."""
    inner = os.open(name, _DIRECTORY, dir_fd=current)
    os.close(current)
    return inner


def _ascend(root: Path, current: int, levels: list[_Level]) -> int:
    """Point the descriptor `current` at its parent, which is the last directory in `levels`.

    If another process has moved the directory, `..` is a different directory, and following it could lead above the
    root. In that case, descend from the root again, and drop the levels that are gone.
    """
    with suppress(*_REPLACED), open_nofollow("..", current, _DIRECTORY) as parent:
        if os.path.samestat(os.fstat(parent), levels[-1].status):
            return os.dup2(parent, current, inheritable=False)
    with open_nofollow(root, flags=_DIRECTORY) as top:
        os.dup2(top, current, inheritable=False)
    for depth in range(1, len(levels)):
        try:
            with open_nofollow(levels[depth].name, current, _DIRECTORY) as inner:
                os.dup2(inner, current, inheritable=False)
        except _REPLACED:
            del levels[depth:]
            break
    return current


def disk_usage(root: Path) -> int:
    """The bytes that a directory's contents use on its file system, like `du -x`; 0 if it does not exist."""
    usage = measure(root)
    return 0 if usage is None else usage.bytes


def measure(root: Path, may_continue: Callable[[int], bool] = lambda _files: True) -> Usage | None:
    """Count a directory's bytes and files, within its own file system. None if `may_continue` ends the scan early."""
    total, files, linked = 0, 0, set[int]()
    with suppress(*_REPLACED):
        device = root.lstat().st_dev
        for _, _, status in walk(root, lambda entry: entry.status.st_dev == device):
            files += 1
            if not may_continue(files):
                return None
            if status.st_ino not in linked:
                total += status.st_blocks * 512
            if status.st_nlink > 1 and not stat.S_ISDIR(status.st_mode):
                linked.add(status.st_ino)
    return Usage(total, files)


def remove(root: Path) -> None:
    """Remove a tree, file or link, if it exists. Raises OSError at a mount point below root, without emptying it."""
    with suppress(FileNotFoundError):
        if not stat.S_ISDIR(root.lstat().st_mode):
            root.unlink()
            return
        for parent, name, status in walk(root, lambda entry: not _remove_if_empty(entry)):
            with suppress(FileNotFoundError):
                (os.rmdir if stat.S_ISDIR(status.st_mode) else os.unlink)(name, dir_fd=parent)
        root.rmdir()


def _remove_if_empty(entry: Entry) -> bool:
    """Remove a directory if it is empty, and return whether it was removed.

    Raises EBUSY at every mount point, even at a bind mount. Comparing device numbers would miss a bind mount.
    """
    try:
        os.rmdir(entry.name, dir_fd=entry.parent)
    except OSError as error:
        if error.errno not in (errno.ENOTEMPTY, errno.EEXIST):
            raise
        return False
    return True

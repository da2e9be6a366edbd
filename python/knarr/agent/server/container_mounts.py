"""Examines the mounts that a running container really has, through /proc/PID/root. All functions block, perhaps for
ever, and raise OSError."""

import errno
import os
import re
import stat
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path, PurePosixPath
from typing import Final, NamedTuple

from knarr.conventions.container_troubles import State, Trouble
from knarr.kits.system.directory_probe import FULL_BYTES, NEARLY_FULL_FRACTION
from knarr.kits.system.presence import is_dir

from ..volumes.source import VolumeSource
from .write_access import judge_access, read_user

_LINKS_MAX: Final = 40
_PROCESSES_MAX: Final = 32
#: File systems whose permission bits show who may write. On others, a server or a daemon decides that.
_LOCAL_TYPES: Final = frozenset({"ext2", "ext3", "ext4", "xfs", "btrfs", "f2fs", "zfs", "tmpfs", "overlay"})
_DEAD_MOUNT: Final = (errno.ENOTCONN, errno.ESTALE)
#: These errors have three possible causes: the container has ended, it has changed its root, or the mount is a file.
_NOTHING_THERE: Final = (errno.ENOENT, errno.ESRCH, errno.ENOTDIR)
# File systems behind a server or a daemon. These are name prefixes, so they also match nfs4 and fuse.sshfs.
_SERVED_TYPES: Final = ("nfs", "cifs", "smb", "ceph", "fuse", "9p", "virtiofs")
_OCTAL: Final = re.compile(r"\\([0-7]{3})")


class VolumeMount(NamedTuple):
    """A mount as the pod's spec asks for it. The source's host path includes the subPath."""

    path: str
    source: VolumeSource


class RunningContainer(NamedTuple):
    """A running container. processes: the directories of its processes in /proc. started: a Unix time."""

    name: str
    processes: Sequence[Path]
    started: float
    mounts: Sequence[VolumeMount]


NetworkCheck = Callable[[Sequence[RunningContainer]], Iterator[Trouble]]


class _Row(NamedTuple):
    """A line of mountinfo. root: the mounted directory's path in its file system."""

    device: str
    root: str
    point: str
    kind: str


def examine(container: RunningContainer, node_device: int) -> Iterator[Trouble]:
    """Examine a container's mounts.

    node_device: the device of the data directory. Its space is not checked here, because the node reports that itself.
    """
    try:
        table = _read_table(container.processes[0])
    except OSError as error:
        if _is_failure(error, container):
            yield Trouble("unexamined", container.name, detail=error.strerror or "")
        return
    for mount in container.mounts:
        try:
            found = _examine_mount(container, mount, table, node_device)
        except OSError as error:
            found = _judge_error(error, mount, table) if _is_failure(error, container) else None
        if found:
            yield Trouble(found[0], container.name, mount.path, mount.source.claim, found[1])


def _is_failure(error: OSError, container: RunningContainer) -> bool:
    """Whether an error is a real failure, and not just a process that has ended.

    While a process ends, /proc also returns EACCES and EINVAL for it.
    """
    if error.errno in _NOTHING_THERE:
        return False
    try:
        os.readlink(container.processes[0] / "root")
    except OSError as second:
        return second.errno not in _NOTHING_THERE
    return True


def _judge_error(error: OSError, mount: VolumeMount, table: Sequence[_Row]) -> tuple[State, str]:
    """The state that an error on a mount stands for.

    A file server may refuse the root user, as NFS does by default. That is not a fault, so the state is "denied".
    """
    above = [row for row in table if PurePosixPath(mount.path).is_relative_to(row.point)]
    if isinstance(error, PermissionError) and above and above[-1].kind.startswith(_SERVED_TYPES):
        return "denied", ""
    return "unexamined", error.strerror or ""


def _examine_mount(
    container: RunningContainer, mount: VolumeMount, table: Sequence[_Row], node_device: int
) -> tuple[State, str] | None:
    source = mount.source
    try:
        with open_in_root(container.processes[0] / "root", mount.path) as (directory, point):
            rows = [row for row in table if row.point == point]
            if not rows:  # The process has changed its root or its mounts.
                return None
            status = os.fstat(directory)
            if source.host_path and len(rows) == 1 and (state := _compare_with_host(status, rows[0], source.host_path)):
                return state, str(source.host_path)
            usage = os.statvfs(directory)
            if usage.f_flag & os.ST_RDONLY:
                return None
            if source.has_own_space and status.st_dev != node_device and (state := judge_space(usage)):
                is_scratch = rows[-1].kind == "tmpfs" and not source.claim and point != "/dev/shm"
                return "full-in-memory" if state == "full" and is_scratch else state, ""
            is_judged = rows[-1].kind in _LOCAL_TYPES and len(container.processes) <= _PROCESSES_MAX
            if is_judged and (source.claim or source.host_path) and (found := _judge_users(container, directory)):
                if source.claim:
                    return found
                return None if found[0] == "unwritable" else ("unwritable-host-path", found[1])
    except OSError as error:
        if error.errno in _DEAD_MOUNT and source.host_path and is_dir(source.host_path):
            return "detached", str(source.host_path)
        # Report a dead mount or an I/O error as `hanging`, because in each case the mount could not be checked.
        if error.errno in (*_DEAD_MOUNT, errno.EIO):
            return "hanging", ""
        raise
    return None


def _judge_users(container: RunningContainer, directory: int) -> tuple[State, str] | None:
    users = set()
    for process in container.processes:
        with suppress(FileNotFoundError, ProcessLookupError):
            users.add(read_user(process))
    if users and (state := judge_access(directory, users, container.started)):
        status = os.fstat(directory)
        owner = f"{status.st_uid}:{status.st_gid} and has mode {stat.S_IMODE(status.st_mode):o}"
        return state, f"it runs as user {min(each.uid for each in users)}, and the directory belongs to {owner}"
    return None


def judge_space(usage: os.statvfs_result) -> State | None:
    """Whether a file system is out of space or inodes. A total of 0 blocks or 0 inodes means no limit."""
    if usage.f_bavail < usage.f_blocks * NEARLY_FULL_FRACTION and usage.f_bavail * usage.f_frsize < FULL_BYTES:
        return "full"
    return "no-inodes" if usage.f_files and not usage.f_ffree else None


def _compare_with_host(mounted: os.stat_result, row: _Row, host_path: Path) -> State | None:
    """How the container's directory differs from the one at the host's path."""
    with suppress(FileNotFoundError, NotADirectoryError):
        if os.path.samestat(mounted, os.stat(f"{host_path}/")):  # The trailing slash triggers an automount.
            return None
    if row.root.endswith("//deleted"):
        return "detached"
    path = PurePosixPath(os.path.realpath(host_path))
    above = [each for each in _read_table(Path("/proc/self")) if path.is_relative_to(each.point)]
    for each in above[:-1]:
        if each.device == row.device and each.root / path.relative_to(each.point) == PurePosixPath(row.root):
            return "covered"
    return "moved" if above and above[-1].device == row.device else "detached"


def _read_table(process: Path) -> list[_Row]:
    """A process's mounts, sorted by the length of the mount point. Stacked mounts are listed from bottom to top."""
    rows = []
    for line in (process / "mountinfo").read_bytes().split(b"\n")[:-1]:
        fields = os.fsdecode(line).split(" ")
        root, point = (_OCTAL.sub(lambda match: chr(int(match[1], 8)), each) for each in fields[3:5])
        rows.append(_Row(fields[2], root, point, fields[fields.index("-", 6) + 1]))
    return sorted(rows, key=lambda row: len(row.point))


@contextmanager
def open_in_root(root: Path, path: str) -> Iterator[tuple[int, str]]:
    """Open a directory as a process with this root would, and yield it with its real path. Links are resolved here,
    because the kernel would follow the container's absolute links into the host's files."""
    with ExitStack() as stack:
        opened = [("", os.open(root, os.O_PATH | os.O_CLOEXEC))]
        stack.callback(os.close, opened[0][1])
        pending = path.split("/")[::-1]
        links = 0
        while pending:
            name, parent = pending.pop(), opened[-1][1]
            if name in ("", "."):
                continue
            if name == "..":
                opened = opened[:-1] or opened
            elif stat.S_ISLNK(os.lstat(name, dir_fd=parent).st_mode):
                links += 1
                target = os.readlink(name, dir_fd=parent)
                pending += target.split("/")[::-1]
                if links > _LINKS_MAX or len(pending) > _LINKS_MAX:
                    raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), path)
                opened = opened[:1] if target.startswith("/") else opened
            else:
                child = os.open(name, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent)
                stack.callback(os.close, child)
                opened.append((name, child))
        yield opened[-1][1], "/".join(name for name, _ in opened) or "/"

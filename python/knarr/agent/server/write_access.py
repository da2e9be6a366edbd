"""Checks whether the processes of a container can write anything in a directory. The check reads the permissions, and
writes nothing. All functions block, and raise OSError."""

import os
import stat
from collections import deque
from collections.abc import Collection
from contextlib import ExitStack, suppress
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from knarr.conventions.container_troubles import State

ENTRIES_MAX: Final = 200  # A volume with more entries is assumed to be writable.
_DAC_OVERRIDE: Final = 1 << 1
_WRITE, _WRITE_AND_ENTER = 0o2, 0o3
_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


class User(NamedTuple):
    """The credentials of a process, with the ids that they have on the host."""

    uid: int
    groups: frozenset[int]
    # Whether the user has CAP_DAC_OVERRIDE. The capability applies only to files whose owner is mapped in the
    # process's user namespace.
    overrides: bool = False
    mapped_uids: tuple[range, ...] = ()
    mapped_gids: tuple[range, ...] = ()

    def has_access(self, access: int, status: os.stat_result) -> bool:
        is_mapped = any(status.st_uid in each for each in self.mapped_uids)
        if self.overrides and is_mapped and any(status.st_gid in each for each in self.mapped_gids):
            return True
        shift = 6 if status.st_uid == self.uid else 3 if status.st_gid in self.groups else 0
        return (status.st_mode >> shift) & access == access


def read_user(process: Path) -> User:
    """Read the credentials of a process. process: its directory in /proc."""
    lines = (process / "status").read_bytes().split(b"\n")
    fields = {name: value.split() for name, _, value in (line.partition(b":") for line in lines)}
    return User(
        uid=int(fields[b"Uid"][3]),
        groups=frozenset(map(int, (fields[b"Gid"][3], *fields[b"Groups"]))),
        overrides=bool(int(fields[b"CapPrm"][0], 16) & _DAC_OVERRIDE),
        mapped_uids=_mapped_ids(process / "uid_map"),
        mapped_gids=_mapped_ids(process / "gid_map"),
    )


def _mapped_ids(path: Path) -> tuple[range, ...]:
    rows = (map(int, line.split()) for line in path.read_text().splitlines())
    return tuple(range(first, first + count) for _, first, count in rows)


def judge_access(directory: int, users: Collection[User], started: float) -> State | None:
    """What keeps the users from writing to a directory; None if the users can write there, or may be able to.

    started: the Unix time of the container's start.
    """
    top = os.fstat(directory)
    if any(user.has_access(_WRITE_AND_ENTER, top) for user in users):
        return None
    entries = _list_unwritable_tree(directory, users)
    if entries is None:
        return None
    files = [each for each in entries if stat.S_ISREG(each.st_mode) and any(u.has_access(_WRITE, each) for u in users)]
    if not files:
        return "unwritable" if entries else "unwritable-empty"
    # The directory is unwritable, but has writable files. Somebody may have created them for the user on purpose. So
    # report a fault only if there are several, and none was written since the directory's last chmod or chown.
    last_write = max(top.st_mtime, *(each.st_mtime for each in files))
    if len(files) == 1 or top.st_ctime <= last_write:
        return None
    return "locked" if top.st_ctime > started and last_write > started else "unwritable"


def _list_unwritable_tree(top: int, users: Collection[User]) -> list[os.stat_result] | None:
    """All entries below a directory.

    None if a directory is writable or has an ACL, or if there are too many entries.
    """
    found: list[os.stat_result] = []
    pending = deque([(top, ".")])
    with ExitStack() as stack:
        while pending:
            parent, name = pending.popleft()
            directory = os.open(name, _DIRECTORY, dir_fd=parent)
            stack.callback(os.close, directory)
            with suppress(OSError):  # The file system has no attributes.
                if "system.posix_acl_access" in os.listxattr(directory):
                    return None
            with os.scandir(directory) as listing:
                entries = [each for each in islice(listing, ENTRIES_MAX + 2) if each.name != "lost+found"]
            if len(found) + len(entries) > ENTRIES_MAX:
                return None
            for entry in entries:
                status = entry.stat(follow_symlinks=False)
                found.append(status)
                if stat.S_ISDIR(status.st_mode):
                    if any(user.has_access(_WRITE_AND_ENTER, status) for user in users):
                        return None
                    pending.append((directory, entry.name))
    return found

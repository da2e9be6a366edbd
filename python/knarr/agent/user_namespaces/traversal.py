"""Lets a pod's root user reach the pod's root file system, which knarr's containerd mounts below the data directory.

runc needs this access only while it starts a container. During the start, an ACL lets that user traverse the path.
Before that, all entries beside the path lose their world permissions, so that the user can reach nothing else.
"""

import errno
import os
import shlex
import stat
import struct
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from ..runtime import RuntimeCallError

BUNDLES = Path("agent/containerd/state/io.containerd.runtime.v2.task")
"""containerd opens each directory in here only to its own pod."""
ACL_ATTRIBUTE, ACL_VERSION = "system.posix_acl_access", 2
ACL_OWNER, ACL_USER, ACL_GROUP, ACL_MASK, ACL_OTHER, NO_ID = 0x01, 0x02, 0x04, 0x10, 0x20, 0xFFFF_FFFF


class Traversal:
    """Grants users temporary passage through the data directory.

    `logs_dir` keeps its mode, because log collectors read that directory as /var/log/pods. This is safe, because the
    log files are not world-readable.
    """

    def __init__(self, data_dir: Path, logs_dir: Path) -> None:
        self._data_dir, self._logs_dir = data_dir, logs_dir
        self._path = [data_dir / parent for parent in BUNDLES.parents]
        self._users: list[int] = []

    @contextmanager
    def allowed_for(self, user: int) -> Iterator[None]:
        """Let `user` traverse the data directory while the context is open. Raises RuntimeCallError."""
        self._check_parents()
        self._users.append(user)
        try:
            self._apply()
            yield
        finally:
            self._users.remove(user)
            self._apply()

    def revoke_leftovers(self) -> None:
        """Remove leftover ACLs. They remain if an agent was killed during a container's start."""
        for directory in self._path:
            with suppress(OSError):  # Usually there is no ACL.
                entries = struct.iter_unpack("<HHI", os.getxattr(directory, ACL_ATTRIBUTE)[4:])
                if (ACL_MASK, os.X_OK, NO_ID) in entries:
                    _allow_only(directory, set(self._users))

    def _check_parents(self) -> None:
        for parent in self._data_dir.resolve().parents:
            if not parent.stat().st_mode & stat.S_IXOTH:
                raise RuntimeCallError(
                    f"a pod with `hostUsers: false` cannot pass through {parent} to the data directory: "
                    f"run `chmod o+x {shlex.quote(str(parent))}` on the node"
                )

    def _apply(self) -> None:
        kept = {*self._path, self._data_dir / BUNDLES, self._logs_dir}
        try:
            for directory in self._path:
                for entry in set(directory.iterdir()) - kept:
                    _close_to_others(entry)
                _allow_only(directory, set(self._users))
        except OSError as error:
            raise RuntimeCallError(f"cannot prepare the data directory for a user namespace: {error}") from None


def _close_to_others(path: Path) -> None:
    with suppress(FileNotFoundError):
        mode = path.lstat().st_mode
        if mode & stat.S_IRWXO and not stat.S_ISLNK(mode):
            path.chmod(stat.S_IMODE(mode) & ~stat.S_IRWXO)


def _allow_only(directory: Path, users: Collection[int]) -> None:
    """Set mode 0700, and grant these users search (x) permission. Without users, the kernel removes the ACL."""
    entries = [(ACL_OWNER, 0o7, NO_ID), (ACL_GROUP, 0, NO_ID), (ACL_OTHER, 0, NO_ID)]
    if users:
        entries += [(ACL_MASK, os.X_OK, NO_ID), *((ACL_USER, os.X_OK, user) for user in users)]
    acl = struct.pack("<I", ACL_VERSION) + b"".join(struct.pack("<HHI", *entry) for entry in sorted(entries))
    try:
        os.setxattr(directory, ACL_ATTRIBUTE, acl)
    except OSError as error:
        if error.errno == errno.EOPNOTSUPP:
            raise OSError(f"the file system of {directory} has no POSIX ACLs") from None
        raise

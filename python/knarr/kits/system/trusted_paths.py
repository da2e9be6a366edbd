"""Finds the local users who could replace a file that controls knarr's behavior.

If a setting names a path, the path's owners are trusted, and so are the groups that may write to its directories.
But a file is not trusted if anybody could have created it, as in /tmp. The user `nobody` and ids
without an account are not trusted either.
"""

import os
import pwd
import stat
from pathlib import Path
from typing import Final

_LINKS_MAX: Final = 40  # as in Linux
_NOBODY: Final = 65534


def find_exposure(configured: Path, name: str = "") -> str:
    """Why others could replace the configured path, or `name` below it; "" if they cannot. Raises OSError.

    The path is checked from the top, so no other user can change the result before the file is opened.
    """
    walk = _Walk()
    try:
        walk.follow(configured.absolute(), is_configured=True)
        walk.require_closed()
        for part in Path(name).parts:
            walk.follow(Path(part), is_configured=False)
            walk.require_closed()
    except _Exposed as problem:
        return str(problem)
    return ""


class _Exposed(Exception):
    """A path that others could replace. The message names the path and the fix."""


class _Walk:
    """Resolves a path as the kernel does, and checks each entry on the way."""

    def __init__(self) -> None:
        self._path = Path("/")
        self._status = self._path.stat()
        # Trust the owner of `/` too, because in a user namespace root's files appear under that owner's id.
        self._trusted = {0, os.geteuid(), self._status.st_uid}
        self._links = 0

    def follow(self, path: Path, is_configured: bool) -> None:
        for part in path.parts:
            entry = self._path.parent if part == ".." else self._path / part
            status = entry.lstat()
            is_link = stat.S_ISLNK(status.st_mode)
            if part not in ("/", ".."):
                is_sticky = bool(self._status.st_mode & stat.S_ISVTX)
                if not is_sticky:
                    self.require_closed()
                if is_sticky or not is_link:  # A link's owner matters only in a sticky directory.
                    self._check_owner(entry, status.st_uid, is_configured)
            if not is_link:
                self._path, self._status = entry, status
                continue
            self._links += 1
            if self._links > _LINKS_MAX:
                raise _Exposed(f"{entry} leads through too many links")
            self.follow(entry.readlink(), is_configured)

    def require_closed(self) -> None:
        # The null device is exempt: it must be world-writable, and it stores nothing.
        if self._status.st_mode & stat.S_IWOTH and self._path != Path(os.devnull):
            raise _Exposed(f"every user may write to {self._path}; run `chmod o-w` on it")

    def _check_owner(self, entry: Path, owner: int, is_configured: bool) -> None:
        if owner in self._trusted:
            return
        try:
            account = pwd.getpwuid(owner)
        except KeyError:
            account = None
        directory = self._status
        if account and owner != _NOBODY and not directory.st_mode & stat.S_IWOTH:
            groups = os.getgrouplist(account.pw_name, account.pw_gid)
            if is_configured or (directory.st_mode & stat.S_IWGRP and directory.st_gid in groups):
                self._trusted.add(owner)
                return
        user = account.pw_name if account else f"user {owner}"
        raise _Exposed(f"{entry} belongs to {user}, who can change it; run `chown -h {os.geteuid()}` on it")

"""The kernel's table of mounts, behind mount(2), umount2(2) and mountinfo. Files stay where they are."""

import ctypes
import errno
import os
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace

from knarr.agent.host import mounts, netns
from knarr.agent.host.mounts import MS_BIND, MS_MOVE, MS_PRIVATE, MS_REC, MS_REMOUNT, MS_SHARED


@dataclass
class Mount:
    number: int
    parent: int
    point: Path
    content: Path  # the directory that shows there
    is_shared: bool = False
    flags: int = 0
    options: str = "rw"


class MountModel:
    def __init__(self, patch):
        self.table = [Mount(0, 0, Path("/"), Path("/"))]
        self.refuse = lambda _options: 0  # returns an errno
        self.calls = 0
        mountinfo = SimpleNamespace(read_bytes=self._mountinfo)
        patch.setattr(mounts, "_libc", self)
        patch.setattr(mounts, "Path", lambda _: mountinfo)
        for module in (mounts, netns):
            patch.setattr(module, "mount_id", self._mount_id)
            patch.setattr(
                module, "mount_table", lambda: [row.split() for row in self._mountinfo().decode().splitlines()]
            )
        patch.setattr(Path, "samefile", lambda one, other: os.path.samefile(self.real(one), self.real(other)))

    def at(self, path):
        return next(each for each in reversed(self.table) if Path(path).is_relative_to(each.point))

    def real(self, path):
        mount = self.at(path)
        return mount.content / Path(path).relative_to(mount.point)

    def add(self, point, content=None, **fields):
        """Without content, it is a new file system."""
        self.real(point).mkdir(parents=True, exist_ok=True)
        self.calls += 1
        self.table.append(Mount(self.calls, self.at(point).number, point, content or self.real(point), **fields))

    def _mount_id(self, path):
        self.real(path).stat()
        return str(self.at(path).number)

    def _mountinfo(self):
        rows = (
            f"{each.number} {each.parent} 0:1 / {str(each.point).replace(' ', chr(92) + '040')} rw "
            f"{'shared:1 ' * each.is_shared}- ext4 none {each.options}\n"
            for each in self.table
        )
        return "".join(rows).encode()

    def mount(self, source, target, _kind, flags, options):
        source, target, flags = Path(os.fsdecode(source)), Path(os.fsdecode(target)), flags.value
        options = (options or b"rw").decode()
        self.calls += 1
        assert self.calls < 100
        if code := self.refuse(options) or errno.ENOENT * (not self.real(target).exists()):
            return _fail(code)
        if flags & (MS_SHARED | MS_PRIVATE | MS_REMOUNT):
            if (mount := self.at(target)).point != target:
                return _fail(errno.EINVAL)
            if flags & MS_REMOUNT:
                mount.flags = flags
            else:
                mount.is_shared = bool(flags & MS_SHARED)
        elif flags & (MS_BIND | MS_MOVE):
            if not self.real(source).exists():
                return _fail(errno.ENOENT)
            top = self.at(source)
            below = [each for each in self.table[self.table.index(top) + 1 :] if each.point.is_relative_to(source)]
            self.add(target, self.real(source), is_shared=top.is_shared)
            for each in below if flags & (MS_REC | MS_MOVE) else ():
                self.add(target / each.point.relative_to(source), each.content)
            if flags & MS_MOVE:
                self.table = [each for each in self.table if each is not top and each not in below]
        else:
            self.add(target, flags=flags, options=options)
        return 0

    def umount2(self, target, _flags):
        mount = self.at(target := Path(os.fsdecode(target)))
        self.calls += 1
        if mount.point != target:
            return _fail(errno.EINVAL)
        at = self.table.index(mount)
        self.table[at:] = [each for each in self.table[at:] if not each.point.is_relative_to(target)]
        return 0


def _fail(code):
    ctypes.set_errno(code)
    return -1

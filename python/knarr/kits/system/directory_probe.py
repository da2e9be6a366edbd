"""Finds out whether directories are writable. Each file system is probed once: free space, inodes and a test write.

A mount can hang for ever, so each directory is accessed only from a thread that can be abandoned. The write goes to
a file without a name (O_TMPFILE), so it leaves nothing behind, not even in a mount point whose disk is absent. The
write costs a journal commit, so it is made only on request or when a fault is suspected. After an I/O error in the
kernel's log, the write is made and also synced.

A frozen file system (fsfreeze(8)) responds to everything but writes. rmdir(2) waits for the thaw before it looks at the
name (`mnt_want_write` in Linux's fs/namei.c). So calling rmdir with an impossible name detects a freeze without any
I/O. A child process makes the call, because no signal ends the wait, and a waiting thread would keep this process from
exiting.
"""

import errno
import os
import subprocess
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, Literal, NamedTuple

from knarr.kits.system.disk_errors import DiskErrors
from knarr.kits.system.load import stretch

State = Literal["full", "no-inodes", "read-only", "failing", "hanging", "nearly-full", "unchecked"]

FULL_BYTES: Final = 1 << 20
SUSPICIOUS_BYTES: Final = 64 << 20
"""File systems keep some space for themselves, so writes can fail while this much seems to be free."""
NEARLY_FULL_FRACTION: Final = 0.05
RESPONSE_SECONDS: Final = 10.0  # A sleeping disk needs some seconds to spin up.
IO_ERROR_SECONDS: Final = 300.0
"""An I/O error is a fault for this long, even if our own write works, because the error may have hit only some
sectors.
"""
PURPOSES_MAX: Final = 6
_STATES_BY_ERROR: Final[dict[int | None, State]] = {
    errno.ENOSPC: "full",
    errno.EDQUOT: "full",
    errno.EROFS: "read-only",
}
_NO_UNNAMED_FILES: Final = (errno.EOPNOTSUPP, errno.EISDIR)  # See open(2).
_IMPOSSIBLE_NAME: Final = "knarr-probe".ljust(256, "-")  # This name is longer than NAME_MAX.


class Directory(NamedTuple):
    """A directory to probe. purpose: its name for the user, such as `volumes-dir`.

    for_pods: pods write to the directory, and they may be unable to use the space that is reserved for root.
    has_eviction: the node's DiskPressure already says when the directory is nearly full.
    is_foreign: a pod may write to the directory, but need not. So the directory may have been read-only all along, and
    gets a test write only after an I/O error.
    """

    path: str
    purpose: str
    for_pods: bool = False
    has_eviction: bool = False
    is_foreign: bool = False


class Trouble(NamedTuple):
    state: State
    directories: Sequence[Directory]  # all directories on that file system
    error: str = ""

    def fields(self) -> dict[str, str]:
        """The facts for a report. Amounts are left out, so that the report stays the same while the trouble lasts."""
        purposes = list(dict.fromkeys(each.purpose for each in self.directories))
        fields = {"path": self.directories[0].path, "holds": ", ".join(purposes[:PURPOSES_MAX])}
        return fields | {"error": self.error} if self.error else fields


class _HangError(Exception):
    pass


class _Freeze(NamedTuple):
    waiter: subprocess.Popen[bytes]
    since: float


class _FreezeCheckOutage(NamedTuple):
    """A period in which the check for a frozen file system cannot be started."""

    since: float
    error: str


class DirectoryProbe:
    """Probes directories, and remembers the calls that still hang and the writes that failed.

    Only one thread may use an instance at a time.
    freeze_seconds_max: if set, each probe checks for a frozen file system, and reports a freeze that has lasted this
    long. Otherwise, only a probe with a test write finds a freeze.
    """

    def __init__(self, freeze_seconds_max: float = 0.0) -> None:
        self._freeze_seconds_max = freeze_seconds_max
        self._freezes: dict[int, _Freeze] = {}  # by device
        self._freeze_check_outages: dict[int, _FreezeCheckOutage] = {}  # by device
        self._hanging: dict[str, threading.Thread] = {}
        self._failed_writes: set[str] = set()
        self._were_writable: set[str] = set()
        self._disk_errors = DiskErrors()
        # By device: the time of the last I/O error that was followed by a successful test write.
        self._tried_errors: dict[int, float] = {}

    def probe(self, directories: Iterable[Directory], write: bool = False) -> list[Trouble]:
        """The trouble of each file system. A directory that does not exist is skipped. Blocks."""
        directories = list(dict.fromkeys(directories))
        self._were_writable &= {each.path for each in directories}
        self._hanging = {path: thread for path, thread in self._hanging.items() if thread.is_alive()}
        self._freezes = {device: each for device, each in self._freezes.items() if each.waiter.poll() is None}
        self._disk_errors.update()
        troubles = []
        by_file_system: dict[tuple[int, bool], tuple[os.statvfs_result, list[Directory]]] = {}
        for directory in directories:
            try:
                device, usage = self._call(_measure, directory.path)
            except _HangError:
                troubles.append(Trouble("hanging", [directory]))
            except OSError as error:
                if _is_fault(error):
                    troubles.append(Trouble("failing", [directory], error.strerror or ""))
            else:
                # Check each mount, because only some may be read-only.
                is_read_only = bool(usage.f_flag & os.ST_RDONLY)
                if not is_read_only:
                    self._were_writable.add(directory.path)
                if not directory.is_foreign or directory.path in self._were_writable:
                    by_file_system.setdefault((device, is_read_only), (usage, []))[1].append(directory)
        found = (self._judge(device, usage, members, write) for (device, _), (usage, members) in by_file_system.items())
        return troubles + [each for each in found if each]

    def _judge(
        self, device: int, usage: os.statvfs_result, directories: list[Directory], write: bool
    ) -> Trouble | None:
        if usage.f_flag & os.ST_RDONLY:
            return Trouble("read-only", directories)
        has_reserve = os.geteuid() == 0 and not any(each.for_pods for each in directories)
        free = usage.f_frsize * (usage.f_bfree if has_reserve else usage.f_bavail)
        size = usage.f_frsize * usage.f_blocks  # Like the number of inodes, the size is 0 if there is no limit.
        is_short = free < size * NEARLY_FULL_FRACTION
        if is_short and free < FULL_BYTES:
            return Trouble("full", directories)
        if usage.f_files and not usage.f_ffree:
            return Trouble("no-inodes", directories)
        if trouble := self._judge_io_errors(device, directories):
            return trouble
        own = next((each.path for each in directories if not each.is_foreign), None)
        is_suspect = own in self._failed_writes or (is_short and free < SUSPICIOUS_BYTES)
        is_write_due = bool(own) and (write or is_suspect)
        if size and (is_write_due or self._freeze_seconds_max) and self._is_frozen(device, directories[0].path):
            if time.monotonic() - self._freezes[device].since >= self._freeze_seconds_max:
                return Trouble("hanging", directories, "its file system is frozen")
        elif own and is_write_due and (trouble := self._try_write(_write, own, directories)):
            return trouble
        # Report trouble if the check for a freeze keeps failing to start. A one-off probe (`freeze_seconds_max` is 0)
        # skips this, because it has just tested with a write instead.
        period = self._freeze_check_outages.get(device)
        if period and 0 < self._freeze_seconds_max <= time.monotonic() - period.since:
            return Trouble("unchecked", directories, period.error)
        is_short |= usage.f_ffree < usage.f_files * NEARLY_FULL_FRACTION
        if is_short and not any(each.has_eviction for each in directories):
            return Trouble("nearly-full", directories)
        return None

    def _judge_io_errors(self, device: int, directories: list[Directory]) -> Trouble | None:
        """Decide from the I/O errors in the kernel's log whether a file system is in trouble.

        A file system that has shut down after errors logs no further errors. So only a successful write shows that the
        trouble is over.
        """
        if (latest := self._disk_errors.latest(device)) is None:
            return None
        failing = Trouble("failing", directories, f"the kernel has logged I/O errors of {latest.device}")
        if time.monotonic() - latest.seen < IO_ERROR_SECONDS:
            return failing
        path = directories[0].path
        if self._tried_errors.get(device) == latest.logged or self._is_frozen(device, path):
            return None
        if trouble := self._try_write(partial(_write, sync=True), path, directories):
            return trouble if trouble.state in ("hanging", "full") else failing
        self._tried_errors[device] = latest.logged
        return None

    def _is_frozen(self, device: int, path: str) -> bool:
        if device in self._freezes:
            return True
        since = time.monotonic()
        try:
            waiter = _start_waiter(path)
        except OSError as error:  # The host lacks the program, or is out of processes.
            self._freeze_check_outages.setdefault(
                device, _FreezeCheckOutage(since, f"cannot start rmdir: {error.strerror}")
            )
            return False
        self._freeze_check_outages.pop(device, None)
        with suppress(subprocess.TimeoutExpired):
            waiter.wait(RESPONSE_SECONDS / 2)
        with suppress(subprocess.TimeoutExpired):
            waiter.wait(0 if waiter.returncode is not None else stretch(RESPONSE_SECONDS / 2))
            return False
        self._freezes[device] = _Freeze(waiter, since)
        return True

    def _try_write(self, write: Callable[[str], None], path: str, directories: list[Directory]) -> Trouble | None:
        self._failed_writes.add(path)
        try:
            self._call(write, path)
        except _HangError:
            return Trouble("hanging", directories)
        except OSError as error:
            if state := _STATES_BY_ERROR.get(error.errno):
                return Trouble(state, directories)
            if error.errno not in _NO_UNNAMED_FILES and _is_fault(error):
                return Trouble("failing", directories, error.strerror or "")
        self._failed_writes.remove(path)
        return None

    def _call[T](self, function: Callable[[str], T], path: str) -> T:
        """Call the function in a thread.

        Raises the function's OSError. Raises _HangError if this call hangs, or if an earlier call for the same path is
        still hanging.
        """
        if path in self._hanging:
            raise _HangError
        results: list[T] = []
        errors: list[OSError] = []

        def run() -> None:
            try:
                results.append(function(path))
            except OSError as error:
                errors.append(error)

        thread = threading.Thread(target=run, name="directory-probe", daemon=True)
        thread.start()
        thread.join(RESPONSE_SECONDS / 2)
        if thread.is_alive():
            thread.join(stretch(RESPONSE_SECONDS / 2))
        if thread.is_alive():
            self._hanging[path] = thread
            raise _HangError
        if errors:
            raise errors[0]
        return results[0]


def _is_fault(error: OSError) -> bool:
    """Whether an error means that the disk is faulty.

    A missing path does not count, because other checks report absent disks. A permission error counts only for root,
    because other users may simply lack access.
    """
    if isinstance(error, PermissionError):
        return os.geteuid() == 0
    return not isinstance(error, FileNotFoundError | NotADirectoryError)


def _measure(path: str) -> tuple[int, os.statvfs_result]:
    return os.stat(path + "/").st_dev, os.statvfs(path)  # The slash makes this fail for a plain file.


def _start_waiter(path: str) -> subprocess.Popen[bytes]:
    """Start a process that ends as soon as the file system accepts writes. It holds none of our pipes."""
    null = subprocess.DEVNULL
    command = ["rmdir", "--", os.path.join(path, _IMPOSSIBLE_NAME)]
    return subprocess.Popen(command, stdin=null, stdout=null, stderr=null, start_new_session=True)


def _write(path: str, sync: bool = False) -> None:
    descriptor = os.open(path, os.O_TMPFILE | os.O_WRONLY | os.O_CLOEXEC, 0o600)
    try:
        os.write(descriptor, bytes(4096))
        if sync:
            os.fsync(descriptor)
    finally:
        os.close(descriptor)

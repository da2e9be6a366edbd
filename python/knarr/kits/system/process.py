"""Processes of this machine, identified by pid and start time. We wait for a process through a pidfd, which works even
if the process is not our child.

A pid alone does not identify a process, because pids are reused. The pid and the start time (clock ticks since boot,
/proc/PID/stat field 22) together are unique until the next boot, so state files hold the boot's id too. This ensures
that we never signal a process that we did not start. Source: proc(5), pidfd_open(2).

asyncio is imported where it is used, because the supervisor has no other need for it.
"""

import ctypes
import errno
import os
import select
import signal
import time
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any
lazy import asyncio

# Portable builds of Python lack os.pidfd_open. These numbers are the same on x86-64 and arm64.
SYS_PIDFD_SEND_SIGNAL, SYS_PIDFD_OPEN = 424, 434
SLOW_DISK_BYTES_PER_SECOND = 1 << 20
KILL_SECONDS_MAX = 60.0  # a killed process still finishes its disk I/O and frees its memory

_libc = ctypes.CDLL(None, use_errno=True)


@dataclass(frozen=True, slots=True)
class Process:
    pid: int
    started: int  # clock ticks since boot

    @classmethod
    def of(cls, pid: int) -> Process | None:
        """The process that currently has this pid, or None."""
        # Read the main thread's file: qemu-user makes up a process's own /proc/PID/stat, with another start time.
        fields = stat_fields(f"/proc/{pid}/task/{pid}/stat")
        return cls(pid, int(fields[19])) if fields and fields[0] not in "ZX" else None

    @classmethod
    def from_json(cls, value: Any) -> Process | None:
        """The process from a state file, if it is still running."""
        try:
            named = cls(int(value["pid"]), int(value["started"]))
        except KeyError, TypeError, ValueError:
            return None
        return named if value.get("boot", boot_id()) == boot_id() and named.alive() else None

    def to_json(self) -> dict[str, Any]:
        return {"pid": self.pid, "started": self.started, "boot": boot_id()}

    def alive(self) -> bool:
        return Process.of(self.pid) == self

    def age_seconds(self) -> float:
        return time.clock_gettime(time.CLOCK_BOOTTIME) - self.started / os.sysconf("SC_CLK_TCK")

    def signal(self, number: int) -> None:
        """Send a signal to exactly this process; does nothing if it has ended."""
        descriptor = self.open()
        if descriptor is None:
            return
        try:
            _syscall(SYS_PIDFD_SEND_SIGNAL, descriptor, number, 0, 0)
        except ProcessLookupError:
            return
        finally:
            os.close(descriptor)

    def open(self) -> int | None:
        """Open a pidfd, which becomes readable when the process ends; None if it has ended. The caller closes it."""
        try:
            descriptor = _syscall(SYS_PIDFD_OPEN, self.pid, 0)
        except OSError as cause:
            if cause.errno in (errno.ESRCH, errno.EINVAL, errno.ENOENT):
                return None
            raise
        if not self.alive():
            os.close(descriptor)
            return None
        return descriptor

    def wait(self, seconds: float) -> bool:
        """Wait up to `seconds` for the process to end; returns whether it did."""
        descriptor = self.open()
        if descriptor is None:
            return True
        try:
            poll = select.poll()
            poll.register(descriptor, select.POLLIN)
            return bool(poll.poll(seconds * 1000))
        finally:
            os.close(descriptor)

    def end(self, grace_seconds: float) -> None:
        """Send SIGTERM, and SIGKILL if the process still runs after `grace_seconds`."""
        self.signal(signal.SIGTERM)
        if not self.wait(grace_seconds):
            self.signal(signal.SIGKILL)
            self.wait(KILL_SECONDS_MAX)

    async def ended(self) -> None:
        """Wait until the process has ended, and reap it if it is our child."""
        descriptor = self.open()
        if descriptor is not None:
            loop, done = asyncio.get_running_loop(), asyncio.Event()
            loop.add_reader(descriptor, done.set)
            try:
                await done.wait()
            finally:
                loop.remove_reader(descriptor)
                os.close(descriptor)
        self.reap()

    def reap(self) -> None:
        with suppress(ChildProcessError):
            os.waitpid(self.pid, os.WNOHANG)

    async def stop(self, grace_seconds: float) -> None:
        """Send SIGTERM, and SIGKILL after the grace period; returns when the process has ended."""
        self.signal(signal.SIGTERM)
        try:
            async with asyncio.timeout(grace_seconds):
                await self.ended()
        except TimeoutError:
            self.signal(signal.SIGKILL)
            await self.ended()

    def resident_bytes(self) -> int:
        """The memory of the process, including its proportional share of common pages (smaps_rollup, Pss)."""
        lines = _read_proc_file(f"/proc/{self.pid}/smaps_rollup").splitlines()
        return next((int(line.split()[1]) * 1024 for line in lines if line.startswith("Pss:")), 0)

    def has_environment(self, name: str) -> bool:
        """Whether the process was started with this environment variable."""
        try:
            with open(f"/proc/{self.pid}/environ", "rb") as file:
                return any(each.startswith(os.fsencode(f"{name}=")) for each in file.read().split(b"\0"))
        except OSError:
            return False

    def cpu_seconds(self) -> float:
        """User and system CPU time used so far."""
        fields = stat_fields(f"/proc/{self.pid}/stat")
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK") if fields else 0.0

    def busy_seconds(self) -> float:
        """Estimate the process's working time: CPU time, run queue time, and its I/O at the speed of a slow disk."""
        directory = Path(f"/proc/{self.pid}")
        try:
            threads = os.listdir(directory / "task")
        except OSError:
            return 0.0
        schedules = (_read_proc_file(directory / "task" / thread / "schedstat").split() for thread in threads)
        queued_ns = sum(int(fields[1]) for fields in schedules if fields)
        counters = dict(line.split(": ") for line in _read_proc_file(directory / "io").splitlines())
        disk_bytes = int(counters.get("read_bytes", 0)) + int(counters.get("write_bytes", 0))
        return self.cpu_seconds() + queued_ns / 1e9 + disk_bytes / SLOW_DISK_BYTES_PER_SECOND


@cache
def boot_id() -> str:
    """A text that changes with every boot of this machine."""
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


def is_in_container(pid: int | str) -> bool:
    """Whether a process is in a PID namespace below ours. If so, its arguments name files in its container."""
    return _pid_namespace_depth(pid) > _pid_namespace_depth("self")


def _pid_namespace_depth(pid: int | str) -> int:
    lines = _read_proc_file(f"/proc/{pid}/status").splitlines()
    return next((len(line.split()) - 1 for line in lines if line.startswith("NSpid:")), 1)


def find_by_arguments(*arguments: bytes) -> list[Process]:
    """The processes with these arguments, in this order, in their command lines; oldest first. Processes in containers
    are left out.
    """
    wanted = b"\0" + b"\0".join(arguments) + b"\0"
    found = []

    def has_arguments(pid: str) -> bool:
        try:
            with open(f"/proc/{pid}/cmdline", "rb", buffering=0) as file:
                return wanted in file.read()
        except FileNotFoundError, ProcessLookupError:
            return False

    for pid in filter(has_arguments, filter(str.isdigit, os.listdir("/proc"))):
        # Check again, because another process may have the pid by now.
        if (process := Process.of(int(pid))) is not None and has_arguments(pid) and not is_in_container(pid):
            found.append(process)
    return sorted(found, key=lambda process: process.started)


def stat_fields(path: str) -> list[str]:
    """The fields of a stat file in /proc from the third (state) on; empty if there is no such process."""
    return _read_proc_file(path).rpartition(")")[2].split()


def _read_proc_file(path: Path | str) -> str:
    """A file of /proc; "" if its process has ended or the kernel was built without it."""
    try:
        with open(path, errors="replace") as file:
            return file.read()
    except OSError:
        return ""


def _syscall(*arguments: int) -> int:
    result: int = _libc.syscall(*map(ctypes.c_long, arguments))
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result

"""Finds network namespaces by their inode, and moves the current thread into them.

A namespace exists as long as a process is in it, a mount refers to it, or a file descriptor is open on it. Its inode
number is unique among existing namespaces, but is reused afterwards. So the identity of a namespace that was found
by number has to be verified. Source: namespaces(7), proc_pid_mountinfo(5).
"""

import ctypes
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

CLONE_NEWNET = 0x40000000
OWN = "/proc/thread-self/ns/net"

_libc = ctypes.CDLL(None, use_errno=True)


def own_inode() -> int:
    """The inode number of the current thread's network namespace."""
    return os.stat(OWN).st_ino


def find(inode: int) -> int | None:
    """A descriptor of the namespace with this inode, which the caller must close; None if it cannot be found."""
    for path in candidate_paths(inode):
        try:
            descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        except OSError:
            continue  # the namespace has disappeared meanwhile
        if os.fstat(descriptor).st_ino == inode:
            return descriptor
        os.close(descriptor)
    return None


def candidate_paths(inode: int) -> Iterator[str]:
    """Files through which the namespace may be opened: those of this thread, of mounts, and of processes."""
    yield OWN
    yield from mount_points(inode)
    for entry in os.listdir("/proc"):
        path = f"/proc/{entry}/ns/net"
        try:
            if entry.isdigit() and os.stat(path).st_ino == inode:
                yield path
        except OSError:
            continue


def mount_table() -> list[list[str]]:
    """The fields of each line of mountinfo. A name may contain any bytes, because pods choose some names."""
    return [os.fsdecode(line).split(" ") for line in Path("/proc/self/mountinfo").read_bytes().split(b"\n")[:-1]]


def mount_points(inode: int) -> list[str]:
    """The mount points of the namespace, such as /run/netns/NAME."""
    return [row[4] for row in mount_table() if row[3] == f"net:[{inode}]"]


@contextmanager
def inside_namespace(descriptor: int) -> Iterator[None]:
    """Move this thread to the given namespace. Its new threads and processes inherit the namespace. Raises OSError."""
    with restore_on_exit():
        _call_libc("setns", descriptor, CLONE_NEWNET)
        yield


@contextmanager
def inside_new_namespace() -> Iterator[None]:
    """Move this thread to a new namespace that has only a loopback link, and that disappears with its last process."""
    with restore_on_exit():
        _call_libc("unshare", CLONE_NEWNET)
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True, capture_output=True)
        yield


@contextmanager
def restore_on_exit() -> Iterator[None]:
    """Return this thread to its previous namespace at the end."""
    with open(OWN, "rb", buffering=0) as previous:
        try:
            yield
        finally:
            _call_libc("setns", previous.fileno(), CLONE_NEWNET)


def _call_libc(function: str, *arguments: int) -> None:
    if getattr(_libc, function)(*arguments) != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{function}: {os.strerror(number)}")

"""How much memory this process can have. Sources: cgroups(7), proc_pid_mountinfo(5), getrlimit(2)."""

import os
import re
import resource
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath


def memory_limit(process: Path = Path("/proc/self")) -> int:
    """The memory limit in bytes.

    It is the least of the host's RAM, the limits of the process's cgroups, and its resource limits.
    """
    ram = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    soft = (resource.getrlimit(kind)[0] for kind in (resource.RLIMIT_DATA, resource.RLIMIT_AS))
    return min([ram, *cgroup_limits(process), *(limit for limit in soft if limit != resource.RLIM_INFINITY)])


def cgroup_limits(process: Path) -> Iterator[int]:
    """The limits of the process's memory cgroup and of its visible ancestors. process: its directory in /proc."""
    try:
        groups = [line.split(":", 2) for line in _read_lines(process / "cgroup")]
        mounts = [line.split(" ") for line in _read_lines(process / "mountinfo")]
    except OSError:  # a kernel without cgroups
        return
    for fields in mounts:
        kind, options = fields[-3], fields[-1].split(",")
        if kind == "cgroup2":
            controller, files = "", ["memory.max", "memory.high"]
        elif kind == "cgroup" and "memory" in options:
            controller, files = "memory", ["memory.limit_in_bytes"]
        else:
            continue
        root, mounted_at = _unescape(fields[3]), Path(_unescape(fields[4]))
        for _, controllers, path in groups:
            if controller in controllers.split(",") and PurePosixPath(path).is_relative_to(root):
                own = PurePosixPath(path).relative_to(root)
                yield from _read_limits([mounted_at / group / file for group in (own, *own.parents) for file in files])


def _read_lines(file: Path) -> list[str]:
    return os.fsdecode(file.read_bytes()).split("\n")[:-1]


def _unescape(path: str) -> str:
    return re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), path)


def _read_limits(files: list[Path]) -> Iterator[int]:
    for file in files:
        with suppress(OSError, ValueError):  # the root cgroup has no such file, and `max` means unlimited
            yield int(file.read_text())

"""Reads and writes of block devices: of the whole machine, and of one cgroup.

Source: the kernel's Documentation/admin-guide: iostats.rst, cgroup-v2.rst (io.stat), cgroup-v1/blkio-controller.rst.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from .files import read_or_empty

DISKSTATS: Final = Path("/proc/diskstats")
_SECTOR_BYTES: Final = 512


class DiskIo(NamedTuple):
    """The I/O counters of a block device."""

    number: str  # MAJOR:MINOR
    reads: int
    reads_bytes: int
    writes: int
    writes_bytes: int


def read_machine_io(diskstats: Path = DISKSTATS) -> dict[str, DiskIo]:
    """Read the I/O counters of all devices that have been used, by their path in /dev."""
    devices = {}
    for major, minor, name, *counts in _read_rows(diskstats):
        reads, _, sectors_read, _, writes, _, sectors_written = map(int, counts[:7])
        if reads or writes:
            sizes = sectors_read * _SECTOR_BYTES, sectors_written * _SECTOR_BYTES
            devices[f"/dev/{name}"] = DiskIo(f"{major}:{minor}", reads, sizes[0], writes, sizes[1])
    return devices


def read_cgroup_io(directory: Path, unified: bool) -> tuple[DiskIo, ...]:
    """Read a cgroup's I/O counters for each device."""
    if unified:
        lines = _read_rows(directory / "io.stat")
        devices = {number: dict(pair.split("=") for pair in pairs if "=" in pair) for number, *pairs in lines}
        keys = "rios", "rbytes", "wios", "wbytes"
        return tuple(DiskIo(number, *(int(each.get(key, 0)) for key in keys)) for number, each in devices.items())
    counts, sizes = (
        {
            (line[0], line[1]): int(line[2])
            for line in _read_rows(directory / f"blkio.throttle.{name}")
            if len(line) == 3
        }
        for name in ("io_serviced_recursive", "io_service_bytes_recursive")
    )
    return tuple(
        DiskIo(number, *(each.get((number, kind), 0) for kind in ("Read", "Write") for each in (counts, sizes)))
        for number in sorted({number for number, _ in counts})
    )


def _read_rows(path: Path) -> Iterator[list[str]]:
    return (line.split() for line in read_or_empty(path).splitlines() if line)

"""Predicts which entries a node would delete from its recycle bin if its disk usage grew. Everything here is pure.

A node deletes bin entries while the free space on their disk is below the reserve. `GET /volumes` reports each
disk under `disks`, and names the `disk` of each volume and entry.
"""

from collections.abc import Mapping
from typing import NamedTuple, TypedDict


class Limits(TypedDict):
    """A file system's limits, in bytes or in inodes. The inode limits are all 0 if it does not count inodes."""

    available: int
    reserve: int  # The bin deletes entries while less than this is available.
    floor: int  # A copy of a volume must leave at least this much available.


class Disk(TypedDict):
    space: Limits
    inodes: Limits


class Amount(NamedTuple):
    bytes: int = 0
    files: int = 0

    def plus(self, other: Amount) -> Amount:
        return Amount(self.bytes + other.bytes, self.files + other.files)

    def minus(self, other: Amount) -> Amount:
        return Amount(self.bytes - other.bytes, self.files - other.files)


def lost_entries(disk: Disk, entries: Mapping[str, Amount], needed: Amount) -> list[str]:
    """The entries that the bin loses if the disk's use grows by `needed`.

    entries: the size of each deletable entry, by any name, oldest first. Put entries that are about to enter the bin
    last. If a size is unknown, pass 0, so that the result errs towards more lost entries.

    A namespace that hogs the disk loses its own entries first, so the node may choose other entries. But the node
    deletes something if and only if the result is not empty.
    """
    lost = []
    for name, size in entries.items():
        if not is_low(disk, needed):
            break
        lost.append(name)
        needed = needed.minus(size)
    return lost


def is_low(disk: Disk, needed: Amount) -> bool:
    """Whether the disk is below its reserve after its use has grown by `needed`."""
    pairs = ((disk["space"], needed.bytes), (disk["inodes"], needed.files))
    return any(limits["reserve"] > 0 and limits["available"] - more < limits["reserve"] for limits, more in pairs)


def fits(limits: Limits, needed: int) -> bool:
    """Whether a copy may take this many more bytes or inodes."""
    return needed <= 0 or limits["floor"] == 0 or limits["available"] - needed >= limits["floor"]

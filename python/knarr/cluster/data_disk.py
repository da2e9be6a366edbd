"""Detects that the data directory's disk is not mounted, so that no new, empty cluster starts in the mount point.

/etc/fstab usually lists the disk. For a disk that is mounted in another way, each start leaves a small record beside
the mount point. The record is not inside the mount point, because some file systems need that directory to be empty.
"""

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from knarr.cluster.refusal import Refusal
from knarr.kits.system.paths import write_atomic
from knarr.kits.system.presence import exists

FSTAB = Path("/etc/fstab")
MOUNTS = Path("/proc/self/mounts")
_TEMPORARY: Final = (Path("/tmp"), Path("/var/tmp"))


def refuse_absent(directory: str) -> None:
    """Raises Refusal if the directory's disk is not mounted. Call this for a directory that holds no cluster."""
    path = Path(os.path.realpath(directory))
    if not (mounted := _mount_points(MOUNTS)):
        return
    # fstab may name a symbolic link, such as /home. Resolve only the entries that are this directory or its parents,
    # because resolving other entries could block on a hanging mount.
    named = _mount_points(FSTAB) & {path, *path.parents, Path(directory), *Path(directory).parents}
    cures = {Path(os.path.realpath(point)): f"remove its line from {FSTAB}" for point in named}
    for point, record in _records(path).items():
        if os.path.exists(record):
            cures[point] = f"{cures[point]} and delete {record}" if point in cures else f"delete {record}"
    if absent := sorted(cures.keys() - mounted - {Path("/")}):
        raise Refusal(
            f"the disk of {directory} is not mounted at {absent[0]}",
            f"mount it, then try again. Only to start without the data on that disk, {cures[absent[0]]}",
        )


def remember(directory: str) -> None:
    """Record whether the data directory is on a disk of its own. Does nothing if the user may not write the record."""
    mounted = _mount_points(MOUNTS)
    for point, record in _records(Path(os.path.realpath(directory))).items():
        with suppress(OSError):
            if point not in mounted:
                record.unlink()
            elif not exists(record):
                text = f"knarr starts no new cluster in {directory} while no disk is mounted at {point}.\n"
                write_atomic(record, text.encode(), 0o644)


def forget(directory: Path) -> None:
    for record in _records(directory.resolve()).values():
        with suppress(OSError):
            record.unlink()


def _records(directory: Path) -> dict[Path, Path]:
    """The path of the record for each likely mount point: the directory and its parent.

    Mount points further up, such as /home, get no record, because they are not only for knarr.
    """
    points = (each for each in (directory, directory.parent) if each.name and each not in _TEMPORARY)
    return {
        each: each.with_name("-".join((".knarr-disk", *directory.relative_to(each.parent).parts))) for each in points
    }


def _mount_points(table: Path) -> set[Path]:
    """The mount points of a file in the format of fstab(5); none if it cannot be read."""
    try:
        rows = [line.split() for line in table.read_bytes().split(b"\n")]
    except OSError:
        return set()
    escaped = (row[1] for row in rows if len(row) > 1 and not row[0].startswith(b"#") and row[1].startswith(b"/"))
    points = (re.sub(rb"\\([0-3][0-7]{2})", lambda match: bytes([int(match[1], 8)]), each) for each in escaped)
    return {Path(os.fsdecode(each)) for each in points}

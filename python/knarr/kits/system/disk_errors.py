"""The I/O errors that the kernel has logged, by block device.

Writes go to the page cache, so a program notices a failing disk only if it syncs. statvfs shows no failure either.
"""

import math
import os
import re
import time
from pathlib import Path
from typing import Final, NamedTuple

from knarr.kits.system.kernel_log import KernelLog
from knarr.kits.system.presence import exists

DEVICES: Final = Path("/sys/dev/block")
#: The kernel's messages about I/O errors. The first pattern captures a whole disk. The other patterns capture the
#: device of a file system. The first pattern matches only reads and writes, because a disk may harmlessly reject an
#: unsupported operation such as DISCARD.
_ERROR: Final = re.compile(
    r"(?:\w+: )?(?:I/O|critical [a-z ]+|timeout|device offline) error, dev ([^\s,]+), sector \d+ op 0x[01]:"
    r"|Buffer I/O error on dev(?:ice)? ([^\s,]+),"
    r"|EXT4-fs error \(device ([^\s)]+)\)"
    r"|Aborting journal on device (\S+)-\d+\."
    r"|XFS \(([^\s)]+)\): (?:metadata I/O error|log I/O error|Corruption|Metadata corruption)"
)
_MOUNT: Final = re.compile(r"(?:EXT4-fs|XFS) \(([^\s)]+)\): (?:mounted filesystem|Ending clean mount|Ending recovery)")


class DiskError(NamedTuple):
    logged: float  # by the clock of the kernel's log
    seen: float  # by `time.monotonic`; -inf if the error was already in the log when the log was first read
    device: str


class DiskErrors:
    def __init__(self) -> None:
        self._log = KernelLog()
        self._has_looked = False
        self._latest: dict[str, DiskError] = {}  # by the device's name
        self._mounted: dict[str, float] = {}

    def update(self) -> None:
        seen = time.monotonic() if self._has_looked else -math.inf
        self._has_looked = True
        for message in self._log.read():
            if found := _ERROR.match(message.text):
                name = next(filter(None, found.groups()))
                self._latest[name] = DiskError(message.time, seen, name)
            elif self._latest and (found := _MOUNT.match(message.text)):
                self._mounted[found[1]] = message.time

    def latest(self, device: int) -> DiskError | None:
        """The last error of a file system's device or of its disk.

        Errors from before the mount are ignored, because they may belong to another disk that had the same name.
        """
        if not self._latest:
            return None
        folder = (DEVICES / f"{os.major(device)}:{os.minor(device)}").resolve()
        names = [folder.name, folder.parent.name] if exists(folder / "partition") else [folder.name]
        errors = (self._latest[name] for name in names if name in self._latest)
        return max((each for each in errors if each.logged > self._mounted.get(folder.name, 0)), default=None)

"""The I/O errors that the kernel has logged, by block device.

A write goes to the page cache, so a failing disk shows neither in statvfs nor to a program that does not sync.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

from knarr.kits.system.kernel_log import KernelLog

DEVICES: Final = Path("/sys/dev/block")
#: Disks also refuse operations that they lack, such as DISCARD, which harms nothing. The first pattern names a whole
#: disk, and the others the device of a file system.
_ERROR: Final = re.compile(
    r"(?:\w+: )?(?:I/O|critical [a-z ]+|timeout|device offline) error, dev ([^\s,]+), sector \d+ op 0x[01]:"
    r"|Buffer I/O error on dev(?:ice)? ([^\s,]+),"
    r"|EXT4-fs error \(device ([^\s)]+)\)"
    r"|Aborting journal on device (\S+)-\d+\."
    r"|XFS \(([^\s)]+)\): (?:metadata I/O error|log I/O error|Corruption|Metadata corruption)"
)


class DiskErrors:
    def __init__(self) -> None:
        self._log = KernelLog()
        self._latest: dict[str, float] = {}  # by the device's name

    def update(self) -> None:
        for message in self._log.read():
            if found := _ERROR.match(message.text):
                self._latest[next(filter(None, found.groups()))] = message.time

    def latest(self, device: int) -> tuple[float, str] | None:
        """The monotonic time of the last error of a file system's device or of its disk, and the name of that."""
        if not self._latest:
            return None
        folder = (DEVICES / f"{os.major(device)}:{os.minor(device)}").resolve()
        names = [folder.name, folder.parent.name] if (folder / "partition").exists() else [folder.name]
        return max(((self._latest[name], name) for name in names if name in self._latest), default=None)

"""Measures the directories of local volumes and of the bin, and remembers the last result for each."""

import os
import time
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from knarr.kits import tree
from knarr.volumes.disk.local_volumes import inode_of

INTERVAL_SECONDS_MIN: Final = 60.0
SCAN_FRACTION: Final = 0.005
"""All periodic scans together take this fraction of the time. A lone scan of 10 s is repeated after 33 minutes."""
CHEAP_SECONDS: Final = 0.01
QUICK_FILES_MAX, QUICK_SECONDS = 20_000, 2.0
"""A request measures only directories with at most this many files, and begins no scan after this time."""


@dataclass(frozen=True, slots=True)
class Size:
    bytes: int
    files: int
    measured_at: float  # on the steady clock
    scan_seconds: float


class VolumeSizes:
    """The last size of each directory, which stays valid when the directory is renamed.

    The methods block, and may be called from several threads.
    A directory that is missing or cannot be read has the size None.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._sizes: dict[tuple[int, str], Size] = {}
        self._is_closed = False

    def close(self) -> None:
        """End the scans, so that they do not delay the agent's exit."""
        self._is_closed = True

    def last(self, directory: Path) -> Size | None:
        key = _identity(directory)
        return None if key is None else self._sizes.get(key)

    def measure(self, directory: Path, files_max: float = float("inf")) -> Size | None:
        """Scan a directory. If it has more than `files_max` files, return its last size instead."""
        if (key := _identity(directory)) is None:
            return None
        began = self._clock()
        try:
            usage = tree.measure(directory.resolve(), lambda files: files <= files_max and not self._is_closed)
        except OSError:
            return None
        if usage is not None:
            now = self._clock()
            self._sizes[key] = Size(usage.bytes, usage.files, now, now - began)
        return self._sizes.get(key)

    def measure_quickly(self, directories: Iterable[Path]) -> list[Size | None]:
        """The current sizes of small directories, and the last sizes of the others."""
        deadline, sizes = self._clock() + QUICK_SECONDS, []
        for directory in directories:
            last = self.last(directory)
            is_quick = self._clock() < deadline and (last is None or last.files <= QUICK_FILES_MAX)
            sizes.append(self.measure(directory, QUICK_FILES_MAX) if is_quick else last)
        return sizes

    def due(self, volumes: Collection[Path], entries: Iterable[Path]) -> list[Path]:
        """The directories that need a periodic scan, the quickest first.

        An entry of the bin needs only one scan, because it does not change. The results for directories that are in
        neither `volumes` nor `entries` are dropped.
        """
        keys = {path: key for path in (*volumes, *entries) if (key := _identity(path)) is not None}
        for key in self._sizes.keys() - set(keys.values()):
            self._sizes.pop(key, None)
        known = {path: self._sizes[key] for path, key in keys.items() if key in self._sizes}
        changing = {path: size for path, size in known.items() if path in volumes}
        slow_count = sum(size.scan_seconds > CHEAP_SECONDS for size in changing.values())

        def is_outdated(size: Size) -> bool:
            interval = max(INTERVAL_SECONDS_MIN, size.scan_seconds * slow_count / SCAN_FRACTION)
            return self._clock() - size.measured_at >= interval

        outdated = [path for path, size in changing.items() if is_outdated(size)]
        outdated.sort(key=lambda path: known[path].scan_seconds)
        return outdated + [path for path in keys if path not in known]


def _identity(directory: Path) -> tuple[int, str] | None:
    try:
        return os.stat(directory).st_dev, inode_of(directory)
    except OSError:
        return None

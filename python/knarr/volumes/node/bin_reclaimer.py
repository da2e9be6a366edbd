"""Deletes entries of the bin when their disk runs low, before any pod is evicted.

A volume is spared during its first hour in the bin. Of the others, the oldest go first, and only as many as needed. A
namespace that hogs the disk loses its entries before others do.
"""

import asyncio
import logging
import os
import time
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from knarr.agent.node import disk_accounting, pressure
from knarr.agent.runtime import RuntimeCallError
from knarr.agent.volumes import in_disk_thread
from knarr.kits.tasks import Latch, TaskSet, report_healthy
from knarr.kits.ticks import until_tick
from knarr.volumes.conventions.bin_space import Disk, Limits
from knarr.volumes.disk.bin import BinEntry
from knarr.volumes.disk.local_volumes import LocalVolumes
from knarr.volumes.node.bin_keeper import BinKeeper

log = logging.getLogger(__name__)

OWN_THRESHOLD: Final = "5%"
"""The free space and inodes that a bin leaves on any disk, even one without a threshold for eviction."""
FLOOR_BYTES_MAX: Final = 10 << 30
"""The most that a copy must leave free on a disk without a threshold for eviction, however large that disk is."""
POLL_SECONDS, EMPTY_POLL_SECONDS = 2.0, 60.0
WAIT_SECONDS: Final = 1.0
"""How long a caller waits for deletions. Slower ones continue in the background."""
HOG_SCAN_SECONDS: Final = 2.0
"""If it takes longer to find the namespaces that hog the disk, only the age of entries counts."""
RETRY_SECONDS: Final = 300.0
"""An entry that cannot be deleted is passed over for this long, so that it does not prevent evictions."""


class _Limit(NamedTuple):
    """How much must be free on the file system of a directory."""

    directory: Path
    counts_inodes: bool
    threshold: str

    def is_broken(self) -> bool:
        space, inodes = disk_accounting.measure_filesystem(self.directory)
        available, capacity = inodes if self.counts_inodes else space
        return capacity > 0 and available < pressure.threshold_value(self.threshold, capacity)


def measure_disk(directory: Path, thresholds: Mapping[str, str] | None = None) -> Disk:
    """The limits of a directory's file system.

    thresholds: the eviction thresholds for that file system, by signal. Blocks.
    """

    def limits(seen: pressure.Observation, counts_inodes: bool) -> Limits:
        own = pressure.threshold_value(OWN_THRESHOLD, seen.capacity)
        reserves = [
            pressure.threshold_value(threshold, seen.capacity)
            for signal, threshold in (thresholds or {}).items()
            if seen.capacity and (pressure.resource(signal) == "inodes") == counts_inodes
        ]
        floor = own if reserves or counts_inodes else min(own, FLOOR_BYTES_MAX)
        return {"available": seen.available, "reserve": max([own, *reserves]), "floor": floor}

    space, inodes = disk_accounting.measure_filesystem(directory)
    return {"space": limits(space, False), "inodes": limits(inodes, True)}


class BinReclaimer:
    """Frees disk space by deleting entries of the bin.

    remove_garbage(): removes dead containers and unused images, which are cheaper to lose than the bin's data.
    reclaim_images(is_short): requests the removal of unused loaded images, and returns whether to wait for that.
    find_hogs(directory, counts_inodes): returns the namespaces that hog the directory's file system.
    `bin_changed` is set when the bin changes. thresholds: the eviction thresholds, by signal.
    """

    def __init__(
        self,
        volumes: LocalVolumes,
        keeper: BinKeeper,
        bin_changed: Latch,
        *,
        thresholds: Mapping[str, str],
        signal_directory: Callable[[str], Path],
        remove_garbage: Callable[[], Awaitable[object]],
        reclaim_images: Callable[[Callable[[], bool]], bool],
        find_hogs: Callable[[Path, bool], Awaitable[Collection[str]]],
    ) -> None:
        self._volumes, self._keeper, self._bin_changed = volumes, keeper, bin_changed
        self._thresholds = thresholds
        self._signal_directory = signal_directory
        self._remove_garbage, self._find_hogs = remove_garbage, find_hogs
        self._reclaim_images = reclaim_images
        self._tasks = TaskSet("bin")
        self._deletions: dict[int, asyncio.Task[None]] = {}  # by device
        self._failed_at: dict[str, float] = {}  # by entry

    @property
    def is_busy(self) -> bool:
        return any(not task.done() for task in self._deletions.values())

    def measure(self, directory: Path) -> Disk:
        """Measure this directory's file system, with the free-space limits below which entries are deleted. Blocks.
        Raises OSError."""
        device = os.stat(directory).st_dev
        thresholds = {
            signal: threshold
            for signal, threshold in self._thresholds.items()
            if pressure.is_disk_signal(signal) and os.stat(self._signal_directory(signal)).st_dev == device
        }
        return measure_disk(directory, thresholds)

    async def close(self) -> None:
        await self._tasks.close()

    async def run(self) -> None:
        """Watch the disks that have entries. Raises OSError."""
        while True:
            directories = {entry.path.parent for entry in await in_disk_thread(self._volumes.bin.entries)}
            relist_at = time.monotonic() + EMPTY_POLL_SECONDS  # Relist regularly: a disk may be mounted later.
            while time.monotonic() < relist_at:
                await self.check(directories)
                report_healthy()
                if await self._bin_changed.wait(until_tick(POLL_SECONDS if directories else EMPTY_POLL_SECONDS)):
                    break

    async def check(self, directories: Iterable[Path]) -> None:
        """Keep OWN_THRESHOLD free on the file systems of these directories."""
        limits = [_Limit(each, inodes, OWN_THRESHOLD) for each in directories for inodes in (False, True)]
        with suppress(FileNotFoundError):  # The disk was unmounted.
            for limit in await in_disk_thread(lambda: list(filter(_Limit.is_broken, limits))) if limits else ():
                await self._reclaim(limit)

    async def make_room(self, signals: Iterable[str], thresholds: Mapping[str, str]) -> list[str]:
        """Delete entries for these disk signals. Returns the signals for which pods must be evicted.

        A signal is returned if it is still below its threshold, no deletion is running on its disk, and no entry there
        can be deleted.
        """
        unrelieved = []
        for signal in signals:
            counts_inodes = pressure.resource(signal) == "inodes"
            if await self._reclaim(_Limit(self._signal_directory(signal), counts_inodes, thresholds[signal])):
                unrelieved.append(signal)
        return unrelieved

    async def _reclaim(self, limit: _Limit) -> bool:
        """Delete data to bring the free space up to the limit.

        Returns whether free space is still below the limit after all unused images and deletable entries are gone.
        """
        device = await in_disk_thread(lambda: os.stat(limit.directory).st_dev)
        has_entries = bool(await self._deletable_entries(device))
        if (running := self._deletions.get(device)) is not None and not running.done():
            return False
        if await self._must_wait_for_images(limit, device):
            return False
        if has_entries:
            deletion = self._deletions[device] = self._tasks.spawn(self._delete_until_met(limit, device), "reclaim")
            await asyncio.wait((deletion,), timeout=WAIT_SECONDS)
            if not deletion.done():
                return False
            deletion.result()
        return await in_disk_thread(limit.is_broken)

    async def _must_wait_for_images(self, limit: _Limit, device: int) -> bool:
        has_images = await in_disk_thread(lambda: os.stat(self._signal_directory("imagefs")).st_dev == device)
        return has_images and self._reclaim_images(limit.is_broken)

    async def _delete_until_met(self, limit: _Limit, device: int) -> None:
        if not await in_disk_thread(limit.is_broken):
            return
        if device in await in_disk_thread(self._devices_with_garbage):
            with suppress(RuntimeCallError):  # A full disk may be why the runtime fails.
                await self._remove_garbage()
        hogs: Collection[str] | None = None
        while entries := await self._deletable_entries(device):
            if hogs is None and len({entry.namespace for entry in entries}) > 1:
                hogs = await self._hogs(limit)
            elif await in_disk_thread(limit.is_broken):
                await self._delete(_next_victim(entries, hogs or ()), limit)
            else:
                return

    async def _delete(self, entry: BinEntry, limit: _Limit) -> None:
        try:
            await self._keeper.purge(entry, f"its disk is low on {'inodes' if limit.counts_inodes else 'space'}")
        except OSError as error:
            log.warning("could not delete an entry of the bin", extra={"path": entry.path, "error": error})
            now = time.monotonic()
            recent = {key: at for key, at in self._failed_at.items() if now - at < RETRY_SECONDS}
            self._failed_at = recent | {entry.id: now}

    async def _hogs(self, limit: _Limit) -> Collection[str]:
        with suppress(OSError, RuntimeCallError):  # This includes the timeout.
            async with asyncio.timeout(HOG_SCAN_SECONDS):
                return await self._find_hogs(limit.directory, limit.counts_inodes)
        return ()

    def _devices_with_garbage(self) -> set[int]:
        return {os.stat(self._signal_directory(name)).st_dev for name in ("nodefs", "imagefs")}

    async def _deletable_entries(self, device: int) -> list[BinEntry]:
        """The entries on this device that are not protected and that no task holds, oldest first."""
        failed = {key for key, at in self._failed_at.items() if time.monotonic() - at < RETRY_SECONDS}
        entries = self._keeper.unprotected(await in_disk_thread(self._volumes.bin.entries))
        free = [each for each in entries if each.id not in failed and self._volumes.holds.get(each.id) is None]
        return await in_disk_thread(lambda: [each for each in free if os.stat(each.path.parent).st_dev == device])


def _next_victim(oldest_first: list[BinEntry], hogs: Collection[str]) -> BinEntry:
    """The next entry to delete. An entry whose deletion has begun comes first, because its data is lost already."""
    return min(oldest_first, key=lambda entry: (entry.reason != "purging", entry.namespace not in hogs))

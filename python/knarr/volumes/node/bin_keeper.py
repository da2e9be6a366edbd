"""Deletes the entries of the bin when their retention period ends, and knows which are too young to give way."""

import asyncio
import logging
import time
from collections.abc import Callable
from functools import partial
from typing import Final

from knarr.agent.events import NodeRecorder
from knarr.agent.volumes import in_disk_thread
from knarr.kits.tasks import report_failure, report_healthy
from knarr.kits.ticks import until_tick
from knarr.volumes.disk.bin import BinEntry
from knarr.volumes.disk.local_volumes import LocalVolumes

log = logging.getLogger(__name__)

CHECK_SECONDS: Final = 60.0
CLOCK_DOUBT_SECONDS: Final = 3600.0
"""How long an entry must stay too old by the wall clock, so that a briefly wrong clock deletes nothing."""
PROTECTED_SECONDS: Final = 3600.0
"""How long a volume stays in the bin however full its disk is, so that a mistaken deletion can be undone."""


class BinKeeper:
    def __init__(
        self,
        volumes: LocalVolumes,
        recorder: NodeRecorder,
        retention_seconds: float,
        wall_clock: Callable[[], float] = time.time,
        steady_clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._volumes, self._recorder, self._retention = volumes, recorder, retention_seconds
        self._wall_clock, self._steady_clock = wall_clock, steady_clock
        # When each entry was first seen, and when it was first found to be too old. Both use the steady clock.
        self._first_seen: dict[str, float] = {}
        self._too_old_since: dict[str, float] = {}
        self._protected_until: dict[str, float] = {}  # by entry, on the steady clock

    async def run(self) -> None:
        period = min(CHECK_SECONDS, max(self._retention / 10, 1.0)) if self._retention else CHECK_SECONDS
        while True:
            await self.expire()
            await asyncio.sleep(until_tick(period))

    async def expire(self) -> None:
        """Delete the entries that are too old, and finish interrupted deletions."""
        entries = await in_disk_thread(self._volumes.bin.entries)
        self.unprotected(entries)  # Note the age of new entries.
        failure = ""
        for entry in self._expired(entries):
            try:
                await self.purge(entry, "its time in the bin is over", "Normal")
            except OSError as error:
                failure = f"cannot delete {entry.path}: {error}"
        if failure:
            report_failure(failure)
        else:
            report_healthy()

    async def purge(self, entry: BinEntry, why: str, kind: str = "Warning") -> bool:
        """Delete an entry and record an Event, unless a task uses the entry. Returns whether the entry was deleted.
        Raises OSError."""
        is_deleted = await in_disk_thread(partial(self._volumes.purge, entry.id))
        if is_deleted and entry.reason != "purging":
            log.info("deleted from the bin", extra={"entry": entry.id, "claim": entry.claim, "why": why})
            text = f"Deleted the data of claim {entry.claim or 'unknown'} ({entry.id}) from the bin, because {why}"
            self._recorder.node(kind, "VolumePurged", text)
        return is_deleted

    def unprotected(self, entries: list[BinEntry]) -> list[BinEntry]:
        """The entries that may be deleted for space. entries: the whole bin.

        The wall clock gives an entry's age only when the entry is first seen, so a later jump ends no protection.
        """
        wall, now = self._wall_clock(), self._steady_clock()
        self._protected_until = {
            each.id: self._protected_until.get(each.id, now + PROTECTED_SECONDS - max(wall - each.time, 0))
            for each in entries
            if each.is_whole
        }
        return [each for each in entries if now >= self._protected_until.get(each.id, now)]

    def _expired(self, entries: list[BinEntry]) -> list[BinEntry]:
        wall, now = self._wall_clock(), self._steady_clock()
        self._first_seen = {each.id: self._first_seen.get(each.id, now) for each in entries}
        too_old = (each for each in entries if wall - each.time >= self._retention)
        self._too_old_since = {each.id: self._too_old_since.get(each.id, now) for each in too_old}

        def is_over(entry: BinEntry) -> bool:
            if entry.reason == "purging":
                return True
            # An unfinished copy gets a minimum retention, so that it survives an outage of the master that directs it.
            retention = max(self._retention, CLOCK_DOUBT_SECONDS) if entry.reason == "copy" else self._retention
            has_waited = now - self._too_old_since.get(entry.id, now) >= CLOCK_DOUBT_SECONDS
            return has_waited or now - self._first_seen[entry.id] >= retention

        return list(filter(is_over, entries))

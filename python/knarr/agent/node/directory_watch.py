"""Probes the directories that knarr and the node's pods write to, and reports their faults."""

import asyncio
import math
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from knarr.conventions.faults import FaultType
from knarr.conventions.node_faults import DIRECTORY_FAULTS
from knarr.conventions.node_reports import Fields
from knarr.kits.system.directory_probe import Directory, DirectoryProbe
from knarr.kits.tasks import report_healthy
from knarr.kits.ticks import until_tick

PERIOD_SECONDS: Final = 30.0
WRITE_PERIOD_SECONDS: Final = 3600.0
"""A disk that looks healthy gets a real write only this often, because SD cards wear and disks should sleep."""
FREEZE_SECONDS_MAX: Final = 80.0
"""A backup may freeze a file system while it takes a snapshot. A longer freeze is reported three periods later."""
DIRECTORIES_MAX: Final = 64


class DirectoryWatch:
    def __init__(
        self, directories: Callable[[], Iterable[Directory]], report: Callable[[FaultType, Sequence[Fields]], None]
    ) -> None:
        self._directories = directories
        self._report = report
        self._probe = DirectoryProbe(FREEZE_SECONDS_MAX)
        self._written_at = -math.inf

    async def run(self) -> None:
        while True:
            await self.check(time.monotonic())
            report_healthy()
            await asyncio.sleep(until_tick(PERIOD_SECONDS))

    async def check(self, now: float) -> None:
        if write := now - self._written_at >= WRITE_PERIOD_SECONDS:
            self._written_at = now
        directories = list(dict.fromkeys(self._directories()))[:DIRECTORIES_MAX]
        troubles = await asyncio.to_thread(self._probe.probe, directories, write)
        for state, fault in DIRECTORY_FAULTS.items():
            self._report(fault, [each.fields() for each in troubles if each.state == state])

"""Removes what is left behind on the node: stray shims, blocked commands, cgroups, restic's caches and handovers."""

import asyncio
import time
from dataclasses import dataclass
from pathlib import Path

from knarr.kits.restic import remove_other_caches
from knarr.kits.tasks import report_healthy
from knarr.kits.ticks import until_tick
from knarr.volumes.disk.local_volumes import LocalVolumes

from ..daemons.blocked_commands import end_blocked_commands
from ..daemons.containerd import Containerd
from ..daemons.stray_shims import StrayShims
from ..volumes import handover, in_disk_thread
from .orphans import OrphanRemover

SWEEP_SECONDS = 60.0


@dataclass(frozen=True)
class Sweeper:
    containerd: Containerd | None
    orphans: OrphanRemover
    volumes: LocalVolumes
    restic_caches: Path
    handovers: Path

    async def run(self) -> None:
        shims = StrayShims(self.containerd) if self.containerd else None
        while True:
            await asyncio.sleep(until_tick(SWEEP_SECONDS))
            if shims is not None:
                await shims.sweep()
            if self.containerd is not None:
                await end_blocked_commands(self.containerd)
            await self.orphans.sweep_cgroups()
            await in_disk_thread(lambda: remove_other_caches(self.restic_caches, self.volumes.names(), time.time()))
            await in_disk_thread(lambda: handover.remove_expired(self.handovers, time.time()))
            report_healthy()

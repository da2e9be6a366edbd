"""The parts of the agent that jobs work with."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from knarr.agent.config import AgentConfig, restic_caches
from knarr.agent.host.cgroups import Cgroups
from knarr.agent.pods.podspec import NodeFacts
from knarr.agent.pods.worker import PodWorker
from knarr.agent.runtime import Runtime
from knarr.agent.volumes import in_disk_thread
from knarr.kits.text.byte_sizes import format_bytes
from knarr.volumes.conventions import bin_space
from knarr.volumes.disk.holds import HOLD_SECONDS
from knarr.volumes.disk.local_volumes import LocalVolumes
from knarr.volumes.node.bin_reclaimer import measure_disk
from knarr.volumes.node.jobs.job import JobError


@dataclass(frozen=True, kw_only=True)
class Node:
    config: AgentConfig
    volumes: LocalVolumes
    runtime: Runtime
    cgroups: Cgroups | None
    facts: Callable[[], NodeFacts]
    workers: Callable[[], Sequence[PodWorker]]
    measure: Callable[[Path], bin_space.Disk] = measure_disk

    @property
    def name(self) -> str:
        return self.config.node_name

    @property
    def restic_cache(self) -> Path:
        return restic_caches(self.config)

    def users(self, volume: str, claim: str) -> list[PodWorker]:
        """The pods that have this volume, or may be about to start a container with it."""
        return [worker for worker in self.workers() if worker.uses_volume(volume, claim)]

    def release(self, name: str, claim: str) -> None:
        """End a hold, and wake the pods that the hold may be blocking."""
        self.volumes.holds.release(name)
        for worker in self.workers():
            if worker.names_claim(claim):
                worker.objects_changed()

    @asynccontextmanager
    async def renewing(self, names: Iterable[str], purpose: str) -> AsyncIterator[None]:
        """Hold volumes or entries of the bin for as long as a job runs.

        Leaving the context only stops the renewal. The holds expire later, unless the job releases them.
        """
        held = list(names)

        def renew() -> None:
            for name in held:
                self.volumes.holds.renew(name, purpose)

        async def keep_renewing() -> None:
            while True:
                await asyncio.sleep(HOLD_SECONDS / 4)
                renew()

        renew()
        renewal = asyncio.create_task(keep_renewing())
        try:
            yield
        finally:
            renewal.cancel()

    async def directory_of(self, source: str) -> Path:
        """The real path of a volume, or of an entry of the bin. Raises JobError, OSError."""
        path = await in_disk_thread(partial(self.volumes.locate, source))
        if path is None:
            hint = f"mount its disk on {self.name}, or bring the claim back with `knarr volume restore`"
            raise JobError(f"the directory of {source} is missing on node {self.name}", hint)
        return await in_disk_thread(path.resolve)

    def require_room(self, directory: Path, needed: int, claim: str, is_checked: bool) -> None:
        """Raises JobError unless this many more bytes fit. Blocks.

        is_checked: whether the master has checked which entries of the bin the copy would evict. A task that 0.5
        has stored was not checked, so its copy must not evict any entry, including the data that the copy replaces.
        """
        disk = self.measure(directory)
        space = disk["space"]
        hint = "free some space there, for example with `knarr volume purge`, or choose another node"
        if not bin_space.fits(space, needed):
            sizes = f"{format_bytes(needed)} and a reserve of {format_bytes(space['floor'])} are needed"
            sizes += f", but only {format_bytes(space['available'])}"
            raise JobError(f"the disk of volumes on node {self.name} is too full: {sizes} are free", hint)
        is_low = needed > 0 and bin_space.is_low(disk, bin_space.Amount(needed))
        if is_low and not is_checked and self._has_data_at_stake(directory, claim):
            message = f"the copy would leave so little space on node {self.name} that its bin would lose data"
            raise JobError(message, f"{hint}. Run the command again to see that data")

    def _has_data_at_stake(self, directory: Path, claim: str) -> bool:
        volumes = self.volumes
        paths = [entry.path for entry in volumes.bin.entries() if entry.is_whole]
        for name in volumes.names():
            if (record := volumes.record(name)) is not None and record.claim == claim:
                paths += volumes.copies(name)
        return any(path.stat().st_dev == directory.stat().st_dev for path in paths)

"""The parts that keep the node's memory and disks from running out."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack
from dataclasses import dataclass

from knarr.kits.system.directory_probe import Directory
from knarr.volumes.node.bin_reclaimer import BinReclaimer

from ..config import restic_caches
from ..images.space_requests import SpaceRequests
from ..node.directory_watch import DirectoryWatch
from ..node.disk_accounting import DiskAccounting
from ..node.disk_monitor import DiskMonitor
from ..node.housekeeping import Housekeeper
from ..node.log_files import LogFiles
from ..node.machine import eviction_thresholds
from ..node.sweeper import Sweeper
from ..volumes.handover import handovers_directory
from .base import BaseParts
from .network import NetworkParts
from .pods import PodParts
from .runtime import RuntimeParts
from .volumes import VolumeParts


@dataclass(frozen=True, kw_only=True)
class HousekeepingParts:
    keeper: Housekeeper
    disk_monitor: DiskMonitor
    directory_watch: DirectoryWatch
    bin_reclaimer: BinReclaimer
    sweeper: Sweeper
    log_files: LogFiles


def build_housekeeping(
    base: BaseParts,
    runtime: RuntimeParts,
    volumes: VolumeParts,
    network: NetworkParts,
    pods: PodParts,
    stack: AsyncExitStack,
) -> HousekeepingParts:
    config = base.config
    workers = base.table.all_workers
    disk = DiskAccounting(
        config.data_dir, runtime.runtime, runtime.facts, volumes.local_volumes, volumes.sizes, runtime.cgroups
    )
    # This future breaks a dependency cycle. The housekeeper calls the image and bin reclaimers. Before the reclaimers
    # delete anything, they ask the housekeeper to remove dead containers and unused images, which are cheaper to lose.
    built_keeper: asyncio.Future[Housekeeper] = asyncio.Future()

    async def remove_garbage() -> bool:
        return await (await built_keeper).remove_garbage()

    reclaim_images: Callable[[Callable[[], bool]], bool] = _reclaim_no_images
    if network.loaded_images is not None:
        requests = SpaceRequests(
            base.connections.requests,
            base.node,
            network.loaded_images,
            measure=disk.image_space,
            remove_garbage=remove_garbage,
        )
        stack.push_async_callback(requests.close)
        base.status_sources.unused_images = requests.describe_unused
        reclaim_images = requests.reclaim
    bin_reclaimer = BinReclaimer(
        volumes.local_volumes,
        volumes.bin_keeper,
        volumes.bin_changed,
        thresholds=eviction_thresholds(config),
        signal_directory=disk.directory_of,
        remove_garbage=remove_garbage,
        reclaim_images=reclaim_images,
        find_hogs=lambda directory, inodes: disk.hogs(directory, inodes, workers()),
    )
    stack.push_async_callback(bin_reclaimer.close)
    keeper = Housekeeper(
        config=config,
        runtime=runtime.runtime,
        workers=workers,
        facts=runtime.facts,
        recorder=base.recorder,
        cgroups=runtime.cgroups,
        disk=disk,
        shares=base.disk_shares,
        reclaimer=bin_reclaimer,
        node=base.node,
        pressures=base.pressures,
        remove_dead_containers=pods.manager.remove_dead,
        unpacked_images=volumes.unpacked_images,
        pull_records=pods.pull_records,
        reclaim_images=reclaim_images,
    )
    built_keeper.set_result(keeper)
    disk_monitor = DiskMonitor(
        shares=base.disk_shares,
        disk=disk,
        thresholds=eviction_thresholds(config),
        runtime=runtime.runtime,
        workers=workers,
        recorder=base.recorder,
        remove_garbage=keeper.remove_garbage,
        bin=bin_reclaimer,
        report_changed=base.node.request_update,
    )

    def directories() -> Iterator[Directory]:
        yield from config.directories
        if config.cri_endpoint or config.runtime == "docker":
            yield Directory(str(disk.directory_of("imagefs")), "containers", has_eviction=True)
        of_pods = {path for worker in workers() for path in worker.writable_host_directories()}
        for path in sorted(each for each in of_pods if each.parent != config.volumes_dir):
            yield Directory(str(path), "volumes", for_pods=True, is_foreign=True)

    handovers = handovers_directory(config.pods_dir.resolve())
    return HousekeepingParts(
        directory_watch=DirectoryWatch(directories, base.node.faults.report),
        keeper=keeper,
        disk_monitor=disk_monitor,
        bin_reclaimer=bin_reclaimer,
        sweeper=Sweeper(runtime.containerd, pods.orphans, volumes.local_volumes, restic_caches(config), handovers),
        log_files=LogFiles(config, runtime.runtime, runtime.logs, runtime.facts, workers),
    )


def _reclaim_no_images(_is_short: Callable[[], bool]) -> bool:
    return False

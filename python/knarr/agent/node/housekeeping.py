"""Watches memory, disk and process ids of the node, removes unused images and evicts pods.

`pressure` and `image_collection` make the decisions. Unused images are removed before any pod is evicted, and only
one pod is evicted in each round.
"""

from __future__ import annotations

import asyncio
import logging
import math
import os
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from knarr.kits.tasks import report_healthy
from knarr.kits.tree import disk_usage

from .. import metrics
from ..events import NodeRecorder
from ..host.cgroups import Cgroups, root_path
from ..images import garbage_collection
from ..images.garbage_collection import Record
from ..pods.podspec import NodeFacts, cgroup, hosts_path, log_dir, pod_dir
from ..pods.worker import PodWorker
from ..runtime import ContainerStats, Runtime, RuntimeCallError
from . import pressure
from .machine import Machine, measure
from .pressure import Seen, Usage

log = logging.getLogger(__name__)

LOOK_SECONDS = 10.0
COLLECT_SECONDS = 300.0


def filesystem(folder: str | Path) -> tuple[Seen, Seen]:
    """(bytes, inodes) of the disk that holds a folder. Reserved blocks are not part of the capacity."""
    disk = os.statvfs(folder)
    capacity = disk.f_blocks - disk.f_bfree + disk.f_bavail
    return Seen(disk.f_bavail * disk.f_frsize, capacity * disk.f_frsize), Seen(disk.f_favail, disk.f_files)


class Housekeeper:
    """thresholds: by signal, as a kubelet's evictionHard. changed(): the node's conditions are others now. kept():
    names of images that are never removed. reserved_memory: bytes that pods cannot use."""

    def __init__(
        self,
        runtime: Runtime,
        workers: Callable[[], Sequence[PodWorker]],
        facts: Callable[[], NodeFacts],
        recorder: NodeRecorder,
        cgroups: Cgroups | None,
        data_dir: Path,
        thresholds: Mapping[str, str],
        kept: Callable[[], Collection[str]],
        changed: Callable[[], None],
        reserved_memory: int = 0,
    ) -> None:
        self._reserved_memory = reserved_memory
        self._runtime, self._workers, self._facts, self._recorder = runtime, workers, facts, recorder
        self._cgroups, self._data_dir, self._thresholds = cgroups, data_dir, thresholds
        self._kept, self._changed = kept, changed
        self._images: dict[str, Record] = {}
        self._collected = -math.inf
        self.pressures = pressure.Pressures()
        for signal in (*thresholds, pressure.POD_LIMIT, pressure.CONTAINER_LIMIT, pressure.EMPTY_DIR_LIMIT):
            metrics.EVICTIONS.start(signal)

    async def run(self) -> None:
        while True:
            await self.look()
            report_healthy()
            await asyncio.sleep(LOOK_SECONDS)

    async def look(self) -> None:
        """One round: measure, update the conditions, and free resources that are short."""
        seen = await self._measure()
        now = time.monotonic()
        signals = pressure.met(self._thresholds, seen)
        if self.pressures.observe(signals, now):
            self._changed()
        if now - self._collected >= COLLECT_SECONDS:
            self._collected = now
            await self._collect(garbage_collection.to_free(seen["imagefs.available"]))
        running = [w for w in self._workers() if not w.ended and any(s.ready for s in w.sandboxes.values())]
        limited = [w for w in running if pressure.limits_disk(w.pod)]
        stats = {s.id: s for s in await self._runtime.stats()} if signals or limited else {}
        gone = False
        for worker in limited:
            if why := pressure.over_limit(await asyncio.to_thread(self._usage, worker, stats)):
                worker.evict(*why)
                gone = True
        if signals and not gone:
            await self._reclaim(signals[0], seen, running, stats)

    async def _measure(self) -> dict[str, Seen]:
        machine: Machine = measure(self._data_dir)
        seen = {
            pressure.MEMORY: Seen(self._memory_available(machine), machine.memory),
            pressure.PIDS: Seen(machine.pids_max - machine.pids, machine.pids_max),
        }
        images = await self._runtime.image_filesystem()
        places = {"nodefs": self._data_dir, "imagefs": self._data_dir if images is None else Path(images.mountpoint)}
        for name, place in places.items():
            seen[f"{name}.available"], seen[f"{name}.inodesFree"] = filesystem(place)
        # Some filesystems have as many inodes as are asked for.
        return {name: one for name, one in seen.items() if one.capacity}

    def _memory_available(self, machine: Machine) -> int:
        """With a reservation, the pods can reach the limit of their cgroup while the machine still has memory."""
        if not self._reserved_memory or self._cgroups is None:
            return machine.memory_available
        facts = self._facts()
        used = self._cgroups.working_set(root_path(facts.instance, facts.cgroup_driver))
        return min(machine.memory_available, max(machine.memory - self._reserved_memory - used, 0))

    async def _reclaim(
        self, signal: str, seen: Mapping[str, Seen], running: Sequence[PodWorker], stats: Mapping[str, ContainerStats]
    ) -> None:
        name = pressure.resource(signal)
        self._recorder.node("Warning", "EvictionThresholdMet", f"Attempting to reclaim {name}")
        if pressure.condition(signal) == pressure.DISK_PRESSURE:
            for worker in self._workers():
                await worker.remove_dead()
            if await self._collect(math.inf) and not pressure.met(self._thresholds, await self._measure()):
                return
        usages = [await asyncio.to_thread(self._usage, worker, stats) for worker in running]
        by_pod = {id(usage.pod): worker for usage, worker in zip(usages, running, strict=True)}
        for usage in pressure.rank(signal, usages):
            if not pressure.is_critical(usage.pod):
                text = pressure.message(signal, self._thresholds, seen, usage)
                by_pod[id(usage.pod)].evict(signal, text, disruption=True)
                return
        log.warning("no pod to evict: resource=%s", name)

    def _usage(self, worker: PodWorker, stats: Mapping[str, ContainerStats]) -> Usage:
        facts, pod = self._facts(), worker.pod
        memory: dict[str, int] = {}
        disk: dict[str, int] = {}
        for container in list(worker.containers.values()):
            if (used := stats.get(container.id)) is not None:
                memory[container.name] = used.working_set
                logs = disk_usage(log_dir(facts, pod) / container.name)
                disk[container.name] = used.writable + logs
        folder = pod_dir(facts, pod) / "volumes" / "kubernetes.io~empty-dir"
        on_disk = [
            v["name"]
            for v in pod["spec"].get("volumes") or ()
            if "emptyDir" in v and (v["emptyDir"] or {}).get("medium") != "Memory"
        ]
        volumes = sum(disk_usage(folder / name) for name in on_disk)
        # Containers can also write to their hosts file and their termination messages.
        volumes += disk_usage(pod_dir(facts, pod) / "containers")
        with suppress(FileNotFoundError):
            volumes += hosts_path(facts, pod).lstat().st_blocks * 512
        processes = self._cgroups.processes(cgroup(pod, facts)) if self._cgroups is not None else 0
        return Usage(pod, memory, disk, volumes, processes)

    async def _collect(self, wanted: float) -> bool:
        """Remove unused images to free `wanted` bytes. Returns whether any was removed."""
        now = time.monotonic()
        images = await self._runtime.images()
        named = {name: image.id for image in images for name in (image.id, *image.tags, *image.digests)}
        used = {named.get(name, name) for c in await self._runtime.containers() for name in (c.image, c.image_ref)}
        self._images = garbage_collection.recorded(self._images, images, used, now)
        if not wanted:
            return False
        going = garbage_collection.chosen(images, self._images, self._kept(), wanted, now)
        removed = []
        for image in going:
            name = (*image.tags, image.id)[0]
            try:
                await self._runtime.remove_image(image.id)
            except RuntimeCallError as error:  # for example, a container outside the cluster uses it
                log.warning("could not remove an unused image: name=%s error=%s", name, error)
                continue
            log.info("unused image removed: name=%s bytes=%d", name, image.size)
            removed.append(image)
        freed = sum(image.size for image in removed)
        if freed < wanted < math.inf:
            text = f"Failed to garbage collect required amount of images. Attempted to free {wanted} bytes, "
            self._recorder.node(
                "Warning", "FreeDiskSpaceFailed", f"{text}but only found {freed} bytes eligible to free."
            )
        return bool(removed)

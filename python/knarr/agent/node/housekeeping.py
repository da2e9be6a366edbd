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
from collections.abc import Callable, Collection, Coroutine, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from knarr.kits.shares import TENANT
from knarr.kits.tasks import TaskSet, report_healthy
from knarr.kits.tree import disk_usage

from .. import metrics
from ..events import NodeRecorder
from ..host.cgroups import Cgroups, root_path
from ..images import garbage_collection
from ..images.garbage_collection import Record
from ..pods.podspec import NodeFacts, cgroup, hosts_path, log_dir, pod_dir
from ..pods.worker import PodWorker
from ..runtime import ContainerStats, Runtime, RuntimeCallError
from ..volumes.disk_queue import SCANNERS, in_disk_thread
from . import pressure
from .machine import Machine, measure
from .pressure import Seen, Usage

log = logging.getLogger(__name__)

LOOK_SECONDS = 10.0
SCAN_WAIT_SECONDS = 2.0
"""A pod decides how many files it has. Scans that take longer go on beside the next rounds."""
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
        self._tasks = TaskSet("eviction")
        self._scans: dict[str, asyncio.Task[bool | None]] = {}
        self._collected = -math.inf
        self.pressures = pressure.Pressures()
        for signal in (*thresholds, pressure.POD_LIMIT, pressure.CONTAINER_LIMIT, pressure.EMPTY_DIR_LIMIT):
            metrics.EVICTIONS.start(signal)

    async def run(self) -> None:
        try:
            while True:
                await self.look()
                report_healthy()
                await asyncio.sleep(LOOK_SECONDS)
        finally:
            await self._tasks.close()
            self._scans.clear()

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
        on_disk = [signal for signal in signals if pressure.condition(signal) == pressure.DISK_PRESSURE]
        if urgent := [signal for signal in signals if signal not in on_disk]:
            await self._reclaim(urgent[0], seen, running, stats)
        has_evicted = await self._scan({w.uid: partial(self._enforce_limits, w, stats) for w in limited})
        if on_disk and not urgent and not has_evicted:
            await self._scan({"node": partial(self._reclaim, on_disk[0], seen, running, stats)})

    async def _scan(self, jobs: Mapping[str, Callable[[], Coroutine[Any, Any, bool | None]]]) -> bool:
        """Start the jobs that are not still running, and wait a while. Returns whether one has returned True."""
        started = {name: self._tasks.spawn(job(), name) for name, job in jobs.items() if name not in self._scans}
        self._scans |= started
        if started:
            await asyncio.wait(started.values(), timeout=SCAN_WAIT_SECONDS)
        return True in [self._scans.pop(name).result() for name, task in list(self._scans.items()) if task.done()]

    async def _enforce_limits(self, worker: PodWorker, stats: Mapping[str, ContainerStats]) -> bool:
        """Returns whether the pod was evicted."""
        if why := pressure.over_limit(await self._scan_pod(worker, stats)):
            worker.evict(*why)
        return why is not None and not pressure.is_critical(worker.pod)

    async def _scan_pod(self, worker: PodWorker, stats: Mapping[str, ContainerStats]) -> Usage:
        """Needs a task of its own, which then works for the pod's namespace."""
        TENANT.set(worker.pod["metadata"]["namespace"])
        return await in_disk_thread(partial(self._disk_usage, worker, stats), SCANNERS)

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
            usages = await asyncio.gather(*(self._scan_pod(worker, stats) for worker in running))
        else:
            usages = [self._usage(worker, stats) for worker in running]
        by_pod = {id(usage.pod): worker for usage, worker in zip(usages, running, strict=True)}
        for usage in pressure.rank(signal, usages):
            if not pressure.is_critical(usage.pod):
                text = pressure.message(signal, self._thresholds, seen, usage)
                by_pod[id(usage.pod)].evict(signal, text, disruption=True)
                return
        log.warning("no pod to evict: resource=%s", name)

    def _usage(self, worker: PodWorker, stats: Mapping[str, ContainerStats]) -> Usage:
        """Of memory and process ids."""
        memory = {c.name: stats[c.id].working_set for c in worker.containers.values() if c.id in stats}
        processes = self._cgroups.processes(cgroup(worker.pod, self._facts())) if self._cgroups is not None else 0
        return Usage(worker.pod, memory, processes=processes)

    def _disk_usage(self, worker: PodWorker, stats: Mapping[str, ContainerStats]) -> Usage:
        facts, pod = self._facts(), worker.pod
        disk: dict[str, int] = {}
        for container in list(worker.containers.values()):
            if (used := stats.get(container.id)) is not None:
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
        return Usage(pod, disk=disk, volumes=volumes)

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

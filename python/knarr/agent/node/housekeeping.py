"""Watches memory, disk and process ids of the node, removes unused images and evicts pods.

`pressure` and `garbage_collection` make the decisions. Unused images are removed and the bin is emptied before any
pod is evicted, only one pod is evicted in each round, and none if that would not help.
"""

import asyncio
import logging
import math
import time
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from functools import partial
from typing import Any

from knarr.kits.system.load import stretch
from knarr.kits.tasks import TaskSet, report_healthy
from knarr.kits.ticks import until_tick

from .. import metrics
from ..config import AgentConfig
from ..events import NodeRecorder
from ..host.cgroups import Cgroups, root_path
from ..images import garbage_collection
from ..images.garbage_collection import ImageRecord
from ..images.pull_records import PullRecords
from ..images.unpacked import UnpackedImages
from ..pods.podspec import NodeFacts, cgroup
from ..pods.worker import PodWorker
from ..runtime import ContainerStats, Runtime, RuntimeCallError
from . import pressure
from .disk_accounting import DiskAccounting
from .disk_monitor import Reclaimer
from .disk_shares import RESCAN_FRACTION, DiskShares
from .machine import eviction_thresholds, measure, unreserved_resources
from .pressure import Observation, Usage
from .status import NodeStatus

log = logging.getLogger(__name__)

CHECK_SECONDS = 10.0
SCAN_WAIT_SECONDS = 2.0
"""How long a round waits for scans of files. Slower scans continue in the background."""
VICTIM_SECONDS = 30.0
"""How long an evicted pod may take to stop before the next one is evicted, as with a kubelet."""
COLLECT_SECONDS = 300.0


class Housekeeper:
    def __init__(
        self,
        *,
        config: AgentConfig,
        runtime: Runtime,
        workers: Callable[[], Sequence[PodWorker]],
        facts: Callable[[], NodeFacts],
        recorder: NodeRecorder,
        cgroups: Cgroups | None,
        disk: DiskAccounting,
        shares: DiskShares,
        reclaimer: Reclaimer,
        node: NodeStatus,
        pressures: pressure.Pressures,
        remove_dead_containers: Callable[[], Awaitable[None]],
        unpacked_images: UnpackedImages,
        pull_records: PullRecords | None,
        reclaim_images: Callable[[Callable[[], bool]], bool],
    ) -> None:
        self._reclaim_images = reclaim_images
        self._unpacked_images, self._pull_records = unpacked_images, pull_records
        self._runtime, self._workers, self._facts, self._recorder = runtime, workers, facts, recorder
        self._config, self._cgroups, self._node = config, cgroups, node
        self._thresholds = eviction_thresholds(config)
        self._remove_dead_containers = remove_dead_containers
        self._disk, self._shares, self._bin = disk, shares, reclaimer
        self._states_without_victims: dict[str, object] = {}  # by signal: when a scan last found no pod to evict
        self._collecting = asyncio.Lock()
        self._images: dict[str, ImageRecord] = {}
        self._tasks = TaskSet("eviction")
        self._scans: dict[str, asyncio.Task[bool | None]] = {}
        self._collected_at = -math.inf
        self._victim_uid, self._evicted_at = "", -math.inf
        self.pressures = pressures
        for signal in (*self._thresholds, pressure.POD_LIMIT, pressure.CONTAINER_LIMIT, pressure.EMPTY_DIR_LIMIT):
            metrics.EVICTIONS.start(signal)

    async def run(self) -> None:
        try:
            while True:
                await self.check()
                report_healthy()
                await asyncio.sleep(until_tick(CHECK_SECONDS))
        finally:
            await self._tasks.close()
            self._scans.clear()

    async def check(self) -> None:
        """Measure the resources, update the pressure conditions, and reclaim what is running low."""
        seen = await self._measure_signals()
        now = time.monotonic()
        signals = self._pressure_signals(seen)
        on_disk = await self._bin.make_room(filter(pressure.is_disk_signal, signals), self._thresholds)
        urgent = [signal for signal in signals if not pressure.is_disk_signal(signal)]
        signals = urgent + on_disk
        if self.pressures.observe(signals, pressure.signals_not_clear(self._thresholds, seen), now):
            self._node.request_update()
        self._disk.record_users(self._workers())
        if now - self._collected_at >= COLLECT_SECONDS:
            self._collected_at, self._states_without_victims = now, {}
            async with self._collecting:
                await self._remove_unused_images(seen["imagefs.available"])
        running = [w for w in self._workers() if not w.ended and any(s.ready for s in w.sandboxes.values())]
        limited = [w for w in running if pressure.has_storage_limit(w.pod)]
        stats = {s.id: s for s in await self._runtime.stats()} if signals or limited else {}
        is_freeing = bool(urgent) and (
            self._is_victim_stopping(now) or await self._reclaim_first(urgent, seen, running, stats)
        )
        has_evicted = await self._run_scans({w.uid: partial(self._enforce_limits, w, stats) for w in limited})
        if on_disk and not is_freeing and not has_evicted:
            await self._run_scans({"node": partial(self._reclaim_first, on_disk, seen, running, stats)})

    async def _reclaim_first(
        self,
        signals: Sequence[str],
        seen: Mapping[str, Observation],
        running: Sequence[PodWorker],
        stats: Mapping[str, ContainerStats],
    ) -> bool:
        """Reclaim the first resource of which anything can be freed. Returns whether there is one."""
        tried = set()  # nodefs and imagefs are often one disk.
        for signal in signals:
            if (key := (pressure.resource(signal), seen[signal].capacity)) not in tried:
                tried.add(key)
                if await self._reclaim_resource(signal, seen, running, stats):
                    return True
        return False

    def _is_victim_stopping(self, now: float) -> bool:
        """Whether the last evicted pod still holds its resources. The next eviction waits for it, so that a slow stop
        does not get more pods evicted."""
        victim = next((w for w in self._workers() if w.uid == self._victim_uid and w.is_running()), None)
        if victim is None or now - self._evicted_at >= stretch(VICTIM_SECONDS):
            return False
        log.info("waiting for an evicted pod to stop before evicting another", extra={"pod": victim.name})
        return True

    async def _run_scans(self, jobs: Mapping[str, Callable[[], Coroutine[Any, Any, bool | None]]]) -> bool:
        """Start the jobs that are not running, and wait up to SCAN_WAIT_SECONDS. Returns whether any returned True."""
        started = {name: self._tasks.spawn(job(), name) for name, job in jobs.items() if name not in self._scans}
        self._scans |= started
        if started:
            await asyncio.wait(started.values(), timeout=SCAN_WAIT_SECONDS)
        return True in [self._scans.pop(name).result() for name, task in list(self._scans.items()) if task.done()]

    async def _enforce_limits(self, worker: PodWorker, stats: Mapping[str, ContainerStats]) -> bool:
        """Evict the pod if it exceeds its ephemeral-storage limits. Returns whether it was evicted."""
        if why := pressure.exceeded_limit(await self._disk.pod_usage(worker, stats)):
            worker.evict(*why)
        return why is not None and not pressure.is_critical(worker.pod)

    def _pressure_signals(self, seen: Mapping[str, Observation]) -> list[str]:
        short = pressure.signals_below_threshold(self._thresholds, seen)
        return [signal for signal in short if not self._shares.is_within_reserve(signal, seen[signal])]

    async def remove_garbage(self) -> bool:
        """Remove dead containers and unused images. Returns whether any image was removed."""
        async with self._collecting:
            self._disk.record_users(self._workers())
            await self._remove_dead_containers()
            return await self._remove_unused_images(None)

    async def _measure_signals(self) -> dict[str, Observation]:
        machine = measure(self._config.data_dir)
        memory = machine.memory_available
        pids = Observation(machine.pids_max - machine.pids, machine.pids_max)
        if self._cgroups is not None:  # The pods can reach the limits of their cgroup while the machine has room.
            facts, limits = self._facts(), unreserved_resources(machine, self._config)
            root = root_path(facts.instance, facts.cgroup_driver)
            pool = limits["pid"]
            # A fixed threshold is meant for the whole machine. Ignore a small pid limit, because it would always be
            # below that threshold.
            if pressure.threshold_value(self._thresholds.get(pressure.PIDS, "0"), pool) < pool // 2:
                pids = Observation(min(pids.available, max(pool - self._cgroups.processes(root), 0)), pool)
            if limits["memory"] < machine.memory:
                memory = min(memory, max(limits["memory"] - self._cgroups.working_set(root), 0))
        seen = {pressure.MEMORY: Observation(memory, machine.memory), pressure.PIDS: pids}
        await self._disk.locate_images()
        return {signal: each for signal, each in seen.items() if each.capacity} | await self._disk.measure_signals()

    async def _reclaim_resource(
        self,
        signal: str,
        seen: Mapping[str, Observation],
        running: Sequence[PodWorker],
        stats: Mapping[str, ContainerStats],
    ) -> bool:
        """Returns whether anything is being freed."""
        name, capacity = pressure.resource(signal), seen[signal].capacity
        self._recorder.node("Warning", "EvictionThresholdMet", f"Attempting to reclaim {name}")
        namespaces = pressure.NamespaceUsage()
        worth_evicting = partial(
            pressure.worth_evicting, signal=signal, threshold=self._thresholds[signal], seen=seen[signal]
        )
        if pressure.is_disk_signal(signal):
            if await self.remove_garbage() and not self._pressure_signals(await self._measure_signals()):
                return True
            # The runtime reports the growth of a writable layer later than the disk does.
            amounts = seen[signal].available, sum(each.writable + each.writable_inodes for each in stats.values())
            steps = [amount // (capacity * RESCAN_FRACTION) for amount in amounts]
            state = steps, {worker.uid for worker in running}, self._shares.namespaces
            if state == self._states_without_victims.get(signal):
                return False
            usages = await asyncio.gather(*(self._disk.pod_usage(worker, stats) for worker in running))
            small = capacity * pressure.NEGLIGIBLE_FRACTION
            namespaces = (await self._disk.usage_by_signal([signal], self._workers(), stats))[signal]
            large = {uid for uid, pod in namespaces.pods.items() if pod.ephemeral_excess >= small}
            usages = [u for u in usages if u.uid in large or not self._shares.is_freeing_space(u.pod)]
            victims = pressure.select_victims(pressure.rank_for_eviction(signal, usages), namespaces, capacity)
            victims = worth_evicting(victims, namespaces.freed_by_pod(capacity))
            self._states_without_victims[signal] = None if victims else state
            if victims and not await self._bin.make_room([signal], self._thresholds):
                return True  # Evict nothing: a claim was deleted during the scans, so emptying the bin frees space.
        elif signal == pressure.MEMORY:
            usages = [self._memory_and_pid_usage(worker, stats) for worker in running]
            for_pods = unreserved_resources(self._node.machine, self._config)["memory"]
            victims = pressure.select_memory_victims(usages, for_pods)
            victims = worth_evicting(victims, {usage.uid: sum(usage.memory.values()) for usage in usages})
        else:
            usages = [self._memory_and_pid_usage(worker, stats) for worker in running]
            for usage in usages:
                namespaces.used[usage.namespace] += usage.processes
            victims = pressure.select_victims(pressure.rank_for_eviction(signal, usages), namespaces, capacity)
            victims = worth_evicting(victims, {usage.uid: usage.processes for usage in usages})
        if victims:
            worker = next(worker for worker in running if worker.uid == victims[0].uid)
            worker.evict(signal, pressure.eviction_message(signal, self._thresholds, seen, victims[0]), disruption=True)
            self._victim_uid, self._evicted_at = worker.uid, time.monotonic()
            return True
        log.warning("no pod to evict", extra={"resource": name})
        text = f"No eviction would reclaim enough {name}"
        for namespace, used in namespaces.used.most_common(1):
            if used >= capacity * pressure.NEGLIGIBLE_FRACTION:
                text += f". The namespace {namespace} uses the most"
        self._recorder.node("Warning", "NoPodToEvict", text)
        return False

    def _memory_and_pid_usage(self, worker: PodWorker, stats: Mapping[str, ContainerStats]) -> Usage:
        """Measure a pod's memory and process ids."""
        memory = {c.name: stats[c.id].working_set for c in worker.containers.values() if c.id in stats}
        processes = self._cgroups.processes(cgroup(worker.pod, self._facts())) if self._cgroups is not None else 0
        return Usage(worker.pod, memory, processes=processes)

    async def _remove_unused_images(self, disk: Observation | None) -> bool:
        """Remove unused images until `disk` has room. If `disk` is None, remove all unused images. Returns whether any
        image was removed."""
        wanted = math.inf if disk is None else garbage_collection.bytes_to_free(disk)
        now = time.monotonic()
        images = await self._runtime.images()
        named = {name: image.id for image in images for name in (image.id, *image.tags, *image.digests)}
        used = {named.get(name, name) for c in await self._runtime.containers() for name in (c.image, c.image_ref)}
        used |= await self._unpacked_images.prune()
        if self._pull_records is not None:
            await self._pull_records.prune(images)
        self._images = garbage_collection.update_records(self._images, images, used, now)
        kept = {self._config.sandbox_image, *self._node.loaded}
        self._disk.record_images(images, kept)
        if not wanted:
            return False
        selected = garbage_collection.select_images(images, self._images, kept, wanted, now)
        removed = []
        for image in selected:
            name = (*image.tags, image.id)[0]
            try:
                await self._runtime.remove_image(image.id)
            except RuntimeCallError as error:  # for example, a container outside the cluster uses it
                log.warning("could not remove an unused image", extra={"image": name, "error": error})
                continue
            log.info("unused image removed", extra={"image": name, "bytes": image.size})
            removed.append(image)
        freed = sum(image.size for image in removed)
        if disk is not None and freed < wanted:
            self._reclaim_images(lambda: garbage_collection.bytes_to_free(self._disk.image_space()) > 0)
            self._recorder.node("Warning", "FreeDiskSpaceFailed", garbage_collection.shortage_message(disk, freed))
        return bool(removed)

"""Measures how much of a disk each pod and each namespace uses."""

import asyncio
import os
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from knarr.kits import tree
from knarr.kits.shares import TENANT
from knarr.kits.tree import disk_usage
from knarr.volumes.disk.local_volumes import LocalVolumes, Record
from knarr.volumes.disk.sizes import VolumeSizes

from ..host.cgroups import Cgroups
from ..pods.podspec import NodeFacts, cgroup, hosts_path, log_dir, pod_dir
from ..pods.resources import pod_total
from ..pods.worker import PodWorker
from ..runtime import ContainerStats, Image, Runtime
from ..volumes.disk_queue import SCAN_THREADS, in_disk_thread
from .pressure import NamespaceUsage, Observation, PodDiskUsage, Usage, is_critical, resource

Stats = Mapping[str, ContainerStats]
IMAGE_USERS_MAX = 100
"""Only the last users of an image are charged for it. A node does not learn that a namespace was deleted."""


def measure_filesystem(folder: str | Path) -> tuple[Observation, Observation]:
    """Measure the bytes and the inodes of a directory's file system. Reserved blocks do not count as capacity."""
    disk = os.statvfs(folder)
    capacity = disk.f_blocks - disk.f_bfree + disk.f_bavail
    space = Observation(disk.f_bavail * disk.f_frsize, capacity * disk.f_frsize)
    return space, Observation(disk.f_favail, disk.f_files)


class DiskAccounting:
    def __init__(
        self,
        data_dir: Path,
        runtime: Runtime,
        facts: Callable[[], NodeFacts],
        volumes: LocalVolumes,
        sizes: VolumeSizes,
        cgroups: Cgroups | None,
    ) -> None:
        self._facts, self._volumes, self._sizes = facts, volumes, sizes
        self._runtime, self._cgroups = runtime, cgroups
        self._directories = {"nodefs": data_dir}
        self._image_users: dict[str, dict[str, None]] = defaultdict(dict)  # The latest user comes last.
        self._image_bytes: Counter[str] = Counter()

    async def locate_images(self) -> None:
        """Ask the runtime for the file system of its images."""
        images = await self._runtime.image_filesystem()
        self._directories["imagefs"] = self._directories["nodefs"] if images is None else Path(images.mountpoint)

    def directory_of(self, signal: str) -> Path:
        """A directory on the file system that a signal is about."""
        return self._directories.get(signal.partition(".")[0], self._directories["nodefs"])

    def image_space(self) -> Observation:
        return measure_filesystem(self.directory_of("imagefs"))[0]

    async def measure_signals(self) -> dict[str, Observation]:
        if "imagefs" not in self._directories:
            await self.locate_images()
        seen = {}
        for name, directory in self._directories.items():
            seen[f"{name}.available"], seen[f"{name}.inodesFree"] = measure_filesystem(directory)
        # Some file systems allocate inodes on demand, and report a capacity of 0.
        return {signal: each for signal, each in seen.items() if each.capacity}

    def record_users(self, workers: Iterable[PodWorker]) -> None:
        """Record which namespaces use each image. A namespace is charged for an image until the image is removed,
        even after the namespace's pods are gone."""
        for worker in workers:
            for image_id in worker.image_ids():
                users = self._image_users[image_id]
                users.pop(worker.namespace, None)
                users[worker.namespace] = None
                if len(users) > IMAGE_USERS_MAX:
                    del users[next(iter(users))]

    def record_images(self, images: Iterable[Image], exempt_tags: Collection[str]) -> None:
        """Divide the size of each image equally among its namespaces."""
        known, self._image_users, self._image_bytes = self._image_users, defaultdict(dict), Counter()
        for image in images:
            named = [user for name in (image.id, *image.digests) for user in known[name]]
            users = self._image_users[image.id] = dict.fromkeys(named[-IMAGE_USERS_MAX:])
            if not any(tag in exempt_tags for tag in image.tags):
                self._image_bytes.update({user: image.size // len(users) for user in users})

    async def pod_usage(self, worker: PodWorker, stats: Stats) -> Usage:
        return await _scan_as_tenant(worker.namespace, partial(self._pod_usage, worker, stats))

    def _pod_usage(self, worker: PodWorker, stats: Stats) -> Usage:
        facts, pod = self._facts(), worker.pod
        containers = [container for container in list(worker.containers.values()) if container.id in stats]
        disk = {c.name: stats[c.id].writable + disk_usage(log_dir(facts, pod) / c.name) for c in containers}
        folder = pod_dir(facts, pod) / "volumes" / "kubernetes.io~empty-dir"
        empty_dirs = {v["name"]: v["emptyDir"] or {} for v in pod["spec"].get("volumes") or () if "emptyDir" in v}
        volumes = sum(disk_usage(folder / name) for name, spec in empty_dirs.items() if not spec.get("medium"))
        # Containers can also write to their hosts file and their termination messages.
        volumes += disk_usage(pod_dir(facts, pod) / "containers")
        with suppress(FileNotFoundError):
            volumes += hosts_path(facts, pod).lstat().st_blocks * 512
        return Usage(pod, disk=disk, volumes=volumes)

    async def usage_by_signal(
        self, signals: Iterable[str], workers: Sequence[PodWorker], stats: Stats
    ) -> dict[str, NamespaceUsage]:
        """Scan the disk of each signal. If nodefs and imagefs are the same file system, they share one scan."""
        scans, usages = {}, {}
        for signal in signals:
            disk, inodes = self.directory_of(signal), resource(signal) == "inodes"
            if (key := (disk.stat().st_dev, inodes)) not in scans:
                scans[key] = await self.namespace_usage(disk, inodes, workers, stats)
            usages[signal] = scans[key]
        return usages

    async def hogs(self, disk: Path, inodes: bool, workers: Sequence[PodWorker]) -> set[str]:
        """Return the namespaces that hog the bytes or inodes on the file system of `disk`."""
        stats = {each.id: each for each in await self._runtime.stats()}
        usage = await self.namespace_usage(disk, inodes, workers, stats)
        return usage.hogs(measure_filesystem(disk)[1 if inodes else 0].capacity)

    async def namespace_usage(
        self, disk: Path, inodes: bool, workers: Sequence[PodWorker], stats: Stats
    ) -> NamespaceUsage:
        """Return the bytes or inodes that each namespace uses on the file system of `disk`."""
        facts, device = self._facts(), os.stat(disk).st_dev
        measure = partial(_usage_on_device, device, inodes)
        has_images = os.stat(self.directory_of("imagefs")).st_dev == device
        images = Counter(self._image_bytes if has_images and not inodes else {})
        usage = NamespaceUsage(used=images.copy(), images=images)

        async def add_pod(worker: PodWorker) -> None:
            home = pod_dir(facts, worker.pod)
            paths = log_dir(facts, worker.pod), home / "volumes" / "kubernetes.io~empty-dir", home / "containers"
            scan = partial(_scan_as_tenant, worker.namespace)
            used = await scan(lambda: sum(map(measure, (*paths, hosts_path(facts, worker.pod)))))
            if cgroups := self._cgroups:
                group, count = cgroup(worker.pod, facts), len if inodes else sum
                used += await scan(lambda: count(_deleted_file_sizes(cgroups.members(group), disk)))
            layers = [stats[key] for key in worker.containers if key in stats and has_images]
            used += sum(layer.writable_inodes if inodes else layer.writable for layer in layers)
            requested = 0 if inodes else pod_total(worker.pod["spec"], "requests")["ephemeral-storage"]
            usage.used[worker.namespace] += used
            usage.requested[worker.namespace] += min(used, requested)
            if worker.containers and not worker.is_finished_and_idle:
                total = used + sum(usage.claims[f"{worker.namespace}/{name}"] for name in worker.writable_claims())
                usage.pods[worker.uid] = PodDiskUsage(
                    worker.namespace, is_critical(worker.pod), total, used - requested, used
                )

        async def add_volume(path: Path, record: Record, is_in_bin: bool) -> None:
            if namespace := record.claim.partition("/")[0]:
                used = await _scan_as_tenant(namespace, partial(self._volume_usage, path, device, inodes))
                usage.used[namespace] += used
                usage.claims[record.claim] += 0 if is_in_bin else used
                usage.persistent[namespace] += used
                usage.requested[namespace] += 0 if inodes else min(used, record.size_bytes)

        await asyncio.gather(*(add_volume(*each) for each in await in_disk_thread(self._volume_directories)))
        await asyncio.gather(*map(add_pod, workers))
        return usage

    def _volume_directories(self) -> list[tuple[Path, Record, bool]]:
        """Each volume's directory and record, and whether it is in the bin. A volume in the bin still counts against
        its namespace."""
        local = self._volumes
        found = [(local.expected(name), local.record(name) or Record(), False) for name in local.names()]
        for entry in local.bin.entries():
            if entry.is_whole:
                found.append((entry.path, replace(Record.parse(entry.record), claim=entry.claim), True))
        return found

    def _volume_usage(self, path: Path, device: int, inodes: bool) -> int:
        with suppress(OSError):  # A volume on a missing or broken disk must not stop eviction.
            if path.stat().st_dev == device and (size := self._sizes.measure(path)) is not None:
                return size.files if inodes else size.bytes
        return 0


async def _scan_as_tenant[T](namespace: str, scan: Callable[[], T]) -> T:
    """Run a scan within the namespace's thread share. This sets TENANT, so call it from a separate task."""
    TENANT.set(namespace)
    return await in_disk_thread(scan, SCAN_THREADS)


def _deleted_file_sizes(pids: Iterable[int], disk: Path) -> list[int]:
    """Measure this disk's files that were deleted, but that the processes still have open or mapped."""
    # Identify the disk by its size, because a writable layer has its own device number.
    disk_blocks = os.statvfs(disk).f_blocks
    sizes = {}
    for directory in (f"/proc/{pid}/{name}" for pid in pids for name in ("fd", "map_files")):
        with suppress(OSError), os.scandir(directory) as links:  # The process may end, or close a file.
            for link in links:
                with suppress(OSError):
                    if os.readlink(link).endswith(" (deleted)") and os.statvfs(link).f_blocks == disk_blocks:
                        status = link.stat()
                        sizes[status.st_dev, status.st_ino] = status.st_blocks * 512
    return list(sizes.values())


def _usage_on_device(device: int, inodes: bool, path: Path) -> int:
    """Return the bytes or inodes that a file or directory uses on this device."""
    with suppress(OSError):
        if (status := path.lstat()).st_dev == device and (usage := tree.measure(path)) is not None:
            return usage.files if inodes else status.st_blocks * 512 + usage.bytes
    return 0

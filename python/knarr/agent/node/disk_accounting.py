"""Measures how much of a disk each pod and each namespace uses."""

from __future__ import annotations

import asyncio
import os
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TypeVar

from knarr.kits.shares import TENANT
from knarr.kits.text.quantity import quantity, whole_value
from knarr.kits.tree import disk_usage, walk

from ..host.cgroups import Cgroups
from ..local_volumes import LocalVolumes
from ..pods.podspec import NodeFacts, cgroup, hosts_path, log_dir, pod_dir, sidecar_limits_marker
from ..pods.resources import pod_total
from ..pods.worker import PodWorker
from ..runtime import ContainerStats, Image, Runtime
from ..volumes.disk_queue import SCAN_THREADS, in_disk_thread
from .pressure import NamespaceUsage, Observation, PodDiskUsage, Usage, is_critical, resource

T = TypeVar("T")
Stats = Mapping[str, ContainerStats]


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
        cgroups: Cgroups | None,
    ) -> None:
        self._facts, self._volumes = facts, volumes
        self._runtime, self._cgroups = runtime, cgroups
        self._directories = {"nodefs": data_dir}
        self._image_users: dict[str, set[str]] = defaultdict(set)
        self._image_bytes: Counter[str] = Counter()

    async def locate_images(self) -> None:
        """Ask the runtime for the file system of its images."""
        images = await self._runtime.image_filesystem()
        self._directories["imagefs"] = self._directories["nodefs"] if images is None else Path(images.mountpoint)

    async def measure_signals(self) -> dict[str, Observation]:
        if "imagefs" not in self._directories:
            await self.locate_images()
        seen = {}
        for name, directory in self._directories.items():
            seen[f"{name}.available"], seen[f"{name}.inodesFree"] = measure_filesystem(directory)
        # Some file systems allocate inodes on demand, and report a capacity of 0.
        return {signal: each for signal, each in seen.items() if each.capacity}

    def record_users(self, workers: Iterable[PodWorker]) -> None:
        """Record which namespaces use each image. They are charged until the image is removed, even without pods."""
        for worker in workers:
            for image_id in worker.image_ids():
                self._image_users[image_id].add(worker.namespace)

    def record_images(self, images: Iterable[Image], exempt_tags: Collection[str]) -> None:
        """Divide the size of each image equally among its namespaces."""
        known, self._image_users, self._image_bytes = self._image_users, defaultdict(set), Counter()
        for image in images:
            users = self._image_users[image.id] = {user for name in (image.id, *image.digests) for user in known[name]}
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
        return Usage(pod, disk=disk, volumes=volumes, limits_sidecars=sidecar_limits_marker(facts, pod).exists())

    async def usage_by_signal(
        self, signals: Iterable[str], workers: Sequence[PodWorker], stats: Stats
    ) -> dict[str, NamespaceUsage]:
        """Scan the disk of each signal. If nodefs and imagefs are the same file system, they share one scan."""
        scans, usages = {}, {}
        for signal in signals:
            disk, inodes = self._directories[signal.partition(".")[0]], resource(signal) == "inodes"
            if (key := (disk.stat().st_dev, inodes)) not in scans:
                scans[key] = await self.namespace_usage(disk, self._directories["imagefs"], inodes, workers, stats)
            usages[signal] = scans[key]
        return usages

    async def namespace_usage(
        self, disk: Path, image_dir: Path, inodes: bool, workers: Sequence[PodWorker], stats: Stats
    ) -> NamespaceUsage:
        """Return the bytes or inodes that each namespace uses on the file system of `disk`."""
        facts, device = self._facts(), os.stat(disk).st_dev
        measure, has_images = partial(_usage_on_device, device, inodes), os.stat(image_dir).st_dev == device
        usage = NamespaceUsage(used=Counter(self._image_bytes if has_images and not inodes else {}))
        by_claim = Counter[str]()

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
                total = used + sum(by_claim[f"{worker.namespace}/{claim}"] for claim in worker.writable_claims())
                usage.pods[worker.uid] = PodDiskUsage(
                    worker.namespace, is_critical(worker.pod), total, used - requested
                )

        async def add_volume(name: str) -> None:
            record = await in_disk_thread(partial(self._volumes.record, name))
            if record is not None and (namespace := record.claim.partition("/")[0]):
                used = await _scan_as_tenant(namespace, lambda: measure(self._volumes.expected(name)))
                usage.used[namespace] += used
                by_claim[record.claim] += used
                usage.persistent[namespace] += used
                usage.requested[namespace] += 0 if inodes else min(used, whole_value(quantity(record.size or "0")))

        names = await in_disk_thread(self._volumes.names)
        await asyncio.gather(*map(add_volume, names))
        await asyncio.gather(*map(add_pod, workers))
        return usage


async def _scan_as_tenant(namespace: str, scan: Callable[[], T]) -> T:
    """Run a scan within the namespace's thread share. This sets TENANT, so call it from a separate task."""
    TENANT.set(namespace)
    return await in_disk_thread(scan, SCAN_THREADS)


def _deleted_file_sizes(pids: Iterable[int], disk: Path) -> list[int]:
    """Measure the deleted files on this disk that the processes still have open or mapped."""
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
    with suppress(OSError):  # A volume on a missing or broken disk must not stop eviction.
        if (status := path.lstat()).st_dev != device:
            return 0
        if inodes:
            return sum(1 for _ in walk(path, lambda entry: entry.status.st_dev == device))
        return status.st_blocks * 512 + disk_usage(path)
    return 0

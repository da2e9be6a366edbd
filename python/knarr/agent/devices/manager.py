"""Decides which pod gets which devices.

A pod holds its devices from before its first sandbox until its containers have stopped. This is so even if the pod
is gone from the API, so the successor of a force-deleted pod waits. Devices are chosen under the lock of their
resource, and saved before a container gets them.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from knarr.client.protocol import Client
from knarr.client.resources import RESOURCE_SLICES
from knarr.kits.objects import is_terminating
from knarr.kits.system.presence import glob

from ..runtime import Container
from ..volumes.disk_queue import DiskQueue
from . import checkpoint
from .allocations import (
    HEALTH_FIELD,
    Allocation,
    PodAllocations,
    claimed_resources,
    device_ids,
    requested_counts,
    reusable_ids,
)
from .errors import AllocationFailed, DeviceError
from .plugins import DevicePlugins
lazy from .dra.manager import ClaimManager

if TYPE_CHECKING:
    from ..pods import v1


class DeviceManager:
    """Allocates the plugins' devices to pods. `wake` is called with a pod's uid when the health of the pod's devices
    may have changed."""

    def __init__(
        self,
        plugins: DevicePlugins,
        pods_dir: Path,
        active_pods: Callable[[], Iterable[v1.Pod]],
        wake: Callable[[str], None],
    ) -> None:
        self.plugins, self.active_pods = plugins, active_pods
        self._pods_dir, self._wake = pods_dir, wake
        self._pods: dict[str, PodAllocations] = {}
        self._saved: dict[str, bytes] = {}
        self._locks: dict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        plugins.listeners.append(self._wake_holders)

    def _wake_holders(self) -> None:
        for uid in self._pods:
            self._wake(uid)

    async def restore(self, containers: Iterable[Container]) -> None:
        """Find the allocations of earlier agents. This must happen before any pod starts."""
        self._pods = await asyncio.to_thread(checkpoint.restore, self._pods_dir, containers)

    def release(self, uid: str) -> None:
        """Free the devices of a pod whose containers have stopped for good."""
        self._pods.pop(uid, None)
        self._saved.pop(uid, None)

    def of_container(self, uid: str, container: str) -> dict[str, Allocation]:
        """A container's allocations, by resource."""
        return {name: each[container] for name, each in self._pods.get(uid, {}).items() if container in each}

    async def prepare_pod(self, pod: v1.Pod, disk: DiskQueue) -> None:
        """Allocate the devices of all containers before any of them runs, because CNI plugins look up the pod's
        devices. Raises DeviceError, OSError."""
        for resource, counts in self._requests(pod).items():
            await self._reserve(pod, resource, counts, replace_unhealthy=True)
            for container in counts:
                await self._allocate(pod["metadata"]["uid"], resource, container)
        await self._save(pod["metadata"]["uid"], disk)

    async def prepare_container(self, pod: v1.Pod, container: str, disk: DiskQueue) -> dict[str, Allocation]:
        """Return the allocations of a container that is about to start. Raises DeviceError, OSError."""
        uid = pod["metadata"]["uid"]
        for resource, counts in self._requests(pod).items():
            if container in counts:
                await self._reserve(pod, resource, {container: counts[container]}, replace_unhealthy=False)
                allocation = await self._allocate(uid, resource, container)
                if allocation.edits and allocation.edits.needs_pre_start:
                    try:
                        await self.plugins.get(resource).client.pre_start(allocation.ids)
                    except DeviceError as error:
                        raise DeviceError(f"device plugin PreStartContainer rpc failed with err: {error}") from None
        await self._save(uid, disk)
        return self.of_container(uid, container)

    def _requests(self, pod: v1.Pod) -> dict[str, dict[str, int]]:
        resources = self.plugins.resources().union(*self._pods.values())
        return {name: counts for name in sorted(resources) if (counts := requested_counts(pod, name))}

    async def _reserve(self, pod: v1.Pod, resource: str, counts: Mapping[str, int], replace_unhealthy: bool) -> None:
        """Choose devices for the containers that have none. If that fails for any container, nothing changes."""
        uid = pod["metadata"]["uid"]
        async with self._locks[resource]:
            chosen = dict(self._pods.get(uid, {}).get(resource, {}))
            if replace_unhealthy and any(each.edits is None for each in chosen.values()):
                # Keep only healthy devices, because a device may have been removed or replaced while the host was down.
                healthy = self.plugins.get(resource).healthy_ids()
                chosen = {name: each for name, each in chosen.items() if healthy.issuperset(each.ids)}
            missing = [name for name in counts if name not in chosen]
            for name in missing:
                chosen[name] = Allocation(await self._choose(pod, resource, name, counts[name], chosen))
            self._pods.setdefault(uid, {}).setdefault(resource, {}).update({name: chosen[name] for name in missing})

    async def _choose(
        self, pod: v1.Pod, resource: str, container: str, count: int, chosen: Mapping[str, Allocation]
    ) -> tuple[str, ...]:
        reused = sorted(reusable_ids(pod, container, chosen))[:count]
        if not (needed := count - len(reused)):
            return tuple(reused)
        plugin, others = self.plugins.get(resource), self._pods.keys() - {pod["metadata"]["uid"]}
        if not plugin.devices:  # KubeVirt's plugin sends an empty list first, so the pod waits instead of failing.
            raise DeviceError(f"the device plugin of {resource} lists no devices")
        candidates = plugin.healthy_ids() - device_ids(chosen.values())
        free = candidates - self._held_by(others, resource)
        if len(free) < needed:
            staying = others & {each["metadata"]["uid"] for each in self.active_pods() if not is_terminating(each)}
            if len(candidates - self._held_by(staying, resource)) >= needed:
                raise DeviceError(f"waiting for a terminating pod to release its devices of {resource}")
            raise AllocationFailed(
                f"requested number of devices unavailable for {resource}. Requested: {needed}, Available: {len(free)}"
            )
        preferred = set(await plugin.client.preferred_ids({*free, *reused}, reused, count))
        return (*reused, *sorted(free, key=lambda device: (device not in preferred, device))[:needed])

    def _held_by(self, uids: Iterable[str], resource: str) -> set[str]:
        return device_ids([each for uid in uids for each in self._pods[uid].get(resource, {}).values()])

    async def _allocate(self, uid: str, resource: str, container: str) -> Allocation:
        allocated = self._pods[uid][resource]
        if allocated[container].edits is None:
            ids = allocated[container].ids
            allocated[container] = Allocation(ids, await self.plugins.get(resource).client.allocate(ids))
        return allocated[container]

    async def _save(self, uid: str, disk: DiskQueue) -> None:
        if uid in self._pods and (content := checkpoint.encode(self._pods[uid])) != self._saved.get(uid):
            await disk.run(partial(checkpoint.write, self._pods_dir / uid, content))
            self._saved[uid] = content

    def add_health(self, pod: v1.Pod, status: v1.PodStatus) -> None:
        """Add the health of devices to a new status. A pod that has released its devices keeps the last report."""
        before = {each["name"]: each.get(HEALTH_FIELD) for each in pod["status"].get("containerStatuses") or ()}
        for entry in status.get("containerStatuses") or ():
            current: list[v1.ResourceStatus] = [
                {"name": name, "resources": [self._health(name, device) for device in allocation.ids]}
                for name, allocation in sorted(self.of_container(pod["metadata"]["uid"], entry["name"]).items())
            ]
            if reported := current or before.get(entry["name"]):
                entry[HEALTH_FIELD] = reported

    def _health(self, resource: str, device: str) -> v1.ResourceHealth:
        state = self.plugins.state(resource, device)
        health = "Unknown" if state is None else "Healthy" if state.is_healthy else "Unhealthy"
        return {"resourceID": device, "health": health}


class LazyClaims:
    """Creates the manager of ResourceClaims when it is first needed, so that most nodes never load `dra`."""

    def __init__(self, directory: Path, create: Callable[[], ClaimManager]) -> None:
        self._create = create
        self._manager = create() if any(glob(directory, "*.json")) else None

    def _load(self) -> ClaimManager:
        self._manager = self._manager or self._create()
        return self._manager

    def for_pod(self, pod: v1.Pod) -> ClaimManager | None:
        """Return the claim manager, or None if the pod has no claims."""
        return self._load() if pod["spec"].get("resourceClaims") or claimed_resources(pod) else None

    def holders(self) -> set[str]:
        return self._manager.holders() if self._manager else set()

    def release(self, uid: str) -> None:
        if self._manager:
            self._manager.release(uid)

    async def serve_driver(self, socket: Path, info: Mapping[str, Any]) -> None:
        await self._load().drivers.serve(socket, info)

    async def wipe_stale_slices(self, client: Client, node_name: str) -> None:
        """Schedule the deletion of ResourceSlices whose driver went away while no agent ran. Raises ApiError."""
        slices = await client.list(RESOURCE_SLICES, field_selector=f"spec.nodeName={node_name}")
        for each in slices["items"]:
            self._load().drivers.expect(each["spec"]["driver"])

"""The gRPC calls to one device plugin. All raise DeviceError."""

import asyncio
from collections.abc import AsyncIterator, Collection
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

import grpc.aio

from knarr.kits.grpc import Service, code_name, unix_channel
from knarr.kits.patience import patient_timeout
from knarr.kits.system.paths import short_socket_path

from ..runtime import Device, Mount
from ._messages import device_plugin_pb2 as pb
from .allocations import ContainerEdits, DeviceState
from .errors import AllocationFailed, DeviceError

CONNECT_SECONDS, CALL_SECONDS, ALLOCATE_SECONDS = 10.0, 30.0, 120.0
CDI_ANNOTATION_PREFIX = "cdi.k8s.io/"
TRANSIENT_CODES = ("Unavailable", "Cancelled", "DeadlineExceeded")


class PluginClient:
    def __init__(self, service: Service, options: pb.Options) -> None:
        self._service, self._options = service, options
        # Serialize allocations. A kubelet admits one pod at a time, so a plugin may have no locking of its own.
        self._allocating = asyncio.Lock()

    @classmethod
    async def connect(cls, resource: str, socket: Path, stack: AsyncExitStack) -> PluginClient:
        """Connect until `stack` closes. A plugin may register shortly before it listens."""
        try:
            channel = unix_channel(stack.enter_context(short_socket_path(socket)))
            stack.push_async_callback(channel.close)
            async with patient_timeout(CONNECT_SECONDS, resource):
                await channel.channel_ready()
        except OSError as error:
            raise DeviceError(f"cannot connect to {socket}: {error.strerror or 'no response'}") from None
        descriptor = pb.DESCRIPTOR.services_by_name["DevicePlugin"]
        service = Service(channel, descriptor, partial(_to_device_error, resource), is_patient=True)
        return cls(service, await service.call("GetDevicePluginOptions", pb.Empty(), CALL_SECONDS))

    async def watch(self) -> AsyncIterator[dict[str, DeviceState]]:
        """Yield all devices by id, whenever they change."""
        async for response in self._service.stream("ListAndWatch", pb.Empty()):
            yield {
                device.id: DeviceState(device.health == "Healthy", tuple(node.id for node in device.topology.nodes))
                for device in response.devices
            }

    async def preferred_ids(self, available: Collection[str], must_include: Collection[str], count: int) -> list[str]:
        if not self._options.get_preferred_allocation_available:
            return []
        container = {"available": sorted(available), "must_include": sorted(must_include), "size": count}
        request = pb.PreferenceRequest(containers=[container])
        async with self._allocating:
            response = await self._service.call("GetPreferredAllocation", request, CALL_SECONDS)
        return list(response.containers[0].ids) if response.containers else []

    async def allocate(self, ids: Collection[str]) -> ContainerEdits:
        request = pb.AllocateRequest(containers=[pb.DeviceIds(ids=ids)])
        async with self._allocating:
            response = await self._service.call("Allocate", request, ALLOCATE_SECONDS)
        if not response.containers:
            raise AllocationFailed("an empty response of the device plugin")
        edits = response.containers[0]
        # Older plugins name CDI devices in annotations. Docker would ignore those, so pass them on as CDI devices.
        annotated = [names for key, names in edits.annotations.items() if key.startswith(CDI_ANNOTATION_PREFIX)]
        return ContainerEdits(
            env=dict(edits.envs),
            annotations=dict(edits.annotations),
            mounts=tuple(Mount(each.container_path, each.host_path, each.read_only) for each in edits.mounts),
            devices=tuple(Device(each.container_path, each.host_path, each.permissions) for each in edits.devices),
            cdi_devices=(*(each.name for each in edits.cdi_devices), *filter(None, ",".join(annotated).split(","))),
            needs_pre_start=self._options.pre_start_required,
        )

    async def pre_start(self, ids: Collection[str]) -> None:
        if self._options.pre_start_required:
            await self._service.call("PreStartContainer", pb.DeviceIds(ids=ids), CALL_SECONDS)


def _to_device_error(resource: str, error: grpc.aio.AioRpcError) -> DeviceError:
    text = f"rpc error: code = {code_name(error)} desc = {error.details()}"
    if code_name(error) in TRANSIENT_CODES:
        return DeviceError(f"the device plugin of {resource} does not respond: {text}")
    return AllocationFailed(text)

"""A device plugin for tests, and a client of the pod-resources socket. tests/peers/devices runs Kubernetes' own."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import grpc
from google.protobuf.json_format import MessageToDict
from google.protobuf.message_factory import GetMessageClass
from knarr.agent.devices._messages import device_plugin_pb2 as pb
from knarr.agent.devices._messages import pod_resources_pb2
from knarr.agent.devices.services import serving
from knarr.agent.volumes.csi._messages import plugin_registration_pb2
from knarr.kits.grpc import Service, unix_channel
from knarr.kits.system.paths import short_socket_path

from tests.support.polling import until

RESOURCE = "example.com/gpu"


def needs(count: int, **more: Any) -> dict[str, Any]:
    return {"resources": {"limits": {RESOURCE: str(count)}}, **more}


async def _call(socket: Path, service: Any, method: str, **request: Any) -> dict[str, Any]:
    await until(socket.exists)
    message = GetMessageClass(service.methods_by_name[method].input_type)(**request)
    with short_socket_path(socket) as address:
        async with unix_channel(address) as channel:
            return MessageToDict(await Service(channel, service, lambda error: error).call(method, message))


async def pod_resources(root: Path, method: str, **request: str) -> dict[str, Any]:
    service = pod_resources_pb2.DESCRIPTOR.services_by_name["PodResourcesLister"]
    return await _call(root / "pod-resources/kubelet.sock", service, method, **request)


class FakePlugin(AsyncExitStack):
    """Serves in an `async with` block. A container gets the ids of its devices in the variable DEVICES."""

    def __init__(self, root: Path, ids: str, socket: str = "device-plugins/fake.sock", **options: bool) -> None:
        super().__init__()
        self.socket, self._options = root / socket, options
        self.edits: dict[str, Any] = {}
        self.preferred = self.failing_method = ""
        self.delay, self.had_concurrent_calls, self._busy = 0.0, False, asyncio.Lock()
        self.calls: list[tuple[str, Any]] = []
        self._health = dict.fromkeys(ids, "Healthy")
        self._changed = asyncio.Event()

    async def __aenter__(self) -> FakePlugin:
        registers = self.socket.parent.name == "device-plugins"
        await until((self.socket.with_name("kubelet.sock") if registers else self.socket.parent).exists)
        services = (
            pb.DESCRIPTOR.services_by_name["DevicePlugin"],
            plugin_registration_pb2.DESCRIPTOR.services_by_name["Registration"],
        )
        handlers = {each.full_name: {m.name: self._handler(m) for m in each.methods} for each in services}
        await self.enter_async_context(serving(self.enter_context(short_socket_path(self.socket)), handlers))
        if registers:
            await self.register()
        return self

    async def register(self, **changes: str) -> None:
        request = {"version": "v1beta1", "endpoint": self.socket.name, "resource_name": RESOURCE} | changes
        service = pb.DESCRIPTOR.services_by_name["Registration"]
        await _call(self.socket.with_name("kubelet.sock"), service, "Register", **request)

    def set_health(self, device: str, health: str) -> None:
        self._health[device] = health
        self._changed.set()

    def requests(self, method: str) -> list[Any]:
        return [request for name, request in self.calls if name == method]

    def _handler(self, method: Any) -> Any:
        async def handle(request: Any, context: Any) -> Any:
            self.calls.append((method.name, MessageToDict(request)))
            self.had_concurrent_calls |= self._busy.locked()
            async with self._busy:
                await asyncio.sleep(self.delay)
            if method.name == self.failing_method:
                await context.abort(grpc.StatusCode.UNKNOWN, "out of order")
            return GetMessageClass(method.output_type)(**self._response(method.name, request))

        codec = GetMessageClass(method.input_type).FromString, lambda message: message.SerializeToString()
        if method.name == "ListAndWatch":
            return grpc.unary_stream_rpc_method_handler(self._watch, *codec)
        return grpc.unary_unary_rpc_method_handler(handle, *codec)

    def _response(self, method: str, request: Any) -> dict[str, Any]:
        if method == "Allocate":
            return {"containers": [{"envs": {"DEVICES": "".join(request.containers[0].ids)}, **self.edits}]}
        return {
            "GetDevicePluginOptions": self._options,
            "GetPreferredAllocation": {"containers": [{"ids": list(self.preferred)}]},
            "GetInfo": {"type": "DevicePlugin", "name": RESOURCE, "supported_versions": ["v1beta1"]},
        }.get(method, {})

    async def _watch(self, *_: object) -> AsyncIterator[pb.DeviceList]:
        yield pb.DeviceList()  # as KubeVirt does
        while True:
            self._changed.clear()
            numa = {"nodes": [{"id": 1}]}
            yield pb.DeviceList(devices=[{"id": k, "health": v, "topology": numa} for k, v in self._health.items()])
            await self._changed.wait()

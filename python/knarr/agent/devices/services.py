"""The node's gRPC services: the registration of device plugins, and the list of pods' resources."""

import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

import grpc
import grpc.aio

from ..pods.resources import is_sidecar
from ._messages import device_plugin_pb2 as plugin_pb
from ._messages import pod_resources_pb2 as pb
from .errors import DeviceError
from .manager import DeviceManager, LazyClaims
lazy from .dra.claims import Claim

if TYPE_CHECKING:
    from ..pods import v1

log = logging.getLogger(__name__)

Methods = Mapping[str, Any]


@asynccontextmanager
async def serving(socket: str, services: Mapping[str, Methods]) -> AsyncIterator[None]:
    handlers = [grpc.method_handlers_generic_handler(name, dict(methods)) for name, methods in services.items()]
    server = grpc.aio.server(handlers=handlers)
    server.add_insecure_port(f"unix:{socket}")
    await server.start()
    try:
        yield
    finally:
        await server.stop(None)


def _method(request_type: Any, respond: Callable[[Any], Awaitable[Any]]) -> Any:
    async def handle(request: Any, context: Any) -> Any:
        try:
            return await respond(request)
        except DeviceError as error:
            await context.abort(grpc.StatusCode.UNKNOWN, str(error))

    return grpc.unary_unary_rpc_method_handler(handle, request_type.FromString, lambda each: each.SerializeToString())


def registration(manager: DeviceManager, directory: Path) -> dict[str, Methods]:
    async def register(request: plugin_pb.RegisterRequest) -> plugin_pb.Empty:
        socket = directory / request.endpoint.lstrip("/")
        try:
            await manager.plugins.register(request.resource_name, socket, [request.version])
        except DeviceError as error:
            log.warning("could not register a device plugin", extra={"socket": socket, "error": error})
            raise
        return plugin_pb.Empty()

    return {"v1beta1.Registration": {"Register": _method(plugin_pb.RegisterRequest, register)}}


class PodResources:
    def __init__(self, manager: DeviceManager, claims: LazyClaims | None) -> None:
        self._claims = claims
        self._manager, self._plugins = manager, manager.plugins

    def services(self) -> dict[str, Methods]:
        methods = {
            "List": _method(pb.Empty, self._list),
            "Get": _method(pb.GetRequest, self._get),
            "GetAllocatableResources": _method(pb.Empty, self._allocatable),
        }
        # One method serves both versions: the fields of v1alpha1 are a subset of those of v1, with the same numbers.
        return {"v1.PodResourcesLister": methods, "v1alpha1.PodResourcesLister": {"List": methods["List"]}}

    async def _list(self, _: pb.Empty) -> pb.ListResponse:
        return pb.ListResponse(pod_resources=map(self._describe_pod, self._manager.active_pods()))

    async def _get(self, request: pb.GetRequest) -> pb.GetResponse:
        for pod in self._manager.active_pods():
            if (pod["metadata"]["namespace"], pod["metadata"]["name"]) == (request.pod_namespace, request.pod_name):
                return pb.GetResponse(pod_resources=self._describe_pod(pod))
        raise DeviceError(f"pod {request.pod_name} in namespace {request.pod_namespace} not found")

    async def _allocatable(self, _: pb.Empty) -> pb.AllocatableResponse:
        response = pb.AllocatableResponse()
        for resource in sorted(self._plugins.resources()):
            if plugin := self._plugins.find(resource):
                response.devices.extend(self._describe_devices(resource, plugin.healthy_ids()))
        return response

    def _describe_pod(self, pod: v1.Pod) -> pb.PodResources:
        metadata, spec = pod["metadata"], pod["spec"]
        described = pb.PodResources(name=metadata["name"], namespace=metadata["namespace"])
        for container in (*filter(is_sidecar, spec.get("initContainers") or ()), *spec["containers"]):
            entry = described.containers.add(name=container["name"])
            for resource, allocation in self._manager.of_container(metadata["uid"], container["name"]).items():
                entry.devices.extend(self._describe_devices(resource, allocation.ids))
            if self._claims and (claims := self._claims.for_pod(pod)):
                used = {claim.uid: claim for _, claim in claims.of_container(pod, container)}
                entry.dynamic_resources.extend(map(_describe_claim, used.values()))
        return described

    def _describe_devices(self, resource: str, ids: Iterable[str]) -> Iterable[pb.Devices]:
        """Like kubelet, make an entry for each device and NUMA node."""
        for device in sorted(ids):
            state = self._plugins.state(resource, device)
            topologies = [{"nodes": [{"id": node}]} for node in (state.numa_nodes if state else ())]
            for topology in topologies or (None,):
                yield pb.Devices(resource_name=resource, device_ids=[device], topology=topology)


def _describe_claim(claim: Claim) -> pb.Claim:
    """Like kubelet, list all devices of the claim, even if the container uses only one of its requests."""
    described = pb.Claim(claim_name=claim.name, claim_namespace=claim.namespace)
    for device in claim.devices():
        described.claim_resources.add(
            cdi_devices=[{"name": name} for name in device.cdi_devices],
            driver_name=device.driver,
            pool_name=device.pool,
            device_name=device.name,
            share_id=device.share_id,
        )
    return described

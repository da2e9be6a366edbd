"""A DRA driver for tests, and claims that are allocated to it. The conformance tests run Kubernetes' own driver."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import grpc
from google.protobuf.json_format import MessageToDict
from google.protobuf.message_factory import GetMessageClass
from knarr.agent.devices._messages import dra_pb2 as pb
from knarr.agent.devices.services import serving
from knarr.agent.volumes.csi._messages import plugin_registration_pb2
from knarr.kits.system.paths import short_socket_path

DRIVER = "gpu.example.com"
PREPARE, UNPREPARE = "NodePrepareResources", "NodeUnprepareResources"


def allocated(device: str, **more: Any) -> dict[str, Any]:
    return {"driver": DRIVER, "pool": "pool", "device": device, "request": "main", **more}


def claim_status(pod_uids: Any, *results: dict[str, Any]) -> dict[str, Any]:
    return {"reservedFor": [{"uid": uid} for uid in pod_uids], "allocation": {"devices": {"results": list(results)}}}


class FakeDriver(AsyncExitStack):
    """Serves in an `async with` block. A device's CDI name is DRIVER/device=NAME."""

    def __init__(
        self,
        socket: Path,
        read_claim: Callable[[str], Any],
        name: str = DRIVER,
        services: tuple[str, ...] = ("v1.DRAPlugin", "v1.DRAResourceHealth"),
        endpoint: Path | str = "",
    ) -> None:
        super().__init__()
        self.name = name
        self.prepared: set[str] = set()  # names of claims
        self.calls: list[str] = []  # to prepare and unprepare
        self.registrations: list[dict[str, Any]] = []
        self.error = ""
        self.skips_claims = False
        self.before_response: Callable[[], Awaitable[object]] = lambda: asyncio.sleep(0)
        self._socket = socket
        self._read_claim = read_claim
        self._info = {"type": "DRAPlugin", "name": name, "endpoint": str(endpoint), "supported_versions": services}
        self._reports: asyncio.Queue[dict[str, Any]] = asyncio.Queue()

    async def __aenter__(self) -> FakeDriver:
        registration = plugin_registration_pb2.DESCRIPTOR.services_by_name["Registration"]
        services = {registration.full_name: registration}
        for name in self._info["supported_versions"]:
            prefix = "k8s.io.kubelet.pkg.apis.dra." if name.endswith("Plugin") else ""
            services[prefix + name] = pb.DESCRIPTOR.services_by_name[name.partition(".")[2]]
        handlers = {name: {m.name: self._handler(m) for m in each.methods} for name, each in services.items()}
        self._socket.parent.mkdir(parents=True, exist_ok=True)
        await self.enter_async_context(serving(self.enter_context(short_socket_path(self._socket)), handlers))
        return self

    def hang(self) -> asyncio.Event:
        """Do the work of each call, but respond only when the returned event is set."""
        resume = asyncio.Event()
        self.before_response = resume.wait
        return resume

    def report(self, device: str, health: str, message: str = "") -> None:
        report = {"device": {"pool_name": "pool", "device_name": device}, "health": health, "message": message}
        self._reports.put_nowait(report | {"health_check_timeout_seconds": 3600})

    def _handler(self, method: Any) -> Any:
        async def handle(request: Any, _context: Any) -> Any:
            return GetMessageClass(method.output_type)(**await self._respond(method.name, request))

        codec = GetMessageClass(method.input_type).FromString, lambda message: message.SerializeToString()
        if method.name == "NodeWatchResources":
            return grpc.unary_stream_rpc_method_handler(self._watch, *codec)
        return grpc.unary_unary_rpc_method_handler(handle, *codec)

    async def _respond(self, method: str, request: Any) -> dict[str, Any]:
        if method == "GetInfo":
            return self._info
        if method == "NotifyRegistrationStatus":
            self.registrations.append(MessageToDict(request))
            return {}
        self.calls.append(method)
        results = {claim.uid: self._result(method, claim.name) for claim in request.claims if not self.skips_claims}
        await self.before_response()
        return {"claims": results}

    def _result(self, method: str, claim: str) -> dict[str, Any]:
        if self.error:
            return {"error": self.error}
        if method == UNPREPARE:
            self.prepared.discard(claim)
            return {}
        self.prepared.add(claim)
        devices = [
            {
                "request_names": [each["request"]],
                "pool_name": each["pool"],
                "device_name": each["device"],
                "cdi_device_ids": [f"{self.name}/device={each['device']}"],
                "share_id": each.get("shareID"),
            }
            for each in self._read_claim(claim)["status"]["allocation"]["devices"]["results"]
            if each["driver"] == self.name
        ]
        return {"devices": devices}

    async def _watch(self, *_: object) -> AsyncIterator[pb.HealthResponse]:
        while True:
            yield pb.HealthResponse(devices=[await self._reports.get()])

"""A CSI driver, as the node knows it."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from knarr.kits.shares import FairSlots

from ...pools import slots
lazy from . import grpc_calls

CALL_SECONDS = 120.0
CALLS_SHARE = 32


async def call(socket: Path, method: str, request: Mapping[str, Any], seconds: float = CALL_SECONDS) -> dict[str, Any]:
    """Call a method of the .proto files in `_messages`. Raises DriverError."""
    return await grpc_calls.call(socket, method, request, seconds)


@dataclass(frozen=True)
class Driver:
    name: str
    socket: Path
    node_id: str  # the driver's name for this node
    volumes_max: int = 0  # how many volumes the driver can attach here; 0 for no limit
    topology: Mapping[str, str] = field(default_factory=dict)
    _calls: FairSlots = field(default_factory=lambda: slots(CALLS_SHARE), compare=False, repr=False)

    async def call(self, method: str, **request: Any) -> dict[str, Any]:
        async with self._calls.hold():
            return await call(self.socket, method, request)

    async def capabilities(self) -> frozenset[str]:
        """Fetch the capabilities. They are not cached, because a driver can be replaced without registering again."""
        response = await self.call("NodeGetCapabilities")
        return frozenset(each.get("rpc", {}).get("type") for each in response.get("capabilities", ()))

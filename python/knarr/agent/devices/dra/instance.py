"""The connection to one instance of a DRA driver. A driver has two instances during its rolling update."""

import asyncio
import logging
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path
from typing import Any

import grpc.aio

from knarr.kits.grpc import Service, unix_channel
from knarr.kits.patience import patient_timeout
from knarr.kits.system.paths import short_socket_path
from knarr.kits.tasks import is_cancelling

from ...volumes.csi.grpc_calls import to_driver_error
from ...volumes.errors import DriverError
from .._messages import dra_pb2 as pb
from ..errors import ClaimError
from .claims import Claim, PreparedDevice
from .health import HealthReports

log = logging.getLogger(__name__)

CLAIM_SERVICES = ("v1.DRAPlugin", "v1beta1.DRAPlugin")
CLAIM_SERVICE_PREFIX = "k8s.io.kubelet.pkg.apis.dra."
HEALTH_SERVICES = ("v1.DRAResourceHealth", "v1alpha1.DRAResourceHealth")
CALL_SECONDS = 45.0
CONNECT_SECONDS = 10.0
RECONNECT_SECONDS = 1.0
HEALTH_RETRY_SECONDS = 5.0
_NEVER_IDLE = ("grpc.client_idle_timeout_ms", 2**31 - 1)


class DriverInstance:
    """A client for one instance of a DRA driver. Raises ClaimError if the driver has no usable service."""

    def __init__(
        self, driver: str, endpoint: Path, services: Collection[str], health_changed: Callable[[], None]
    ) -> None:
        self.driver = driver
        self.health = HealthReports(health_changed)
        self._endpoint = endpoint
        self._claim_service = next((name for name in CLAIM_SERVICES if name in services), "")
        self._health_service = next((name for name in HEALTH_SERVICES if name in services), "")
        self._connection: Service | None = None
        if not self._claim_service:
            wanted = " or ".join(CLAIM_SERVICES)
            raise ClaimError(f"DRA driver {driver} supports the services [{', '.join(services)}], but not {wanted}")

    @property
    def is_connected(self) -> bool:
        return self._connection is not None

    async def stay_connected(self, changed: Callable[[], None]) -> None:
        """Connect and reconnect until cancelled. Retries are needed because a driver can have separate sockets for
        registration and for its service. The service may then start late, or restart without a new registration."""
        while True:
            # Open the directory for each attempt, because the driver may have replaced it.
            with suppress(OSError), short_socket_path(self._endpoint) as address:
                async with unix_channel(address, _NEVER_IDLE) as channel:
                    async with patient_timeout(CONNECT_SECONDS, self.driver):
                        await channel.channel_ready()
                    await self._use_until_lost(channel, changed)
                log.warning("lost a DRA driver", extra={"driver": self.driver, "socket": self._endpoint})
            await asyncio.sleep(RECONNECT_SECONDS)

    async def _use_until_lost(self, channel: grpc.aio.Channel, changed: Callable[[], None]) -> None:
        self._connection = _service(channel, CLAIM_SERVICE_PREFIX + self._claim_service)
        changed()
        try:
            async with asyncio.TaskGroup() as tasks:
                watch = tasks.create_task(self._watch_health(channel))
                await channel.wait_for_state_change(grpc.ChannelConnectivity.READY)
                watch.cancel()
        finally:
            self._connection = None
            changed()

    async def _watch_health(self, channel: grpc.aio.Channel) -> None:
        while self._health_service:
            try:
                async for response in _service(channel, self._health_service).stream("NodeWatchResources", pb.Empty()):
                    self.health.update(response.devices)
            except DriverError as error:
                if error.code == "Unimplemented":
                    return
                log.warning("lost a DRA driver's health reports", extra={"driver": self.driver, "error": error})
            finally:
                self.health.clear()
            await asyncio.sleep(HEALTH_RETRY_SECONDS)

    async def prepare(self, claim: Claim) -> list[PreparedDevice]:
        """Ask the driver to prepare a claim, and return the devices. Raises ClaimError."""
        return [
            PreparedDevice(
                driver=self.driver,
                pool=device.pool_name,
                name=device.device_name,
                share_id=device.share_id,
                requests=[name.partition("/")[0] for name in device.request_names],  # without a subrequest
                cdi_devices=list(device.cdi_device_ids),
            )
            for device in (await self._call("NodePrepareResources", claim)).devices
        ]

    async def unprepare(self, claim: Claim) -> None:
        """Ask the driver to unprepare a claim. Raises ClaimError."""
        await self._call("NodeUnprepareResources", claim)

    async def _call(self, method: str, claim: Claim) -> Any:
        assert self._connection is not None
        request = pb.ClaimsRequest(claims=[{"namespace": claim.namespace, "name": claim.name, "uid": claim.uid}])
        try:
            results = (await self._connection.call(method, request, CALL_SECONDS)).claims
        except DriverError as error:
            raise ClaimError(f"{method}: {error}") from None
        except asyncio.CancelledError:
            if is_cancelling():
                raise
            # Closing a channel cancels its calls.
            raise ClaimError(f"DRA driver {self.driver} is not connected") from None
        if claim.uid not in results:
            raise ClaimError(f"{method} skipped ResourceClaim {claim.name}")
        if problem := results[claim.uid].error:
            raise ClaimError(f"{method} failed for ResourceClaim {claim.name}: {problem}")
        return results[claim.uid]


def _service(channel: grpc.aio.Channel, full_name: str) -> Service:
    descriptor = pb.DESCRIPTOR.services_by_name[full_name.rpartition(".")[2]]
    return Service(channel, descriptor, to_driver_error, is_patient=True, full_name=full_name)

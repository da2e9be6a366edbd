"""The node's DRA drivers.

If a driver stays disconnected, its ResourceSlices are deleted, so that no more pods are scheduled onto its devices.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from knarr.client import Conflict, NotFound
from knarr.client.protocol import Client, Preconditions
from knarr.client.resources import RESOURCE_SLICES
from knarr.kits.tasks import TaskSet, supervise

from ...volumes.csi.registry import notify_plugin, plugin_endpoint
from ..errors import ClaimError
from .claims import PreparedDevice
from .health import Health
from .instance import DriverInstance

log = logging.getLogger(__name__)

WIPE_SECONDS = 30.0
"""Long enough to replace a driver's pod."""
WIPE_SECONDS_AT_START = 5.0
"""Long enough for a new agent to find the drivers that are running."""


class Drivers:
    """Tracks the instances of the node's DRA drivers. `health_changed` is called with the name of a driver."""

    def __init__(self, client: Client, node_name: str, tasks: TaskSet, health_changed: Callable[[str], None]) -> None:
        self._client = client
        self._node_name = node_name
        self._tasks = tasks
        self._health_changed = health_changed
        self._instances: list[DriverInstance] = []  # newest first
        self._wipes: dict[str, asyncio.Task[None]] = {}  # by driver

    def get(self, driver: str) -> DriverInstance:
        """Return the newest connected instance. Raises ClaimError."""
        if connected := self._connected(driver):
            return connected[0]
        is_registered = any(each.driver == driver for each in self._instances)
        raise ClaimError(f"DRA driver {driver} is not {'connected' if is_registered else 'registered'}")

    def health(self, device: PreparedDevice) -> Health:
        reports = (each.health.get(device.pool, device.name) for each in self._connected(device.driver))
        return next(filter(None, reports), Health())

    def _connected(self, driver: str) -> list[DriverInstance]:
        return [each for each in self._instances if each.driver == driver and each.is_connected]

    async def serve(self, socket: Path, info: Mapping[str, Any]) -> None:
        """Use a driver from `plugins_registry` until this is cancelled. Raises DriverError."""
        driver = info.get("name", "")
        endpoint = plugin_endpoint(socket, info)
        services = info.get("supported_versions", ())
        try:
            instance = DriverInstance(driver, endpoint, services, partial(self._health_changed, driver))
        except ClaimError as error:
            log.warning("could not register a DRA driver", extra={"socket": socket, "error": error})
            await notify_plugin(socket, error)
            return
        await notify_plugin(socket)
        log.info("registered a DRA driver", extra={"driver": driver, "socket": endpoint})
        self._instances.insert(0, instance)
        update_wipe = partial(self._update_wipe, driver)
        update_wipe()
        try:
            await supervise(f"dra-driver/{driver}", partial(instance.stay_connected, update_wipe), critical=False)
        finally:
            self._instances.remove(instance)

    def expect(self, driver: str) -> None:
        """Wipe the slices that a driver published before the agent started, unless the driver connects soon."""
        self._update_wipe(driver, at_start=True)

    def _update_wipe(self, driver: str, at_start: bool = False) -> None:
        if self._connected(driver):
            if wipe := self._wipes.pop(driver, None):
                wipe.cancel()
        elif driver not in self._wipes:
            delay_seconds = WIPE_SECONDS_AT_START if at_start else WIPE_SECONDS
            self._wipes[driver] = self._tasks.spawn(self._wipe_later(driver, delay_seconds), f"wipe/{driver}")

    async def _wipe_later(self, driver: str, delay_seconds: float) -> None:
        await asyncio.sleep(delay_seconds)
        await supervise(f"resource-slices/{driver}", partial(self._wipe, driver), critical=False)
        del self._wipes[driver]

    async def _wipe(self, driver: str) -> None:
        slices = await self._client.list(RESOURCE_SLICES, field_selector=f"spec.nodeName={self._node_name}")
        for each in slices["items"]:
            if each["spec"]["driver"] == driver:
                name, uid = each["metadata"]["name"], each["metadata"]["uid"]
                log.info("deleting a ResourceSlice of a missing DRA driver", extra={"driver": driver, "slice": name})
                with suppress(NotFound, Conflict):
                    await self._client.delete(RESOURCE_SLICES, name, preconditions=Preconditions(uid=uid))

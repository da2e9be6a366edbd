"""The node's device plugins, and the devices that they offer."""

import asyncio
import logging
import re
import time
from collections.abc import Callable, Collection, Mapping
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from knarr.kits.tasks import TaskSet

from ..volumes.csi.registry import notify_plugin, plugin_endpoint
from .allocations import DeviceState
from .errors import DeviceError
lazy from . import plugin_client

if TYPE_CHECKING:
    from .plugin_client import PluginClient

log = logging.getLogger(__name__)

API_VERSION = "v1beta1"
RESOURCES_ANNOTATION = "knarr.dev/device-plugins"
"""Lists the Node's resources that come from plugins. While a plugin is away, no pod may start without its devices."""
CAPACITY_GRACE_SECONDS = 300.0
"""The devices of a plugin that has stopped count as capacity this long."""
_LABEL = "[a-z0-9]([-a-z0-9]*[a-z0-9])?"
_RESOURCE_NAME = rf"(?!requests\.)(?=[^/]{{1,244}}/){_LABEL}(\.{_LABEL})*/[^\W_]([-.\w]{{0,61}}[^\W_])?"


@dataclass(eq=False)
class Plugin:
    client: PluginClient
    devices: dict[str, DeviceState]

    def healthy_ids(self) -> set[str]:
        return {device for device, state in self.devices.items() if state.is_healthy}


class DevicePlugins:
    def __init__(self, node: Callable[[], Mapping[str, Any]]) -> None:
        self._node = node
        self._tasks = TaskSet("device-plugins")
        self._connected: dict[str, list[Plugin]] = {}  # During a DaemonSet update, a resource has two plugins.
        self._stopped: dict[str, tuple[int, float]] = {}  # the capacity of each stopped plugin, and when it expires
        self.listeners: list[Callable[[], None]] = []

    async def close(self) -> None:
        await self._tasks.close()

    def find(self, resource: str) -> Plugin | None:
        """The plugin for a resource. If there are several, the plugin that listed devices last."""
        return connected[-1] if (connected := self._connected.get(resource)) else None

    def get(self, resource: str) -> Plugin:
        """Raises DeviceError if the resource's plugin is not connected."""
        if (plugin := self.find(resource)) is None:
            raise DeviceError(f"waiting for the device plugin of {resource} to register")
        return plugin

    def resources(self) -> set[str]:
        annotated = ((self._node().get("metadata") or {}).get("annotations") or {}).get(RESOURCES_ANNOTATION, "")
        self._stopped = {name: each for name, each in self._stopped.items() if each[1] > time.monotonic()}
        connected = (name for name, plugins in self._connected.items() if plugins)
        return {*connected, *self._stopped, *filter(_is_extended_resource, annotated.split(","))}

    def amounts(self) -> dict[str, tuple[int, int]]:
        """The capacity and the allocatable amount of each resource."""
        return {
            name: (len(plugin.devices), len(plugin.healthy_ids()))
            if (plugin := self.find(name))
            else (self._stopped.get(name, (0,))[0], 0)
            for name in self.resources()
        }

    def state(self, resource: str, device: str) -> DeviceState | None:
        return plugin.devices.get(device) if (plugin := self.find(resource)) else None

    async def register(self, resource: str, socket: Path, versions: Collection[str]) -> asyncio.Task[None]:
        """Connect to a plugin. The returned task ends when the plugin does. Raises DeviceError."""
        if API_VERSION not in versions:
            raise DeviceError(f'the API version "{", ".join(versions)}" is not supported, only "{API_VERSION}"')
        if not _is_extended_resource(resource):
            raise DeviceError(f'the ResourceName "{resource}" is invalid')
        async with AsyncExitStack() as stack:
            plugin = Plugin(await plugin_client.PluginClient.connect(resource, socket, stack), {})
            log.info("registered a device plugin", extra={"resource": resource, "socket": socket})
            self._connected.setdefault(resource, []).insert(0, plugin)
            return self._tasks.spawn(self._watch(resource, plugin, stack.pop_all()), resource)

    async def serve_discovered(self, socket: Path, info: Mapping[str, Any]) -> None:
        """Use a plugin from `plugins_registry` until the plugin ends or this call is cancelled. Raises DriverError."""
        endpoint = plugin_endpoint(socket, info)
        try:
            watch = await self.register(info.get("name", ""), endpoint, info.get("supported_versions", ()))
        except DeviceError as error:
            log.warning("could not register a device plugin", extra={"socket": socket, "error": error})
            await notify_plugin(socket, error)
            return
        try:
            await notify_plugin(socket)
            await watch
        finally:
            # Defer the cancellation: a task that is cancelled before it starts does not run its cleanup.
            asyncio.get_running_loop().call_soon(watch.cancel)

    async def _watch(self, resource: str, plugin: Plugin, connection: AsyncExitStack) -> None:
        async with connection:
            try:
                async for devices in plugin.client.watch():
                    before = self.get(resource).devices
                    plugin.devices = devices
                    if devices:
                        self._connected[resource].sort(key=lambda each: each is plugin)
                    if self.get(resource).devices != before:
                        self._notify()
            except DeviceError as error:
                log.warning("lost a device plugin", extra={"resource": resource, "error": error})
            finally:
                self._connected[resource].remove(plugin)
                self._stopped[resource] = len(plugin.devices), time.monotonic() + CAPACITY_GRACE_SECONDS
                self._notify()

    def _notify(self) -> None:
        for listener in self.listeners:
            listener()


def _is_extended_resource(name: str) -> bool:
    return "/" in name and "kubernetes.io/" not in name and re.fullmatch(_RESOURCE_NAME, name, re.ASCII) is not None

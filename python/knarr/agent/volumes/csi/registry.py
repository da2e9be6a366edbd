"""The node's CSI drivers. A driver registers by serving a socket in `plugins_registry`, and leaves by removing it.

Source: pkg/kubelet/pluginmanager, pkg/volume/csi/csi_plugin.go.
"""

import asyncio
import logging
import os
import re
import stat
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from knarr.client import ApiError
from knarr.client.informer import Informer, ObjectSink
from knarr.client.protocol import Client
from knarr.client.resources import CSI_DRIVERS
from knarr.kits.tasks import Backoff, Latch, TaskSet
from knarr.kits.ticks import until_tick

from ..errors import DriverError, VolumeError
from .driver import Driver, call

log = logging.getLogger(__name__)

SCAN_SECONDS = 1.0
REGISTRAR_SECONDS = 10.0
RETRY_SECONDS_FIRST, RETRY_SECONDS_LAST = 0.5, 120.0

PluginHandler = Callable[[Path, Mapping[str, Any]], Awaitable[None]]
"""Gets a plugin's socket and its response to GetInfo. Returns when the plugin has disconnected."""


class Socket(NamedTuple):
    """Identifies a plugin's socket. The mtime is needed, because a restarted plugin may reuse the path and inode."""

    path: Path
    inode: int
    modified_ns: int


def sockets(directory: Path) -> set[Socket]:
    found = set()
    for parent, _, names in os.walk(directory):
        for path in (Path(parent, name) for name in names if not name.startswith(".")):
            with suppress(FileNotFoundError):
                status = path.stat()
                if stat.S_ISSOCK(status.st_mode):
                    found.add(Socket(path, status.st_ino, status.st_mtime_ns))
    return found


def plugin_endpoint(registration: Path, info: Mapping[str, Any]) -> Path:
    """The socket of a plugin's service. If the plugin names no endpoint, this is its registration socket."""
    return Path(info.get("endpoint", "").removeprefix("unix://") or registration)


async def notify_plugin(registration: Path, error: Exception | None = None) -> None:
    """Tell a plugin that it is registered, or why not. Raises DriverError."""
    status: dict[str, Any] = {"plugin_registered": True} if error is None else {"error": str(error)}
    await call(registration, "NotifyRegistrationStatus", status, REGISTRAR_SECONDS)


class Registry:
    """Tracks the registered drivers.

    announce: reports the drivers to the API. It may raise ApiError. It raises VolumeError to reject a driver.
    """

    def __init__(
        self,
        client: Client,
        directory: Path,
        announce: Callable[[Mapping[str, Driver]], Awaitable[None]],
        changed: Callable[[], None],
    ) -> None:
        self._directory, self._announce, self._changed = directory, announce, changed
        self._client = client
        self.other_types: dict[str, PluginHandler] = {}
        self._registered: dict[Socket, Driver] = {}
        self._announcing = asyncio.Lock()
        self._is_stale = False  # the API may differ from the registered drivers

    @property
    def drivers(self) -> dict[str, Driver]:
        """Return the drivers by name. If a driver has two sockets, as in an update, the later registration wins."""
        return {driver.name: driver for driver in self._registered.values()}

    async def run(self, announced: bool) -> None:
        """Register and withdraw drivers as their sockets appear and disappear.

        announced: whether the API may still list drivers from an earlier run.
        """
        tasks = TaskSet("csi-registration")
        known: dict[Socket, asyncio.Task[None]] = {}
        self._registered.clear()
        self._is_stale |= announced
        try:
            while True:
                found = sockets(self._directory)
                for socket in known.keys() - found:
                    # Let a running announcement finish before cancelling the task. Otherwise the cancelled request
                    # could still reach the API after the driver was withdrawn.
                    async with self._announcing:
                        known.pop(socket).cancel()
                        self._is_stale |= self._registered.pop(socket, None) is not None
                for socket in found - known.keys():
                    known[socket] = tasks.spawn(self._register_with_retries(socket), socket.path.name)
                # Sleep before withdrawing, so that running drivers can register again after an agent restart.
                await asyncio.sleep(SCAN_SECONDS if self._is_stale else until_tick(SCAN_SECONDS))
                if self._is_stale:
                    await self._announce_registered()
        finally:
            await tasks.close()

    async def _announce_registered(self) -> None:
        try:
            async with self._announcing:
                await self._announce(self.drivers)
                self._is_stale = False
        except (ApiError, VolumeError) as error:
            log.warning("could not update the node's list of CSI drivers", extra={"error": error})

    async def _register_with_retries(self, socket: Socket) -> None:
        backoff = Backoff(RETRY_SECONDS_FIRST, RETRY_SECONDS_LAST)
        while True:
            try:
                await self._register(socket)
                break
            except (ApiError, VolumeError) as error:
                log.warning("could not register a plugin", extra={"socket": socket.path, "error": error})
            await asyncio.sleep(backoff.next())
        await self._refresh_limit_periodically(self._registered[socket].name)

    async def _refresh_limit_periodically(self, name: str) -> None:
        changed = Latch()
        sink = ObjectSink(lambda *_: changed.set())
        informer = Informer(self._client, CSI_DRIVERS, sink, field_selector=f"metadata.name={name}")
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(informer.run())
            while True:
                spec = sink.objects.get(("", name), {}).get("spec") or {}
                if not await changed.wait(spec.get("nodeAllocatableUpdatePeriodSeconds")):
                    await self.refresh_limit(name)

    async def refresh_limit(self, name: str) -> None:
        """Ask a driver how many volumes it can attach, and announce a change."""
        if (driver := self.drivers.get(name)) is None:
            return
        try:
            volumes_max = int((await driver.call("NodeGetInfo")).get("max_volumes_per_node", 0))
        except DriverError as error:
            log.warning("could not refresh a CSI driver's volume limit", extra={"driver": name, "error": error})
            return
        if volumes_max != driver.volumes_max:
            async with self._announcing:
                updated = replace(driver, volumes_max=volumes_max)
                self._registered = {key: updated if each is driver else each for key, each in self._registered.items()}
                self._is_stale = True
            await self._announce_registered()

    async def _register(self, socket: Socket) -> None:
        info = await call(socket.path, "GetInfo", {}, REGISTRAR_SECONDS)
        if handler := self.other_types.get(info.get("type", "")):
            await handler(socket.path, info)
            raise VolumeError("the plugin is not connected")
        try:
            driver = await _query_driver(socket.path, info)
            async with self._announcing:
                try:
                    await self._announce({**self.drivers, driver.name: driver})
                except ApiError:
                    self._is_stale = True  # some of the announcement's writes may have succeeded
                    raise
                self._registered[socket] = driver
        except (ApiError, VolumeError) as error:
            with suppress(DriverError):  # node-driver-registrar exits instead of responding
                await notify_plugin(socket.path, error)
            raise
        self._changed()
        log.info("registered a CSI driver", extra={"driver": driver.name, "socket": driver.socket})
        await notify_plugin(socket.path)


async def _query_driver(registration: Path, info: Mapping[str, Any]) -> Driver:
    name, versions = info.get("name", ""), info.get("supported_versions", [])
    if info.get("type") != "CSIPlugin":
        raise VolumeError(f'plugins of type "{info.get("type", "")}" are not supported')
    if not any(re.match(r"v?1\.[0-9]", version) for version in versions):
        raise VolumeError(f"CSI driver {name} supports the versions {', '.join(versions)}, but not 1.x")
    socket = plugin_endpoint(registration, info)
    node = await call(socket, "NodeGetInfo", {})
    if not node.get("node_id"):
        raise VolumeError(f"CSI driver {name} reports no node id")
    topology = node.get("accessible_topology", {}).get("segments", {})
    return Driver(name, socket, node["node_id"], int(node.get("max_volumes_per_node", 0)), topology)

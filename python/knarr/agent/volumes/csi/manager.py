"""The CSI volumes of a node. A volume is staged once, and published for each of its pods.

    in volumesInUse --> attached --> record --> NodeStageVolume --> NodePublishVolume
    NodeUnpublishVolume --> NodeUnstageVolume, after the last pod --> no record --> out of volumesInUse

Every step is recorded on disk before the driver is called, and every call can be repeated. So it is safe if the agent
or the driver dies at any point.
Source: pkg/kubelet/volumemanager, pkg/volume/csi.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from weakref import WeakValueDictionary

from knarr.client import ApiError
from knarr.client.protocol import Client
from knarr.client.resources import NODES, VOLUME_ATTACHMENTS
from knarr.conventions.csi_names import attachment_name, unique_volume_name
from knarr.kits.tasks import Latch, TaskSet, report_healthy

from ...host import mounts
from ..disk_queue import in_disk_thread
from ..errors import AttachLimitExceeded, DriverError, VolumeError
from . import records
from .driver import Driver
from .node_info import NODE_IDS, announce
from .records import Record
from .registry import PluginHandler, Registry

DRIVER_SECONDS = 5.0
"""How long a pod waits for its driver's registration before that is reported as a failure."""
ATTACH_SECONDS = 120.0
RESOURCE_EXHAUSTED = 8  # a status code of gRPC

Request = Mapping[str, Any]


class CsiManager:
    """Stages and publishes volumes. Drivers see `root` as kubelet's directory, and `pods_dir` as `root/pods`."""

    def __init__(self, client: Client, node_name: str, root: Path, pods_dir: Path) -> None:
        self.client, self.node_name, self.root = client, node_name, root
        self._pods_dir = pods_dir
        self._records = {record.key: record for record in records.read_all(pods_dir)}
        self._pod_attachments: dict[str, set[str]] = {}  # the attachments that each pod has requested, by uid
        self._staged: set[Path] = set()  # the staging paths for which NodeStageVolume has succeeded
        self._locks: WeakValueDictionary[tuple[str, str], asyncio.Lock] = WeakValueDictionary()
        self._operations = TaskSet("csi")
        self._running: dict[asyncio.Task[Any], str] = {}  # the pod uid of each operation
        self._node: Mapping[str, Any] = {"metadata": {}}
        self._reporting = asyncio.Lock()
        self._usage_changed = Latch()
        self._state_changed = asyncio.Event()
        self._registry = Registry(
            client, root / "plugins_registry", partial(announce, client, node_name), self._wake_waiters
        )

    async def close(self) -> None:
        await self._operations.close()

    # The Node and its drivers

    def on_update(self, node: Mapping[str, Any]) -> None:
        if int(node["metadata"].get("resourceVersion", 0)) >= int(self._node["metadata"].get("resourceVersion", 0)):
            self._node = node
            self._usage_changed.set()
            self._wake_waiters()

    def add_plugin_type(self, name: str, handler: PluginHandler) -> None:
        """Register a handler for another type of plugin that shares `plugins_registry` with CSI drivers."""
        self._registry.other_types[name] = handler

    async def run_registration(self) -> None:
        for name in ("plugins", "plugins_registry"):
            (self.root / name).mkdir(records.DIRECTORY_MODE, parents=True, exist_ok=True)
        await self._registry.run(announced=NODE_IDS in (self._node["metadata"].get("annotations") or {}))

    async def run_reports(self) -> None:
        """Keep the Node's `volumesInUse` up to date."""
        while True:
            if self._volumes_in_use() != self._node_status_list("volumesInUse"):
                await self._report_volumes_in_use()
            report_healthy()
            await self._usage_changed.wait()

    def registered(self, name: str) -> Driver | None:
        return self._registry.drivers.get(name)

    async def driver(self, name: str) -> Driver:
        """Return a driver, waiting up to DRIVER_SECONDS for its registration. Raises VolumeError."""
        await self._wait_until(lambda: self.registered(name) is not None, DRIVER_SECONDS)
        if (driver := self.registered(name)) is None:
            raise VolumeError(f"driver name {name} not found in the list of registered CSI drivers")
        return driver

    def _node_status_list(self, field: str) -> list[Any]:
        return (self._node.get("status") or {}).get(field) or []

    def _volumes_in_use(self) -> list[str]:
        recorded = {unique_volume_name(*record.volume) for record in self._records.values() if record.attached}
        return sorted(recorded.union(*self._pod_attachments.values()))

    async def _report_volumes_in_use(self) -> None:
        async with self._reporting:
            body = {"status": {"volumesInUse": self._volumes_in_use() or None}}
            self.on_update(await self.client.patch(NODES, self.node_name, body, subresource="status"))

    def _wake_waiters(self) -> None:
        self._state_changed.set()
        self._state_changed = asyncio.Event()

    async def _wait_until(self, condition: Callable[[], bool], seconds: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not condition():
                    await self._state_changed.wait()

    # Volumes

    async def wait_for_attachment(self, record: Record) -> dict[str, str]:
        """Wait until the volume is attached, and return its publish context. The volume stays attached until `release`.
        Raises VolumeError."""
        name = unique_volume_name(*record.volume)
        self._pod_attachments.setdefault(record.pod_uid, set()).add(name)

        def is_listed() -> bool:
            return any(entry["name"] == name for entry in self._node_status_list("volumesAttached"))

        try:
            await self._report_volumes_in_use()
            await self._wait_until(is_listed, ATTACH_SECONDS)
            if not is_listed():
                raise VolumeError("the volume is not attached to this node yet")
            attachment = await self.client.get(VOLUME_ATTACHMENTS, attachment_name(*record.volume, self.node_name))
        except ApiError as error:
            raise VolumeError(f"cannot confirm that the volume is attached: {error}") from None
        status = attachment.get("status") or {}
        if attachment["metadata"].get("deletionTimestamp") or not status.get("attached"):
            raise VolumeError("the volume is being detached from this node")
        return dict(status.get("attachmentMetadata") or {})

    async def check_attach_limit(self, record: Record) -> None:
        """If the driver has no room for the volume, refresh the driver's limit and raise AttachLimitExceeded."""
        with suppress(ApiError):  # The caller reports that the volume is not attached.
            attachment = await self.client.get(VOLUME_ATTACHMENTS, attachment_name(*record.volume, self.node_name))
            error = (attachment.get("status") or {}).get("attachError") or {}
            if error.get("errorCode") == RESOURCE_EXHAUSTED:
                await self._registry.refresh_limit(record.driver)
                raise AttachLimitExceeded(error.get("message", ""))

    async def publish(self, record: Record, driver: Driver, stage: Request | None, publish: Request) -> None:
        """Stage and publish a volume with the given requests. Raises VolumeError, OSError."""
        await self.exclusively(record, partial(self._publish, record, driver, stage, publish))

    def has_volumes(self, pod_uid: str) -> bool:
        return pod_uid in self._pod_attachments or pod_uid in self._running.values() or bool(self._records_of(pod_uid))

    async def release(self, pod_uid: str) -> None:
        """Unpublish and unstage the volumes of a pod whose containers have ended. Raises VolumeError, OSError."""
        if running := [task for task, uid in self._running.items() if uid == pod_uid]:
            await asyncio.wait(running)
        self._pod_attachments.pop(pod_uid, None)
        self._usage_changed.set()
        for directory in ("volume-subpaths", "volume-shared"):  # these bind mounts would keep the devices busy
            await in_disk_thread(partial(mounts.unmount_below, self._pods_dir / pod_uid / directory))
        work = (self.exclusively(record, partial(self._unpublish, record.key)) for record in self._records_of(pod_uid))
        for result in await asyncio.gather(*work, return_exceptions=True):
            if result is not None:
                raise result

    async def exclusively(self, record: Record, operation: Callable[[], Awaitable[object]]) -> None:
        """Run an operation under the volume's lock. The operation continues even if the caller is cancelled.
        Otherwise a later call could overtake it in the driver."""
        lock = self._locks.setdefault(record.volume, asyncio.Lock())

        async def run() -> Exception | None:
            async with lock:
                try:
                    await operation()
                except (VolumeError, OSError) as error:
                    return error
            return None

        task = self._operations.spawn(run(), record.name)
        self._running[task] = record.pod_uid
        task.add_done_callback(self._running.pop)
        if (error := await asyncio.shield(task)) is not None:
            raise error

    def _records_of(self, pod_uid: str) -> list[Record]:
        return [record for record in self._records.values() if record.pod_uid == pod_uid]

    async def _save_record(self, record: Record) -> Record:
        if self._records.get(record.key) != record:
            await in_disk_thread(partial(records.write, self._pods_dir, record))
            self._records[record.key] = record
        return record

    async def _publish(self, record: Record, driver: Driver, stage: Request | None, publish: Request) -> None:
        before = self._records.get(record.key, record)
        if before.volume != record.volume:
            raise VolumeError(f'the pod has two CSI volumes with the name "{record.name}"')
        record = await self._save_record(replace(record, published=before.published))
        if stage is not None and record.staging is not None and record.staging not in self._staged:
            await self._stage(record.staging, driver, stage)
            self._staged.add(record.staging)
        await in_disk_thread(partial(record.target.parent.mkdir, records.DIRECTORY_MODE, parents=True, exist_ok=True))
        await self._save_record(replace(record, published=True))
        try:
            await driver.call("NodePublishVolume", **publish)
        except DriverError as error:
            # Reset `published`: some drivers reject NodeUnpublishVolume for a volume that they never published.
            if error.is_final and not before.published and not mounts.is_mounted(record.target):
                await self._save_record(record)
            raise

    async def _stage(self, staging: Path, driver: Driver, request: Request) -> None:
        is_new = not await in_disk_thread(partial(records.exists, staging))
        if is_new:
            await in_disk_thread(partial(staging.mkdir, records.DIRECTORY_MODE, parents=True))
        try:
            await driver.call("NodeStageVolume", **request)
        except DriverError as error:
            if error.is_final and is_new and not mounts.is_mounted(staging):
                await in_disk_thread(partial(records.remove_mount_point, staging))
            raise

    async def _unpublish(self, key: tuple[str, str]) -> None:
        if (record := self._records.get(key)) is None:
            return
        if record.published:
            driver = await self.driver(record.driver)
            await driver.call("NodeUnpublishVolume", volume_id=record.handle, target_path=str(record.target))
            record = await self._save_record(replace(record, published=False))
        await in_disk_thread(partial(records.remove_mount_point, record.target))
        is_shared = any(other.staging == record.staging and other.key != key for other in self._records.values())
        if record.staging and not is_shared and await in_disk_thread(partial(records.exists, record.staging)):
            driver = await self.driver(record.driver)
            self._staged.discard(record.staging)
            await driver.call("NodeUnstageVolume", volume_id=record.handle, staging_target_path=str(record.staging))
            await in_disk_thread(partial(records.remove_mount_point, record.staging))
        await in_disk_thread(partial(records.remove, self._pods_dir, record))
        del self._records[key]
        self._usage_changed.set()

"""image: the files of an image, read-only.

The agent mounts them itself, because containerd 1.x and Docker cannot. The image is pulled when the first container
that mounts it starts, and the pod keeps that version for its whole life.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any

from knarr.kits.system.paths import write_atomic

from .. import metrics
from ..errors import AgentError, ImageMissing
from ..host import mounts
from ..images.pull import RecordEvent
from ..images.unpacked import DIRECTORY, read_image_id
from .base import Context, Volume
from .disk_queue import DiskQueue
from .errors import ImageMountError, VolumeError

if TYPE_CHECKING:
    from ..pods import v1

Pull = Callable[["v1.Container", RecordEvent], Awaitable[tuple[str, object]]]
"""Pulls an `image` by its `imagePullPolicy`. The result begins with the image's id. Raises ImageError."""


class ImageVolume(Volume):
    read_only, managed = True, False

    def __init__(self, name: str, spec: Mapping[str, Any], context: Context) -> None:
        if context.images is None:
            raise VolumeError("no volume plugin matched: image")
        self._images, self._context = context.images, context
        self._request: v1.Container = {
            "image": spec.get("reference", ""),
            "imagePullPolicy": spec.get("pullPolicy", ""),
        }
        self._id_file = context.pod_dir / DIRECTORY / name
        self._mounting = asyncio.Lock()
        self.path = context.directory("image", name)
        self.image_id = ""

    def setup(self) -> None:
        self.image_id = read_image_id(self._id_file)

    async def mount(self, pull: Pull, disk: DiskQueue) -> None:
        """Pull and mount the image, unless it is mounted. Raises ImageError, ImageMountError."""
        metrics.IMAGE_VOLUMES_REQUESTED.increment()
        try:
            async with self._mounting:
                if not await disk.run(partial(mounts.is_mount_point, self.path)):
                    source = await self._unpack(pull, disk)
                    await disk.run(partial(mounts.mount_read_only, source, self.path))
        except (AgentError, OSError) as error:
            metrics.IMAGE_VOLUMES_FAILED.increment()
            raise ImageMountError(self.path.name, error.message if isinstance(error, AgentError) else error) from None
        metrics.IMAGE_VOLUMES_MOUNTED.increment()

    async def _unpack(self, pull: Pull, disk: DiskQueue) -> mounts.MountSource:
        if not self.image_id:
            image_id, _ = await pull(self._request, self._record_event)
            await disk.run(partial(self._save_id, image_id))
        try:
            return await self._images.acquire(self.image_id)
        except ImageMissing:
            await disk.run(partial(self._save_id, ""))  # The next attempt pulls again.
            raise

    def _save_id(self, image_id: str) -> None:
        self._id_file.parent.mkdir(parents=True, exist_ok=True)
        write_atomic(self._id_file, image_id.encode())
        self.image_id = image_id

    def _record_event(self, kind: str, reason: str, message: str) -> None:
        (self._context.warn if kind == "Warning" else self._context.inform)(reason, message)

"""Fills a container's empty volumes with files from its image or from the previous pod, if the pod asks for that."""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING
from weakref import WeakValueDictionary

from knarr.conventions.docker_habits import FILL_VOLUMES
from knarr.kits.system.paths import write_atomic

from ..errors import AgentError
from ..host import mounts
from ..images.unpacked import DIRECTORY
from ..pods.env import ConfigError
from . import handover
from .base import Context, Volume
from .claim import Claim
from .disk_queue import DiskQueue
from .empty_dir import EmptyDir
from .errors import VolumeError
lazy from . import filling

if TYPE_CHECKING:
    from ..pods import v1

_LOCKS: WeakValueDictionary[Path, asyncio.Lock] = WeakValueDictionary()  # Two pods may share a new volume.


async def fill_volumes(
    context: Context, volumes: Mapping[str, Volume], container: v1.Container, image_id: str, disk: DiskQueue
) -> None:
    """Copy the image's files into the volumes that the pod asks to fill.

    volumes: the volumes that are ready. Raises ConfigError.
    """
    wanted = (context.pod["metadata"].get("annotations") or {}).get(FILL_VOLUMES)
    if not wanted or not context.mounts:
        return
    for mount in container.get("volumeMounts") or ():
        name = mount["name"]
        volume = volumes.get(name)
        is_whole = not (mount.get("subPath") or mount.get("subPathExpr"))
        if name in wanted.split(",") and is_whole and isinstance(volume, Claim | EmptyDir) and not volume.read_only:
            try:
                await _fill(context, volume, mount["mountPath"], container["name"], image_id, disk)
            except (AgentError, VolumeError, OSError) as error:
                cause = error.message if isinstance(error, AgentError) else error
                raise ConfigError(f'cannot fill volume "{name}" from the image: {cause}') from None


async def _fill(
    context: Context, volume: Claim | EmptyDir, mount_path: str, container: str, image_id: str, disk: DiskQueue
) -> None:
    if isinstance(volume, Claim):
        await disk.run(volume.verify)
    path = await disk.run(volume.path.resolve)
    async with _LOCKS.setdefault(path, asyncio.Lock()):
        if isinstance(volume, Claim) and (uid := (volume.source.get("claimRef") or {}).get("uid")):
            entry = handover.handovers_directory(context.pod_dir.parent) / context.pod["metadata"]["namespace"] / uid
            await disk.run(partial(handover.take_over, path, entry))
        if context.images is None or not await disk.run(partial(filling.needs_filling, path)):
            return
        # Mark the image as in use, as an image volume does. The file's name cannot collide with a volume's name,
        # because volume names have no dots.
        id_file = context.pod_dir / DIRECTORY / f"{container}.filling"
        image = context.directory("image", id_file.name)

        def keep_image() -> None:
            id_file.parent.mkdir(parents=True, exist_ok=True)
            write_atomic(id_file, image_id.encode())

        def release_image() -> None:
            with suppress(FileNotFoundError):
                if mounts.is_mount_point(image):
                    mounts.unmount(str(image))
                image.rmdir()
            id_file.unlink(missing_ok=True)

        await disk.run(release_image)  # Release what a crash has left behind.
        await disk.run(keep_image)
        try:
            source = await context.images.acquire(image_id)
            await disk.run(partial(mounts.mount_read_only, source, image))
            await disk.run(partial(filling.fill, path, image, mount_path))
        finally:
            await disk.run(release_image)

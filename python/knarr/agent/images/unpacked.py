"""The unpacked images that pods mount as volumes. Their files stay even if the image is removed from the runtime.

    agent/pods/UID/image-volumes/VOLUME    a file with the id of the volume's image
    agent/image-volumes/DIGEST/            exists while the store keeps the image's files

The pod's file is written before the image is unpacked, and is removed with the pod's directory. So the file and the
image's directory stay correct across a crash or reboot.
"""

import asyncio
import logging
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from weakref import WeakValueDictionary

from knarr.kits import tree
from knarr.kits.system.paths import make_directory
from knarr.kits.system.presence import glob

from ..config import AgentConfig
from ..errors import AgentError
from ..host.files import read_or_empty
from ..host.mounts import MountSource, is_mount_point
from ..pools import slots
lazy from .store import ImageStore, store_of

log = logging.getLogger(__name__)

DIRECTORY = "image-volumes"


def read_image_id(file: Path) -> str:
    """The id in a pod's file, or "" if the file is missing or damaged."""
    text = read_or_empty(file)
    return text if re.fullmatch(r"\w+:[0-9a-f]{64,}", text) else ""


def _digest(image_id: str) -> str:
    """The id without `sha256:`, because a colon separates paths in mount options."""
    return image_id.rpartition(":")[2]


class UnpackedImages:
    def __init__(self, config: AgentConfig) -> None:
        self._config = config
        self._directory = config.data_dir.resolve() / "agent" / DIRECTORY
        self._locks: WeakValueDictionary[Path, asyncio.Lock] = WeakValueDictionary()
        self._slots = slots(2)

    async def acquire(self, image_id: str) -> MountSource:
        """Unpack an image unless it is unpacked already. A pod's file must contain the image's id before this call.
        Raises AgentError, OSError."""
        directory = self._directory / _digest(image_id)
        async with self._slots.hold(), self._locked_store(directory) as store:
            await asyncio.to_thread(make_directory, directory)
            return await store.unpack(image_id, directory)

    async def prune(self) -> set[str]:
        """Release the images that no pod uses. Returns the ids of those in use."""
        directories = list(glob(self._directory, "*"))
        used = await asyncio.to_thread(self._images_in_use) if directories else set()
        for directory in directories:
            if directory.name not in map(_digest, used) and directory not in self._locks:
                async with self._locked_store(directory) as store:
                    # Check again: a pod may have mounted this image while another image was being released.
                    if not await asyncio.to_thread(self._may_be_mounted, directory):
                        await _release(store, directory)
        return used

    def _may_be_mounted(self, directory: Path) -> bool:
        """Whether a pod may be using this directory's image. If the id file of a mounted volume is lost, that volume
        could use any image."""
        for pod in glob(self._config.pods_dir, "*"):
            with suppress(FileNotFoundError):  # The pod is being removed.
                for volume in glob(pod, "volumes/kubernetes.io~image/*"):
                    if not read_image_id(pod / DIRECTORY / volume.name) and is_mount_point(volume):
                        return True
        return directory.name in map(_digest, self._images_in_use())

    def _images_in_use(self) -> set[str]:
        ids = set()
        for pod in glob(self._config.pods_dir, "*"):
            with suppress(FileNotFoundError):  # The pod is being removed.
                ids |= {path.read_text(errors="replace") for path in glob(pod / DIRECTORY, "[!.]*")}
        return ids

    async def release_all(self) -> None:
        """Release all images, after the node's containers have been removed."""
        for directory in list(glob(self._directory, "*")):
            async with self._locked_store(directory) as store:
                await _release(store, directory)

    @asynccontextmanager
    async def _locked_store(self, directory: Path) -> AsyncIterator[ImageStore]:
        async with self._locks.setdefault(directory, asyncio.Lock()):
            store = store_of(self._config)
            try:
                yield store
            finally:
                await store.close()


async def _release(store: ImageStore, directory: Path) -> None:
    try:
        await store.release(directory)
        await asyncio.to_thread(tree.remove, directory)
    except (AgentError, OSError) as error:
        log.warning("could not release the image of a volume", extra={"path": directory, "error": error})

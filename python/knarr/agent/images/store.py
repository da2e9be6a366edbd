"""One interface to the image stores of containerd and Docker Engine, for the agent and `knarr image`.

An image has two digests: that of its manifest and that of its configuration. Docker's id is the manifest digest if
Docker uses containerd's image store, else the config digest. The cluster's list (`image_list.py`) may have either.

Without containerd's image store, Docker forgets the digest of a manifest. So containerd nodes cannot fetch such an
image from a Docker node.
"""

import asyncio
import contextlib
import json
import re
import tempfile
import threading
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from pathlib import Path
from typing import IO, Any, Protocol

from knarr.containerd import ArchiveError, Client, Error, NoSpace, NotFound
from knarr.containerd.archive import SCRATCH_DIR, Archive, read
from knarr.containerd.images import chain_ids, read_blob, tag
from knarr.containerd.layout import repack
from knarr.kits import tree
from knarr.kits.system.paths import short_id, sync_directory
from knarr.kits.system.presence import exists

from ..config import AgentConfig
from ..daemons.containerd import NAMESPACE, Containerd
from ..errors import AgentError, ImageMissing
from ..host.mounts import MountSource
from ..pools import threads
from ..runtime import RuntimeCallError, ignore_not_found
from ..runtime.cri import CALL_SECONDS, CriRuntime
from ..runtime.disk import flush_images
from ..runtime.docker import convert
from ..runtime.docker.engine import Engine, has_containerd_store, quote_image_name
from ..runtime.docker.pulled_images import PulledImages
lazy from . import layers  # loads `tarfile`

CHUNK_BYTES = 1 << 20
ARCHIVE_SECONDS, ARCHIVE_BYTES_PER_SECOND_MIN = 300.0, 200_000
EXPORT_STALL_SECONDS = 3600.0
"""The timeout is long, because Docker assembles a whole archive before it sends the first byte."""
_ROOT = "root"
UNPACK_THREADS = threads(1, "image-layers")
Progress = Callable[[int], None]
"""Called with the number of bytes sent so far."""


class ImageStore(Protocol):
    """A runtime's image storage. Every method may raise AgentError."""

    async def load(self, archive: Path, progress: Progress = lambda _count: None) -> dict[str, str]:
        """Load all images of an archive. Returns their digests by name. A failed load leaves nothing behind."""

    async def present(self) -> Mapping[str, str]:
        """The digests of all images by name."""

    async def image_id(self, name: str) -> str:
        """The runtime's id of an image."""

    async def pulled_digest(self, name: str) -> str:
        """The digest that a tag had in its registry when it was pulled. It may be any text for other images."""

    async def can_load_digests(self) -> bool:
        """Whether an image can be loaded under the name REPOSITORY@DIGEST."""

    async def image_config(self, image_id: str) -> Mapping[str, Any]:
        """The `config` of an image, as in OCI's image specification, with Docker's additions."""

    async def volume_directories(self, container_id: str) -> dict[str, Path]:
        """The directories that the runtime has made for an image's VOLUMEs, by their paths in the container."""

    async def tag(self, name: str, new_name: str) -> None:
        """Give an image one more name."""

    async def remove(self, name: str) -> None:
        """Remove a name of an image. Containers that use it keep running."""

    async def remove_unnamed(self, image_id: str) -> bool:
        """Free the space of an image, unless it has a name. Returns False if a container still uses it."""

    def export(self, name: str) -> AsyncIterator[bytes]:
        """Stream an image as an archive."""

    async def unpack(self, image_id: str, directory: Path) -> MountSource:
        """Keep an image's files until `release`, and return how to mount them. Repeating the call is harmless.
        `directory` identifies the unpacked image, and the store may write into it. Raises ImageMissing, OSError."""

    async def release(self, directory: Path) -> None:
        """Undo `unpack`. The caller then removes the directory."""

    async def close(self) -> None: ...


class ContainerdStore:
    """The images in containerd's namespace `k8s.io`. `snapshotter` defaults to the CRI's snapshotter.

    scratch_dir: where a compressed archive is unpacked.
    """

    def __init__(self, endpoint: str, snapshotter: str = "", scratch_dir: Path = SCRATCH_DIR) -> None:
        self._scratch_dir = scratch_dir
        self._client = Client(endpoint, NAMESPACE, snapshotter)
        self._runtime = CriRuntime(endpoint)

    async def load(self, archive: Path, progress: Progress = lambda _count: None) -> dict[str, str]:
        async with _runtime_call("containerd", await _load_timeout_seconds(archive)):
            self._client.snapshotter = self._client.snapshotter or await self._cri_snapshotter()
            images = await self._client.load(archive, progress, scratch_dir=self._scratch_dir)
            await self._runtime.flush_images()
            return {image.name: image.digest for image in images}

    async def _cri_snapshotter(self) -> str:
        """Read the snapshotter from the name of the CRI's image directory, or fall back to overlayfs. If that guess is
        wrong, the only cost is that an image is unpacked twice."""
        filesystem = await self._runtime.image_filesystem()
        match = re.search(r"/io\.containerd\.snapshotter\.v1\.([^/]+)$", filesystem.mountpoint if filesystem else "")
        return match[1] if match else "overlayfs"

    async def tag(self, name: str, new_name: str) -> None:
        async with _runtime_call("containerd"):
            await tag(self._client, name, new_name)

    async def present(self) -> Mapping[str, str]:
        async with _runtime_call("containerd"):
            return {image.name: image.target.digest for image in (await self._client.images.list()).images}

    async def image_id(self, name: str) -> str:
        async with _runtime_call("containerd"):
            return (await self._client.image(name)).id

    async def pulled_digest(self, name: str) -> str:
        async with _runtime_call("containerd"):
            return (await self._client.images.get(name=name)).image.target.digest

    async def can_load_digests(self) -> bool:
        return True

    async def image_config(self, image_id: str) -> Mapping[str, Any]:
        async with _runtime_call("containerd"):
            return json.loads(await read_blob(self._client, image_id)).get("config") or {}

    async def volume_directories(self, container_id: str) -> dict[str, Path]:
        async with _runtime_call("containerd"):
            spec = json.loads((await self._client.containers.get(id=container_id)).container.spec.value)
        sources = {each["destination"]: Path(each.get("source", "")) for each in spec.get("mounts") or ()}
        return {path: each for path, each in sources.items() if each.match(f"containers/{container_id}/volumes/*")}

    async def remove(self, name: str) -> None:
        async with _runtime_call("containerd"):
            with contextlib.suppress(NotFound):
                await self._client.images.delete(name=name, sync=True)

    async def remove_unnamed(self, image_id: str) -> bool:
        """Remove an unused image whose only name is its id.

        The CRI adds the id as a name. While that name exists, the image's layers stay on disk.
        """
        digests = await self.present()
        if image_id not in digests or list(digests.values()).count(digests[image_id]) > 1:
            return True
        with _convert_errors("containerd"):
            if any(image_id in (each.image, each.image_ref) for each in await self._runtime.containers()):
                return False
        await self.remove(image_id)
        return True

    async def export(self, name: str) -> AsyncIterator[bytes]:
        with _convert_errors("containerd"):
            async for piece in self._client.export(name):
                yield piece

    async def unpack(self, image_id: str, directory: Path) -> MountSource:
        """Make a read-only view of the image's snapshot. Nothing is copied."""
        snapshots = self._client.snapshots
        key = _view_key(directory)
        async with _runtime_call("containerd"):
            if (name := (await self._runtime.info()).name) != "containerd":
                raise AgentError(f"image volumes need containerd or Docker, and this node has {name}")
            snapshotter = await self._cri_snapshotter()
            try:
                mounts = (await snapshots.mounts(snapshotter=snapshotter, key=key)).mounts
            except NotFound:
                parent = await self._top_snapshot(image_id)
                labels = {"containerd.io/gc.root": "knarr"}
                mounts = (await snapshots.view(snapshotter=snapshotter, key=key, parent=parent, labels=labels)).mounts
        if len(mounts) != 1:
            raise AgentError(f"image volumes do not work with the snapshotter {snapshotter}")
        return MountSource(mounts[0].type, mounts[0].source, tuple(mounts[0].options))

    async def _top_snapshot(self, image_id: str) -> str:
        try:
            config = json.loads(await read_blob(self._client, image_id))
        except NotFound:
            raise ImageMissing(f"containerd has no image {image_id}") from None
        if not (chain := chain_ids((config.get("rootfs") or {}).get("diff_ids") or ())):
            raise AgentError(f"{image_id} is not a container image with layers")
        return chain[-1]

    async def release(self, directory: Path) -> None:
        async with _runtime_call("containerd"):
            if (await self._runtime.info()).name == "containerd":
                with contextlib.suppress(NotFound):
                    await self._client.snapshots.remove(
                        snapshotter=await self._cri_snapshotter(), key=_view_key(directory)
                    )

    async def close(self) -> None:
        await self._client.__aexit__()
        await self._runtime.close()


class DockerStore:
    """The images of a Docker Engine. They may also be used outside of the cluster.

    pulled: the node's records, if the Engine is the node's runtime.
    scratch_dir: where a compressed archive is unpacked.
    """

    def __init__(self, engine: Engine, pulled: PulledImages | None = None, scratch_dir: Path = SCRATCH_DIR) -> None:
        self._engine = engine
        self._pulled = pulled
        self._scratch_dir = scratch_dir

    async def load(self, archive: Path, progress: Progress = lambda _count: None) -> dict[str, str]:
        """Parse the archive first, and send Docker only the images that the parser accepts. Docker itself does not
        check an image's architecture."""
        async with _runtime_call("Docker", await _load_timeout_seconds(archive)):
            with await asyncio.to_thread(read, archive, scratch_dir=self._scratch_dir) as parsed:
                await self._engine.complete("/images/load", {"quiet": "1"}, _read_with_progress(parsed, progress))
            await self._engine.flush_images()
            ids = {image.name: await self.image_id(image.name) for image in parsed.images}
        for name, image_id in ids.items():
            if "@" in name and self._pulled is not None:  # A copy of a pulled image is removed like the original.
                self._pulled.add(image_id)
        return ids

    async def pulled_digest(self, name: str) -> str:
        return "" if self._pulled is None else self._pulled.digest_of(name)

    async def can_load_digests(self) -> bool:
        with _convert_errors("Docker"):
            return has_containerd_store(await self._engine.call("GET", "/info"))

    async def tag(self, name: str, new_name: str) -> None:
        with _convert_errors("Docker"):
            await self._engine.tag(name, new_name)

    async def present(self) -> Mapping[str, str]:
        with _convert_errors("Docker"):
            images = [convert.image(each, False) for each in await self._engine.call("GET", "/images/json")]
            return {tag: image.id for image in images for tag in image.tags}

    async def image_id(self, name: str) -> str:
        with _convert_errors("Docker"), ignore_not_found():
            return str((await self._engine.call("GET", f"/images/{quote_image_name(name)}/json"))["Id"])
        raise ImageMissing(f"Docker has no image {name}", "`docker images` shows them")

    async def image_config(self, image_id: str) -> Mapping[str, Any]:
        with _convert_errors("Docker"):
            return (await self._engine.describe_image(image_id)).get("Config") or {}

    async def volume_directories(self, container_id: str) -> dict[str, Path]:
        with _convert_errors("Docker"):
            mounts = (await self._engine.call("GET", f"/containers/{container_id}/json")).get("Mounts") or ()
        return {each["Destination"]: Path(each["Source"]) for each in mounts if each.get("Type") == "volume"}

    async def remove(self, name: str) -> None:
        with _convert_errors("Docker"), ignore_not_found():
            await self._engine.call("DELETE", f"/images/{quote_image_name(name)}")

    async def remove_unnamed(self, image_id: str) -> bool:
        """Delete an unused image that has no name. Docker deletes an image when its last name is removed, but not when
        that name moves to another image."""
        with _convert_errors("Docker"), ignore_not_found():
            image = convert.image(await self._engine.call("GET", f"/images/{image_id}/json"), False)
            if image.tags or image.digests:
                return True
            if await self._engine.call("GET", "/containers/json", {"all": "1", "filters": {"ancestor": [image_id]}}):
                return False
            await self._engine.call("DELETE", f"/images/{image_id}")
        return True

    async def export(self, name: str) -> AsyncIterator[bytes]:
        with _convert_errors("Docker"):
            async for piece in self._engine.stream(
                "GET", f"/images/{quote_image_name(name)}/get", stall_seconds=EXPORT_STALL_SECONDS
            ):
                yield piece

    async def unpack(self, image_id: str, directory: Path) -> MountSource:
        """Copy the image's files out of Docker. Otherwise `docker system prune` could delete files that a pod uses."""
        root = directory / _ROOT
        if not exists(root):
            await self.image_id(image_id)  # raises ImageMissing
            scratch = await asyncio.to_thread(_new_scratch_directory, directory)
            cancelled = threading.Event()
            with tempfile.TemporaryFile(dir=scratch) as archive:
                is_flat = await self._write_files(image_id, archive)
                try:
                    loop = asyncio.get_running_loop()
                    await loop.run_in_executor(
                        UNPACK_THREADS, layers.unpack, archive, scratch / _ROOT, cancelled, is_flat
                    )
                except OSError:
                    await asyncio.to_thread(tree.remove, scratch)
                    raise
                finally:
                    cancelled.set()
            await asyncio.to_thread(flush_images, str(scratch))
            (scratch / _ROOT).rename(root)
        return MountSource("bind", str(root))

    async def _write_files(self, image_id: str, archive: IO[bytes]) -> bool:
        """Write an image's archive. Docker cannot export an image that it describes as empty, so the archive then has
        the files of a container instead. Returns True in that case."""
        with _convert_errors("Docker"):
            is_flat = (await self._engine.call("GET", f"/images/{image_id}/json")).get("Architecture") == ""
            async with contextlib.AsyncExitStack() as stack:
                pieces = self.export(image_id)
                if is_flat:
                    container = await stack.enter_async_context(self._engine.unstarted_container(image_id))
                    pieces = self._engine.stream(
                        "GET", f"/containers/{container}/export", stall_seconds=EXPORT_STALL_SECONDS
                    )
                async for piece in pieces:
                    await asyncio.to_thread(archive.write, piece)
        return bool(is_flat)

    async def release(self, directory: Path) -> None:
        """Rename the copy before the caller removes it, so that a half-removed copy is never mistaken for the image."""
        with contextlib.suppress(FileNotFoundError):
            (directory / _ROOT).rename(directory / "released")
        await asyncio.to_thread(sync_directory, directory)

    async def close(self) -> None:
        await self._engine.close()


def _view_key(directory: Path) -> str:
    return f"knarr-volume-{short_id(str(directory.parent))}-{directory.name}"


def _new_scratch_directory(directory: Path) -> Path:
    """Create a scratch directory, and remove those of earlier attempts. Each attempt gets a new directory name, because
    a cancelled attempt may still be writing."""
    for leftover in directory.iterdir():
        tree.remove(leftover)
    return Path(tempfile.mkdtemp(dir=directory))


def store_of(config: AgentConfig) -> ImageStore:
    if config.runtime == "docker":
        return DockerStore(
            Engine(config.docker_endpoint), PulledImages(config.data_dir / "agent" / "docker"), config.data_dir
        )
    return ContainerdStore(config.cri_endpoint or Containerd(config).endpoint, scratch_dir=config.data_dir)


def archive_timeout_seconds(size: int) -> float:
    """How long a runtime may take to unpack or to assemble an archive of `size` bytes. The limit is for the whole
    operation, because runtimes report no progress."""
    return ARCHIVE_SECONDS + size / ARCHIVE_BYTES_PER_SECOND_MIN


async def _load_timeout_seconds(archive: Path) -> float:
    return archive_timeout_seconds((await asyncio.to_thread(archive.stat)).st_size)


async def _read_with_progress(archive: Archive, progress: Progress) -> AsyncIterator[bytes]:
    count = 0
    for piece in repack(archive, archive.images, CHUNK_BYTES):
        yield piece
        count += len(piece)
        progress(count)


@contextlib.asynccontextmanager
async def _runtime_call(runtime_name: str, seconds: float = CALL_SECONDS) -> AsyncIterator[None]:
    """Apply a timeout to the block's runtime calls, and convert their errors to AgentError."""
    try:
        with _convert_errors(runtime_name):
            async with asyncio.timeout(seconds):
                yield
    except TimeoutError:
        raise AgentError(f"{runtime_name} did not finish within {seconds:.0f} s", "see its log") from None


@contextlib.contextmanager
def _convert_errors(runtime_name: str) -> Iterator[None]:
    """Convert the errors of containerd and Docker to AgentError."""
    try:
        yield
    except ArchiveError as error:
        raise AgentError(str(error), error.hint) from None
    except (Error, RuntimeCallError) as error:
        if isinstance(error, Error) and error.code == "Unimplemented":
            message = "images can only be loaded into containerd and Docker, and this node has another runtime"
            raise AgentError(message, "push the image to a registry") from None
        if isinstance(error, NoSpace) or "no space left on device" in str(error):
            hint = "free some space, for example with `knarr image prune`"
            raise AgentError(f"the disk of {runtime_name} is full; nothing was loaded", hint) from None
        raise AgentError(f"{runtime_name} refuses it: {error}", "see `knarr status`") from None

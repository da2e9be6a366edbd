"""`Client`: a connection to containerd, with its services, images and containers."""

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from knarr._arguments import check_flag, check_mapping, check_text, read_list

from . import images
from .archive import SCRATCH_DIR
from .connection import Connection
from .containers import Container, check_env, create
from .images import Image


class Client(Connection):
    """A client of the containerd at `endpoint`. `async with Client(namespace="demo") as client: ...`

    namespace: the containerd namespace; Kubernetes uses `k8s.io`. snapshotter: the plugin that unpacks images. Each
    service of containerd's API is an attribute with typed methods, such as `client.images.list()`. Failed calls raise
    `Error`.
    """

    # Images

    async def load(
        self,
        archive: Path | str,
        progress: Callable[[int], None] = lambda _count: None,
        *,
        scratch_dir: Path | str = SCRATCH_DIR,
    ) -> list[Image]:
        """Load and unpack the images of an archive from `docker save`, or of a tar with an OCI image layout.

        progress: called with the number of bytes sent so far. scratch_dir: where a compressed archive is unpacked.
        Raises ArchiveError if the file is no such archive or has images for other processors.
        After an error, nothing of the archive remains.
        """
        return await images.load(self, Path(archive), progress, Path(scratch_dir))

    def export(self, name: str) -> AsyncIterator[bytes]:
        """Stream an image as an archive that `load` and `docker load` can read. Raises NotFound."""
        return images.export(self, name)

    async def image(self, name: str) -> Image:
        """Look up an image by name. Raises NotFound."""
        return await images.get(self, name)

    # Containers

    @asynccontextmanager
    async def container(
        self,
        name: str,
        image: Image | str,
        command: Sequence[str] = (),
        *,
        env: Mapping[str, str] | None = None,
        mounts: Mapping[str, str] | None = None,
        host_network: bool = False,
        change: Callable[[dict[str, Any]], None] = lambda _spec: None,
    ) -> AsyncIterator[Container]:
        """Create a container, and remove it at the end of the block.

        command: overrides the image's command. env: additional variables. mounts: maps container paths to host paths.
        host_network: use the host's network; otherwise there is only loopback.
        change: called with the OCI runtime specification, and may change it.
        """
        command = read_list("command", command or (), check_text)
        check_env(env)
        check_mapping("mounts", mounts or {})
        check_flag("host_network", host_network)
        if isinstance(image, str):
            image = await self.image(image)
        made = await create(
            client=self,
            name=name,
            image=image,
            command=command,
            env=env or {},
            mounts=mounts or {},
            host_network=host_network,
            change=change,
        )
        try:
            yield made
        finally:
            await made.remove()

"""`Client`: a connection to containerd, with its services, images and containers."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from . import images
from .connection import Connection
from .containers import Container, create
from .images import Image


class Client(Connection):
    """A client of the containerd at `endpoint`. `async with Client(namespace="demo") as client: ...`

    namespace: where images and containers are; Kubernetes' are in `k8s.io`. snapshotter: what unpacks images.
    Each service of containerd's API is an attribute with typed methods, such as `client.images.list()`. Everything
    raises `Error`.
    """

    # Images

    async def load(self, archive: Path | str, progress: Callable[[int], None] = lambda _count: None) -> list[Image]:
        """Load and unpack the images of an archive from `docker save`, or of a tar with an OCI image layout.

        progress: called with the number of bytes sent so far. Raises ArchiveError if the file is no such archive or has
        images for other processors. After an error, nothing of the archive remains.
        """
        return await images.load(self, Path(archive), progress)

    def export(self, name: str) -> AsyncIterator[bytes]:
        """An image as an archive, in pieces. `load` and `docker load` read it. Raises NotFound."""
        return images.export(self, name)

    async def image(self, name: str) -> Image:
        """Raises NotFound."""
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
        """A new container, which is removed at the end of the block.

        command: instead of the image's. env: additional variables. mounts: folders and files of this machine, by their
        path in the container. host_network: use the machine's network; otherwise there is only loopback.
        change: called with the OCI runtime specification, and may change it.
        """
        if isinstance(image, str):
            image = await self.image(image)
        made = await create(self, name, image, command, env or {}, mounts or {}, host_network, change)
        try:
            yield made
        finally:
            await made.remove()

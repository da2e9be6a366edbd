"""`Client`: a connection to containerd, with its services, images and containers."""

from __future__ import annotations

import asyncio
import uuid
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from contextvars import ContextVar
from pathlib import Path
from typing import Any

from knarr.kits.grpc import Service, unix_channel

from . import images
from .api import (
    containers_pb2,
    content_pb2,
    diff_pb2,
    events_pb2,
    images_pb2,
    leases_pb2,
    namespaces_pb2,
    services,
    snapshots_pb2,
    tasks_pb2,
    version_pb2,
)
from .containers import Container, create
from .errors import NotFound, translate
from .images import Image

SOCKET = "/run/containerd/containerd.sock"
LEASE_SECONDS = 3600
"""A lease ends after this time even if its client was killed."""
RELEASE_SECONDS = 120.0


class Client:
    """A client of the containerd at `endpoint`. `async with Client(namespace="demo") as client: ...`

    namespace: where images and containers are; Kubernetes' are in `k8s.io`. snapshotter: what unpacks images.
    Each service of containerd's API is an attribute with typed methods, such as `client.images.list()`. Everything
    raises `Error`.
    """

    def __init__(self, endpoint: str = SOCKET, namespace: str = "default", snapshotter: str = "overlayfs") -> None:
        self.namespace, self.snapshotter = namespace, snapshotter
        self._channel = unix_channel(endpoint)
        self._lease: ContextVar[str] = ContextVar("lease", default="")

        def service(module: Any) -> Service:
            (descriptor,) = module.DESCRIPTOR.services_by_name.values()
            return Service(self._channel, descriptor, translate, self._headers)

        self.namespaces = services.Namespaces(service(namespaces_pb2))
        self.images = services.Images(service(images_pb2))
        self.content = services.Content(service(content_pb2))
        self.snapshots = services.Snapshots(service(snapshots_pb2))
        self.diff = services.Diff(service(diff_pb2))
        self.leases = services.Leases(service(leases_pb2))
        self.containers = services.Containers(service(containers_pb2))
        self.tasks = services.Tasks(service(tasks_pb2))
        self.events = services.Events(service(events_pb2))
        self.version = services.Version(service(version_pb2))

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._channel.close()

    def _headers(self) -> Sequence[tuple[str, str]]:
        lease = self._lease.get()
        return (("containerd-namespace", self.namespace), *((("containerd-lease", lease),) if lease else ()))

    @asynccontextmanager
    async def lease(self) -> AsyncIterator[str]:
        """Protect everything that is created in the block from garbage collection. Whatever has no reference at its end
        is deleted."""
        expires = images.after(LEASE_SECONDS)
        made = await self.leases.create(id=f"knarr-{uuid.uuid4()}", labels={"containerd.io/gc.expire": expires})
        token, whole = self._lease.set(made.lease.id), False
        try:
            yield made.lease.id
            whole = True
        finally:
            self._lease.reset(token)
            with suppress(NotFound, TimeoutError):  # the lease expires by itself
                # After an error, collect the garbage before the caller gets the error.
                async with asyncio.timeout(RELEASE_SECONDS):
                    await self.leases.delete(id=made.lease.id, sync=not whole)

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

"""A connection to containerd, with its gRPC services and leases."""

import asyncio
import uuid
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from contextvars import ContextVar
from datetime import UTC, datetime, timedelta
from typing import Any, Self

from knarr.kits.grpc import Service, unix_channel
from knarr.kits.text.timestamps import format_time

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
from .errors import NotFound, from_grpc_error

SOCKET = "/run/containerd/containerd.sock"
LEASE_SECONDS = 3600
"""A lease ends after this time even if its client was killed."""
RELEASE_SECONDS = 120.0


class Connection:
    def __init__(self, endpoint: str = SOCKET, namespace: str = "default", snapshotter: str = "overlayfs") -> None:
        self.namespace, self.snapshotter = namespace, snapshotter
        self._channel = unix_channel(endpoint)
        self._lease: ContextVar[str] = ContextVar("lease", default="")

        def service(module: Any) -> Service:
            (descriptor,) = module.DESCRIPTOR.services_by_name.values()
            return Service(self._channel, descriptor, from_grpc_error, self._headers)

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

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._channel.close()

    def _headers(self) -> Sequence[tuple[str, str]]:
        lease = self._lease.get()
        return (("containerd-namespace", self.namespace), *((("containerd-lease", lease),) if lease else ()))

    @asynccontextmanager
    async def lease(self) -> AsyncIterator[str]:
        """Protect everything created in the block from garbage collection. Anything still unreferenced when the block
        ends is deleted."""
        expires = format_time(datetime.now(UTC) + timedelta(seconds=LEASE_SECONDS))
        made = await self.leases.create(id=f"knarr-{uuid.uuid4()}", labels={"containerd.io/gc.expire": expires})
        token, succeeded = self._lease.set(made.lease.id), False
        try:
            yield made.lease.id
            succeeded = True
        finally:
            self._lease.reset(token)
            with suppress(NotFound, TimeoutError):  # the lease expires by itself
                # After an error, collect the garbage before the caller gets the error.
                async with asyncio.timeout(RELEASE_SECONDS):
                    await self.leases.delete(id=made.lease.id, sync=not succeeded)

"""Reads the progress of a pull from containerd's own API, because the CRI reports none."""

import time
from collections.abc import Mapping
from typing import Any

import grpc.aio

from knarr.containerd.api import content_pb2, snapshots_pb2
from knarr.kits.grpc import Service

from . import RuntimeCallError, ignore_not_found
from .grpc import containerd_service
from .image_names import repository_of
from .pull_watch import Progress

CALL_SECONDS = 120.0
SNAPSHOTTER_PREFIX = "io.containerd.snapshotter.v1."
SOURCE_LABEL, CHILD_LABEL = "containerd.io/distribution.source.", "containerd.io/gc.ref.content."


class PullProgress:
    """Observes the pull of `reference`. Create this object when the pull begins."""

    def __init__(self, channel: grpc.aio.Channel, reference: str) -> None:
        self._channel = channel
        self._path = repository_of(reference).partition("/")[2]
        self._began_ns = time.time_ns()

    async def read(self, image_directory: str) -> Progress:
        """Read the progress.

        image_directory: the CRI's image filesystem, which containerd names after its snapshotter.
        """
        content = containerd_service(self._channel, content_pb2)
        try:
            listed = await content.call("ListStatuses", content_pb2.ListStatusesRequest(), CALL_SECONDS)
        except RuntimeCallError as error:
            if error.code != "Unimplemented":
                raise
            return Progress(is_unpacking=None)  # The runtime is not containerd.
        foreign = await self._foreign_blobs(content) if listed.statuses else set()
        # A download's name is the blob's type and digest, such as `layer-sha256:...`.
        offsets = {each.ref.rpartition("-")[2]: each.offset for each in listed.statuses}
        own = {digest: offset for digest, offset in offsets.items() if digest not in foreign}
        others = {digest: offset for digest, offset in offsets.items() if digest in foreign}
        # containerd creates a layer's snapshot before the download ends, so only a growing snapshot proves unpacking.
        sizes, has_new_snapshot = await self._unpacked_sizes(image_directory.partition(SNAPSHOTTER_PREFIX)[2])
        return Progress((own, sizes), others, has_new_snapshot and not offsets)

    async def _foreign_blobs(self, content: Service) -> set[str]:
        """The digests of the blobs that are referenced only by manifests of other repositories."""
        own: set[str] = set()
        foreign: set[str] = set()
        request = content_pb2.ListContentRequest(filters=[f'labels."{CHILD_LABEL}config"'])
        async for message in content.stream("List", request):
            for manifest in message.info:
                is_own = self._path in ",".join(_values(manifest.labels, SOURCE_LABEL)).split(",")
                (own if is_own else foreign).update(_values(manifest.labels, CHILD_LABEL))
        return foreign - own

    async def _unpacked_sizes(self, snapshotter: str) -> tuple[set[tuple[str, int, int]], bool]:
        """The disk usage of each layer that is being unpacked, and whether any was created since the pull began."""
        snapshots = containerd_service(self._channel, snapshots_pb2)
        request = snapshots_pb2.ListSnapshotsRequest(snapshotter=snapshotter, filters=["kind==active"])
        active: list[Any] = [each async for message in snapshots.stream("List", request) for each in message.info]
        layers = [each for each in active if each.name.startswith("extract-")]
        sizes = set()
        for layer in layers:
            with ignore_not_found():
                wanted = snapshots_pb2.UsageRequest(snapshotter=snapshotter, key=layer.name)
                usage = await snapshots.call("Usage", wanted, CALL_SECONDS)
                sizes.add((layer.name, usage.size, usage.inodes))
        return sizes, any(layer.created_at.ToNanoseconds() >= self._began_ns for layer in layers)


def _values(labels: Mapping[str, str], prefix: str) -> list[str]:
    return [value for name, value in labels.items() if name.startswith(prefix)]

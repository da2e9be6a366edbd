"""Loads image archives into containerd, and exports images as archives.

    content     blobs by digest; those without a reference are collected as garbage
                index -> manifest -> config, layers        references are labels: containerd.io/gc.ref.content.*
    snapshots   the unpacked layers, each on top of the one before
                config -> topmost snapshot                 containerd.io/gc.ref.snapshot.*
    images      name -> index or manifest

A load holds a lease. When the lease ends, containerd removes everything that no image refers to.
"""

import asyncio
import json
import uuid
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Any

from google.protobuf import field_mask_pb2

from knarr.kits.text.image_references import full_name

from . import layout
from .api import content_pb2, descriptor_pb2, images_pb2
from .archive import INDEXES, Archive, ArchivedImage, Descriptor, digest_of, host_architectures, read
from .connection import Connection
from .errors import AlreadyExists, Error, NotFound

CHUNK_BYTES = 1 << 20
CONTENT = "containerd.io/gc.ref.content"
SNAPSHOT = "containerd.io/gc.ref.snapshot"


@dataclass(frozen=True)
class Image:
    """An image in containerd."""

    name: str  # with registry and tag
    digest: str  # the digest of the image's manifest or index
    id: str  # the digest of the image's configuration
    chain: str  # the snapshot of all the image's layers
    config: Mapping[str, Any]  # user, command, variables and so on, as in OCI's image specification


def chain_ids(diff_ids: Sequence[str]) -> list[str]:
    """Return each layer's OCI chain ID, which names the snapshot of that layer and all layers below it."""
    chain: list[str] = []
    for diff_id in diff_ids:
        chain.append(digest_of(f"{chain[-1]} {diff_id}".encode()) if chain else diff_id)
    return chain


async def load(client: Connection, path: Path, progress: Callable[[int], None], scratch_dir: Path) -> list[Image]:
    """See Client.load."""
    archive = await asyncio.to_thread(read, path, scratch_dir=scratch_dir)
    with archive:
        async with client.lease():
            uploader = _BlobUploader(client, archive, progress)
            for image in archive.images:
                await _load_image(client, image, uploader)
            # Name the images last, so that a failed load leaves only unreferenced blobs.
            for image in archive.images:
                await _set_name(client, image.name, image.target)
    return [await get(client, image.name) for image in archive.images]


async def _load_image(client: Connection, image: ArchivedImage, uploader: _BlobUploader) -> None:
    """Upload and unpack an image. Each layer is unpacked while the next layer is uploaded."""
    chain = chain_ids(image.diff_ids)
    try:
        async with asyncio.TaskGroup() as tasks:
            below: asyncio.Task[None] | None = None
            for number, layer in enumerate(image.layers):
                await uploader.upload(layer, {})
                below = tasks.create_task(
                    _unpack_layer(client, layer, image.diff_ids[number], chain[: number + 1], below)
                )
    except ExceptionGroup as group:  # report the first error, which cancelled the other tasks
        raise group.exceptions[0] from None
    await uploader.upload(image.config, {f"{SNAPSHOT}.{client.snapshotter}": chain[-1]} if chain else {})
    references = {f"{CONTENT}.l.{number}": layer["digest"] for number, layer in enumerate(image.layers)}
    await uploader.upload(image.manifest, {f"{CONTENT}.config": image.config["digest"], **references})
    for child, index in pairwise(reversed(image.documents)):
        await uploader.upload(index, {f"{CONTENT}.m.0": child["digest"]})


class _BlobUploader:
    """Uploads blobs to containerd's content store, skipping duplicates."""

    def __init__(self, client: Connection, archive: Archive, progress: Callable[[int], None]) -> None:
        self._client, self._archive, self._progress = client, archive, progress
        self._count = 0
        self._sent: set[str] = set()

    async def upload(self, descriptor: Descriptor, labels: Mapping[str, str]) -> None:
        digest = descriptor["digest"]
        if digest in self._sent:
            return
        self._sent.add(digest)
        responses, reference = asyncio.Queue[bool](), f"load-{uuid.uuid4()}"
        try:
            async for _ in self._client.content.write(self._write_requests(reference, descriptor, labels, responses)):
                responses.put_nowait(True)
        except AlreadyExists:
            await self._update_labels(digest, labels)
        except Error:
            with suppress(Error):  # the first error is the one to report
                await self._client.content.abort(ref=reference)
            raise
        finally:
            responses.put_nowait(False)  # end the request generator, which grpcio would leave waiting

    async def _write_requests(
        self, reference: str, descriptor: Descriptor, labels: Mapping[str, str], responses: asyncio.Queue[bool]
    ) -> AsyncIterator[content_pb2.WriteContentRequest]:
        """Yield a blob's STAT, WRITE and COMMIT requests. `responses` gets True per response, and False at the end.

        Each request waits for the previous response. Otherwise containerd could end the call during a write, and grpcio
        would replace containerd's error, such as a full disk, with "Internal error from Core".
        """
        digest, part = descriptor["digest"], self._archive.blobs[descriptor["digest"]]
        common = {"ref": reference, "total": part.size, "expected": digest}
        yield content_pb2.WriteContentRequest(action=content_pb2.STAT, **common)
        offset, pieces = 0, self._archive.pieces(part, CHUNK_BYTES)
        while data := await asyncio.to_thread(next, pieces, b""):
            request = content_pb2.WriteContentRequest(action=content_pb2.WRITE, offset=offset, data=data, **common)
            if not await responses.get():
                return
            yield request
            offset += len(data)
            self._count += len(data)
            self._progress(self._count)
        if await responses.get():
            yield content_pb2.WriteContentRequest(action=content_pb2.COMMIT, offset=offset, labels=labels, **common)

    async def _update_labels(self, digest: str, labels: Mapping[str, str]) -> None:
        if labels:
            info = content_pb2.Info(digest=digest, labels=labels)
            mask = field_mask_pb2.FieldMask(paths=[f"labels.{name}" for name in labels])
            await self._client.content.update(info=info, update_mask=mask)


async def _unpack_layer(
    client: Connection, layer: Descriptor, diff_id: str, chain: Sequence[str], below: asyncio.Task[None] | None
) -> None:
    """Unpack a layer, unless containerd has its snapshot. `chain` has the chain IDs up to this layer."""
    if below is not None:
        await below
    name, where = chain[-1], client.snapshotter
    try:
        await client.snapshots.stat(snapshotter=where, key=name)
        return
    except NotFound:
        key = f"extract-{uuid.uuid4()} {name}"
    parent = chain[-2] if len(chain) > 1 else ""
    mounts = (await client.snapshots.prepare(snapshotter=where, key=key, parent=parent)).mounts
    try:
        applied = (await client.diff.apply(diff=_to_proto_descriptor(layer), mounts=mounts)).applied
        if applied.digest != diff_id:
            raise Error(f"layer {layer['digest']} is not the one that the image's configuration names")
        with suppress(AlreadyExists):
            await client.snapshots.commit(snapshotter=where, name=name, key=key)
            return
    except Error:
        await client.snapshots.remove(snapshotter=where, key=key)
        raise
    await client.snapshots.remove(snapshotter=where, key=key)


async def tag(client: Connection, name: str, new_name: str) -> None:
    """Give an image one more name. Raises NotFound."""
    target = (await client.images.get(name=name)).image.target
    await _set_name(client, new_name, {"mediaType": target.media_type, "digest": target.digest, "size": target.size})


async def _set_name(client: Connection, name: str, target: Descriptor) -> None:
    image = images_pb2.Image(name=name, target=_to_proto_descriptor(target))
    try:
        await client.images.create(image=image)
    except AlreadyExists:
        await client.images.update(image=image, update_mask=field_mask_pb2.FieldMask(paths=["target"]))


def _to_proto_descriptor(of: Mapping[str, Any]) -> descriptor_pb2.Descriptor:
    return descriptor_pb2.Descriptor(media_type=of["mediaType"], digest=of["digest"], size=of["size"])


async def read_blob(client: Connection, digest: str) -> bytes:
    """Read a whole blob from containerd. Raises NotFound."""
    return b"".join([answer.data async for answer in client.content.read(digest=digest)])


async def _resolve_manifest(client: Connection, target: descriptor_pb2.Descriptor) -> tuple[list[Descriptor], Any]:
    """Return the descriptors from the target down to this machine's manifest, and that manifest."""
    here = {"mediaType": target.media_type, "digest": target.digest, "size": target.size}
    document = json.loads(await read_blob(client, target.digest))
    if target.media_type not in INDEXES:
        return [here], document
    for processor in host_architectures():
        for entry in document["manifests"]:
            if (entry.get("platform") or {}).get("architecture", processor) == processor:
                with suppress(NotFound):
                    above, manifest = await _resolve_manifest(client, _to_proto_descriptor(entry))
                    return [here, *above], manifest
    raise NotFound(f"{target.digest} has no image for this machine")


async def get(client: Connection, name: str) -> Image:
    """See Client.image."""
    name = full_name(name)
    target = (await client.images.get(name=name)).image.target
    _, manifest = await _resolve_manifest(client, target)
    config = json.loads(await read_blob(client, manifest["config"]["digest"]))
    chain = chain_ids(config["rootfs"]["diff_ids"])
    return Image(
        name, target.digest, manifest["config"]["digest"], chain[-1] if chain else "", config.get("config") or {}
    )


async def export(client: Connection, name: str) -> AsyncIterator[bytes]:
    """See Client.export."""
    name = full_name(name)
    target = (await client.images.get(name=name)).image.target
    documents, manifest = await _resolve_manifest(client, target)
    image = ArchivedImage(name, tuple(documents), manifest["config"], tuple(manifest["layers"]))
    yield layout.index_files([image])
    for digest, size in {blob["digest"]: blob["size"] for blob in image.blobs}.items():
        yield layout.blob_header(digest, size)
        async for answer in client.content.read(digest=digest):
            yield answer.data
        yield layout.padding(size)
    yield layout.END

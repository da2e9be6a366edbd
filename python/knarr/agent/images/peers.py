"""Copies an image from another node, and serves images to other nodes. Nothing that a peer sends is trusted."""

import asyncio
import logging
import random
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from dataclasses import replace
from http import HTTPStatus
from pathlib import Path
from typing import Any

from knarr.client import ApiError, Client, HttpClient, NotFound, load_kubeconfig
from knarr.client.resources import NODES
from knarr.containerd import ArchiveError
from knarr.containerd.archive import read
from knarr.containerd.layout import repack
from knarr.conventions.node_address import node_address
from knarr.kits.objects import Object, name_of

from ..config import AgentConfig
from ..errors import AgentError
from .image_list import Entry
from .store import CHUNK_BYTES, ImageStore, archive_timeout_seconds

log = logging.getLogger(__name__)

EXPORTS_MAX = 4
"""How many nodes are served at the same time; others ask another node, or retry."""
STALL_SECONDS = 120.0
"""A running download fails after this long without data."""
EXPANSION_MAX, DOWNLOAD_BYTES_EXTRA = 20, 64 << 20
"""The factor and margin by which a download may exceed the listed size. The originally loaded file may have been
compressed, while Docker exports layers uncompressed."""


class PeersBusy(AgentError):
    """A node has the image, but is serving too many others."""


def verify(path: Path, entry: Entry, aliases: Collection[str] = ()) -> str:
    """Check that the archive holds only this image, and return the image's name in the archive. Raises ArchiveError.

    If the list has only the config digest, the manifest is unverified and could point a runtime to another image.
    The archive is then rewritten with a new manifest.
    """
    pinned_name = entry.name if "@" in entry.name else ""  # Docker exports an image by digest without a name.
    with read(path, decompress=False, name=pinned_name) as archive:
        for image in archive.images:
            digests = (image.target["digest"], image.config["digest"])
            if image.name not in (entry.name, *aliases) or entry.digest not in digests:
                raise ArchiveError(f"{path} holds another image than {entry.reference}", "load it again")
        image = archive.images[0]
        if image.target["digest"] != entry.digest:
            image = archive.with_new_manifest(image)
        archive.check_blobs(image)
        if pinned_name or archive.images != [image]:
            path.unlink()  # The open archive can still read the old file.
            with path.open("wb") as file:
                file.writelines(repack(archive, [image], CHUNK_BYTES))
        return image.name


Fetch = Callable[[str, str], AsyncIterator[bytes]]
"""Fetch the archive of an image, by digest, from the node server at this URL. Raises ApiError."""


async def fetch_archive(
    config: AgentConfig, peer: str, digest: str, query: Mapping[str, str] | None = None
) -> AsyncIterator[bytes]:
    connection = load_kubeconfig(config.kubeconfig)  # Reload the kubeconfig, because the certificate gets renewed.
    async with HttpClient(replace(connection, servers=(peer,), server_name="", proxy="")) as client:
        async for piece in client.stream(f"/images/{digest}", params=query, accept="application/x-tar"):
            yield piece


async def copy_image(
    store: ImageStore,
    folder: Path,
    peers: Sequence[str],
    fetch: Fetch,
    entry: Entry,
    aliases: Collection[str] = (),
    on_step: Callable[[str], None] = lambda _step: None,
) -> str:
    """Load an image from the first peer that has it, and return the name that it came with. The archive is kept in
    `folder` meanwhile. Raises AgentError, OSError."""
    scratch = folder / f"{entry.key}.tar"
    errors, is_busy = [], False
    try:
        for peer in peers:
            try:
                on_step(f"downloading from {peer}")
                await download(fetch, peer, entry, scratch)
                name = await asyncio.to_thread(verify, scratch, entry, aliases)
            except NotFound:
                continue
            except (ApiError, ArchiveError, TimeoutError) as error:
                errors.append(f"{peer}: {str(error).removeprefix(f'{peer}: ') or 'the download stalled'}")
                is_busy |= isinstance(error, ApiError) and error.code == HTTPStatus.BAD_REQUEST
                continue
            on_step("unpacking")
            await store.load(scratch)
            log.info("image fetched", extra={"image": entry.name, "node": peer})
            return name
    finally:
        scratch.unlink(missing_ok=True)
    raise (PeersBusy if is_busy else AgentError)("; ".join(sorted(errors)) or "no other node has the image")


async def download(fetch: Fetch, peer: str, entry: Entry, path: Path) -> None:
    """Download an image. Raises TimeoutError if the peer stalls, and ArchiveError if it sends too much."""
    loop = asyncio.get_running_loop()
    bytes_max = EXPANSION_MAX * entry.size + DOWNLOAD_BYTES_EXTRA
    unwritten = bytearray()  # Buffer the small pieces, because each write must be handed to a thread.
    with await asyncio.to_thread(open, path, "wb") as file:
        async with asyncio.timeout(archive_timeout_seconds(entry.size)) as deadline:
            async for piece in fetch(peer, entry.digest):
                unwritten += piece
                if file.tell() + len(unwritten) > bytes_max:
                    message = f"it sent over {bytes_max:,} bytes for an archive of {entry.size:,}"
                    raise ArchiveError(message, "if the image is that large, load it uncompressed")
                deadline.reschedule(loop.time() + STALL_SECONDS)
                if len(unwritten) >= CHUNK_BYTES:
                    await asyncio.to_thread(file.write, unwritten)
                    unwritten.clear()
        await asyncio.to_thread(file.write, unwritten)


class Exports:
    """Limits the number of archives that a node sends at the same time."""

    def __init__(self) -> None:
        self._count = 0

    def serve(self, archive: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        """Raises ValueError at the limit, which the node's server answers with the status 400."""
        if self._count >= EXPORTS_MAX:
            raise ValueError("too many nodes are fetching images from this node")
        return self._counted(archive)

    async def _counted(self, archive: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        self._count += 1
        try:
            async for piece in archive:
                yield piece
        finally:
            self._count -= 1


async def other_nodes(config: AgentConfig, reader: Client) -> list[Object]:
    """The other nodes that have a server, in random order. Raises ApiError."""
    nodes = (await reader.list(NODES))["items"]
    others = [node for node in nodes if name_of(node) != config.node_name and node_server_url(node)]
    random.shuffle(others)
    return others


def node_server_url(node: Mapping[str, Any]) -> str:
    """Return the URL of a node's server, or "" if the node is hollow or has no server."""
    status = node.get("status") or {}
    port = ((status.get("daemonEndpoints") or {}).get("kubeletEndpoint") or {}).get("Port")
    address = node_address(node)
    hollow = str((status.get("nodeInfo") or {}).get("containerRuntimeVersion", "")).startswith("hollow:")
    if not port or not address or hollow:
        return ""
    return f"https://[{address}]:{port}" if ":" in address else f"https://{address}:{port}"

"""Images that were loaded into the cluster instead of pulled. All nodes have them, including nodes that join later.

The list of these images is a ConfigMap. A node without one of the images fetches it from a node that reports it,
and can then pass it on, so the image survives the loss of any node. When an image is removed from the list, the
nodes remove it too.

    kube-system/knarr-images
        KEY: {"name": "docker.io/library/web:1", "digest": "sha256:...", "size": 1048576, "nodes": []}     [] is all

The time of the load is in the annotation loaded.knarr.dev/KEY, because earlier releases reject an entry that has
additional fields.
"""

from __future__ import annotations

import asyncio
import json
import logging
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from knarr.client import ApiError, Client, HttpClient, Informer, NotFound, load_kubeconfig
from knarr.client.informer import ObjectSink
from knarr.client.resources import CONFIG_MAPS, NODES
from knarr.containerd import ArchiveError
from knarr.containerd.archive import read
from knarr.containerd.layout import repack
from knarr.conventions import loaded_images
from knarr.conventions.node_address import node_address
from knarr.kits.objects import Object, is_ready, labels_of, name_of
from knarr.kits.system.paths import short_id, write_atomic
from knarr.kits.tasks import Backoff, Latch

from ..config import AgentConfig
from ..errors import AgentError
from ..node.image_status import reports_image
from ..runtime import RuntimeCallError
from ..runtime.disk import read_state
from .store import CHUNK_BYTES, ImageStore, archive_timeout_seconds, store_of
from .sync_status import TransferReporter

log = logging.getLogger(__name__)

NAMESPACE = loaded_images.NAMESPACE
LIST = loaded_images.LIST
LOADED_PREFIX = loaded_images.LOADED_PREFIX
STATE_FILE = "loaded-images.json"
EXPORTS_MAX = 4
"""How many nodes are served at the same time; others ask another node, or retry."""
RETRY_FIRST, RETRY_LAST = 1.0, 30.0
CHECK_SECONDS = 30.0
STALL_SECONDS = 120.0
"""A running download fails after this long without data."""
EXPANSION_MAX, DOWNLOAD_BYTES_EXTRA = 20, 64 << 20
"""The factor and margin by which a download may exceed the listed size. The originally loaded file may have been
compressed, while Docker exports layers uncompressed."""
_CONTROL_PLANE = "node-role.kubernetes.io/control-plane"


class Entry(NamedTuple):
    """An image in the list."""

    name: str
    digest: str  # the digest of the image's manifest or index
    size: int = 0  # the bytes of the image's archive
    nodes: tuple[str, ...] = ()  # Empty means all nodes.

    @property
    def key(self) -> str:
        return short_id(self.name)

    @property
    def reference(self) -> str:
        """The name with its digest, as in a Node's status."""
        return f"{self.name.rpartition(':')[0]}@{self.digest}"

    def text(self) -> str:
        return json.dumps({**self._asdict(), "nodes": list(self.nodes)})

    def is_for(self, node: str) -> bool:
        return not self.nodes or node in self.nodes


def entries(config_map: Mapping[str, Any] | None) -> list[Entry]:
    """Read the list. Entries that are not valid are left out."""
    valid = []
    for key, text in sorted(((config_map or {}).get("data") or {}).items()):
        try:
            name, digest, size, nodes = Entry(**json.loads(text))
            valid.append(Entry(str(name), str(digest), int(size), tuple(nodes)))
        except (ValueError, TypeError) as error:
            log.warning("ignoring an invalid entry of the image list", extra={"key": key, "error": error})
    return valid


def load_times(config_map: Mapping[str, Any]) -> dict[str, float]:
    """When the images of the list were loaded, by key. Earlier releases do not record it."""
    times = {}
    for name, text in (config_map.get("metadata", {}).get("annotations") or {}).items():
        if name.startswith(LOADED_PREFIX):
            with suppress(ValueError):
                times[name.removeprefix(LOADED_PREFIX)] = float(text)
    return times


LocalImages = dict[str, tuple[str, str]]
"""Maps the name of each listed image on this node to its digest in the list and its id. An image that has lost its
name stays under its id, until its space is freed."""


def _unnamed_ids(known: LocalImages) -> list[str]:
    return [name for name, (_, image_id) in known.items() if name == image_id]


def _set_local_image(known: LocalImages, name: str, image: tuple[str, str] | None) -> None:
    """Record the image that a name refers to, and remember the image that had this name before."""
    _, former_id = known.pop(name, ("", ""))
    if former_id:
        known[former_id] = ("", former_id)
    if image is not None:
        known[name] = image
        known.pop(image[1], None)


def read_local_images(path: Path) -> LocalImages:
    state = read_state(path) or {}
    if isinstance(state, list):  # Earlier versions wrote only names.
        return dict.fromkeys(state, ("", ""))
    return {name: (digest, image_id) for name, (digest, image_id) in state.items()}


def loaded_image_ids(config: AgentConfig) -> set[str]:
    """The runtime's ids of the listed images on this node."""
    known = read_local_images(config.data_dir / "agent" / STATE_FILE)
    return {image_id for name, (_, image_id) in known.items() if name != image_id}


def unnamed_image_ids(config: AgentConfig) -> list[str]:
    """The ids of the images that are no longer listed, but are still used by containers on this node."""
    return _unnamed_ids(read_local_images(config.data_dir / "agent" / STATE_FILE))


def verify(path: Path, entry: Entry, aliases: Collection[str] = ()) -> str:
    """Check that the archive holds only this image, and return the image's name in the archive. Raises ArchiveError.

    If the list has only the config digest, the manifest is unverified and could point a runtime to another image.
    The archive is then rewritten with a new manifest.
    """
    with read(path, decompress=False) as archive:
        for image in archive.images:
            digests = (image.target["digest"], image.config["digest"])
            if image.name not in (entry.name, *aliases) or entry.digest not in digests:
                raise ArchiveError(f"{path} holds another image than {entry.reference}", "load it again")
        image = archive.images[0]
        if image.target["digest"] != entry.digest:
            image = archive.with_new_manifest(image)
        archive.check_blobs(image)
        if archive.images != [image]:
            path.unlink()  # The open archive can still read the old file.
            with path.open("wb") as file:
                file.writelines(repack(archive, [image], CHUNK_BYTES))
        return image.name


Fetch = Callable[[str, str], AsyncIterator[bytes]]
"""Fetch the archive of an image, by digest, from the node server at this URL. Raises ApiError."""


class LoadedImages:
    """Synchronizes one node's images.

    peers: takes the entries that have an image's digest, and returns the URLs of the servers to ask, in order.
    report: called with the names of all local images, newest first, when these change.
    """

    def __init__(
        self,
        client: Client,
        node: str,
        store: ImageStore,
        folder: Path,
        peers: Callable[[Sequence[Entry]], Awaitable[Sequence[str]]],
        fetch: Fetch,
        report: Callable[[Mapping[str, str]], Awaitable[None]],
    ) -> None:
        self._client = client
        self._node = node
        self._store = store
        self._folder = folder
        self._state_file = folder / STATE_FILE
        self._peers = peers
        self._fetch = fetch
        self._report = report
        self._entries: dict[str, Entry] = {}
        self._keys: Collection[str] = ()
        self._transfers = TransferReporter(client, node)
        self._exports = 0
        self._changed = Latch()
        self._listed_revision = 0
        self._has_unnamed = False
        self.revision = 0  # This node has applied the list's removals up to this revision.

    def has_any(self) -> bool:
        return bool(read_local_images(self._state_file))

    async def run(self) -> None:
        """Watch the list until cancelled."""
        name = f"metadata.name={LIST}"
        informer = Informer(
            self._client, CONFIG_MAPS, ObjectSink(self._on_list_change), namespace=NAMESPACE, field_selector=name
        )
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(informer.run())
            tasks.create_task(self._transfers.run())
            tasks.create_task(self._detect_removals())
            await informer.synced.wait()
            backoff = Backoff(RETRY_FIRST, RETRY_LAST)
            while True:
                self._changed.clear()
                if await self._reconcile():
                    backoff.reset()
                    await self._wait_for_change()
                else:
                    await self._changed.wait(backoff.next() * random.uniform(0.5, 1.0))

    async def _wait_for_change(self) -> None:
        """Wait for a change. Meanwhile, remove unnamed images once their last containers are gone."""
        while not await self._changed.wait(CHECK_SECONDS if self._has_unnamed else None):
            known = read_local_images(self._state_file)
            await self._remove_unnamed(known)
            await self._save(known)

    async def close(self) -> None:
        await self._store.close()

    async def _detect_removals(self) -> None:
        """Fetch an image again after a command such as `docker image prune` has removed it. A replaced image is
        left alone, because `knarr image` first replaces an image and only then updates the list."""
        while True:
            await asyncio.sleep(CHECK_SECONDS)
            desired = {name for name, entry in self._entries.items() if entry.is_for(self._node)}
            with suppress(AgentError):  # the Node reports a runtime that is down
                if desired and not desired.issubset(await self._store.present()):
                    self._changed.set()

    def _on_list_change(self, event: str, config_map: dict[str, Any], _before: Mapping[str, Any] | None) -> None:
        if event == "DELETED":
            return  # Keep the images, which may be the only copies. A master creates the list again.
        times = load_times(config_map)
        newest_first = sorted(entries(config_map), key=lambda entry: -times.get(entry.key, 0.0))
        self._entries = {entry.name: entry for entry in newest_first}
        self._listed_revision = int(config_map.get("metadata", {}).get("resourceVersion", 0))
        self._keys = set(config_map.get("data") or ())
        self._changed.set()

    async def _reconcile(self) -> bool:
        """Fetch missing images, and remove those that are no longer listed. Returns whether all of that succeeded.

        An image that was loaded on this node stays even if it is meant for other nodes, so that they can fetch it.
        """
        known = read_local_images(self._state_file)
        wanted = dict(self._entries)
        revision = self._listed_revision
        self._transfers.retain(wanted)
        if not known and not wanted:
            return True
        try:
            present = await self._store.present()
        except AgentError as error:
            for entry in wanted.values():
                self._report_failure(entry, error.message)
            return False
        removed_all = await self._remove_images(known.keys() - {*wanted, *_unnamed_ids(known)}, present, known)
        # Garbage collection spares reported images, so report the present images before any transfer starts.
        here = {name: each.reference for name, each in wanted.items() if await self._is_current(each, present, known)}
        for name in here:
            _set_local_image(known, name, (wanted[name].digest, await self._store.image_id(name)))
        await self._remove_unnamed(known)
        try:
            await self._report_and_save(known, here)
        finally:  # Advance the revision even if the disk is too full to save the state.
            self.revision = revision
        for entry in wanted.values():
            if entry.name in here or not entry.is_for(self._node):
                continue
            aliases = [each for each in wanted.values() if each.digest == entry.digest]
            try:
                with self._transfers.attempt(entry.name):
                    await self._fetch_or_tag(entry, aliases, here)
                _set_local_image(known, entry.name, (entry.digest, await self._store.image_id(entry.name)))
            except (AgentError, ApiError, OSError) as error:
                self._report_failure(entry, error.message if isinstance(error, AgentError) else str(error))
                continue
            here[entry.name] = entry.reference
            await self._remove_unnamed(known)
            await self._report_and_save(known, here)
        lacking = [name for name, entry in wanted.items() if name not in here and entry.is_for(self._node)]
        self._transfers.retain(lacking)
        return removed_all and not lacking

    async def _remove_images(self, names: Collection[str], present: Collection[str], known: LocalImages) -> bool:
        """Remove the images. Returns False if any remains; Docker keeps images that a container uses."""
        for name in names:
            if short_id(name) in self._keys:  # Keep the image: its entry is invalid, but still listed.
                continue
            try:
                if name in present:
                    await self._store.remove(name)
                    log.info("image removed", extra={"image": name})
                _set_local_image(known, name, None)
            except AgentError as error:
                log.warning("could not remove an image", extra={"image": name, "error": error.message})
        return known.keys().isdisjoint(names)

    async def _remove_unnamed(self, known: LocalImages) -> None:
        named = {image_id for name, (_, image_id) in known.items() if name != image_id}
        for image_id in _unnamed_ids(known):
            try:
                if image_id in named or await self._store.remove_unnamed(image_id):
                    del known[image_id]
            except AgentError as error:  # With Docker, for example, a user's image may be built on this image.
                log.info("could not free the space of an image", extra={"image": image_id, "error": error.message})
        self._has_unnamed = bool(_unnamed_ids(known))

    async def _report_and_save(self, known: LocalImages, here: Mapping[str, str]) -> None:
        ranks = {name: rank for rank, name in enumerate(self._entries)}
        await self._report(dict(sorted(here.items(), key=lambda item: ranks.get(item[0], len(ranks)))))
        await self._save(known)

    async def _save(self, known: LocalImages) -> None:
        """Write only changes, so that a full disk does not stop transfers."""
        if known != read_local_images(self._state_file):
            await asyncio.to_thread(write_atomic, self._state_file, json.dumps(known).encode())

    def _report_failure(self, entry: Entry, error: str) -> None:
        if entry.is_for(self._node):
            log.warning("could not get an image of the cluster", extra={"image": entry.name, "error": error})
            self._transfers.failed(entry.name, error)

    async def _is_current(self, entry: Entry, present: Mapping[str, str], known: LocalImages) -> bool:
        """Whether the local image matches the entry. Docker knows only one of an image's two digests, so `known`
        pairs the listed digest with Docker's id."""
        if entry.name not in present or present[entry.name] == entry.digest:
            return entry.name in present
        image_id = await self._store.image_id(entry.name)
        return image_id == entry.digest or known.get(entry.name) == (entry.digest, image_id)

    async def _fetch_or_tag(self, entry: Entry, aliases: Sequence[Entry], here: Collection[str]) -> None:
        """Fetch the image, or tag a local copy. aliases: all entries with this digest. A peer may send any alias."""
        local_name = next((each.name for each in aliases if each.name in here), "")
        source = local_name or await self._copy_from_peer(entry, aliases)
        if source != entry.name:
            await self._store.tag(source, entry.name)
            self._changed.set()  # Reconcile again to record the source name, which may be new on this node.

    async def _copy_from_peer(self, entry: Entry, aliases: Sequence[Entry]) -> str:
        """Fetch an image from any node that has it, and return the name that it came with. Raises AgentError."""
        peers = await self._peers(aliases)
        scratch = self._folder / f"{entry.key}.tar"
        errors = []
        try:
            for peer in peers:
                try:
                    await self._download(peer, entry, scratch)
                    name = await asyncio.to_thread(verify, scratch, entry, [each.name for each in aliases])
                except NotFound:
                    continue
                except (ApiError, ArchiveError, TimeoutError) as error:
                    errors.append(f"{peer}: {str(error).removeprefix(f'{peer}: ') or 'the download stalled'}")
                    continue
                self._transfers.step = "unpacking"
                await self._store.load(scratch)
                log.info("image fetched", extra={"image": entry.name, "node": peer})
                return name
        finally:
            scratch.unlink(missing_ok=True)
        raise AgentError("; ".join(sorted(errors)) or "no other node has the image")

    async def _download(self, peer: str, entry: Entry, path: Path) -> None:
        """Download an image. Raises TimeoutError if the peer stalls, and ArchiveError if it sends too much."""
        self._transfers.step = f"downloading from {peer}"
        loop = asyncio.get_running_loop()
        bytes_max = EXPANSION_MAX * entry.size + DOWNLOAD_BYTES_EXTRA
        unwritten = bytearray()  # Buffer the small pieces, because each write must be handed to a thread.
        with await asyncio.to_thread(open, path, "wb") as file:
            async with asyncio.timeout(archive_timeout_seconds(entry.size)) as deadline:
                async for piece in self._fetch(peer, entry.digest):
                    unwritten += piece
                    if file.tell() + len(unwritten) > bytes_max:
                        message = f"it sent over {bytes_max:,} bytes for an archive of {entry.size:,}"
                        raise ArchiveError(message, "if the image is that large, load it uncompressed")
                    deadline.reschedule(loop.time() + STALL_SECONDS)
                    if len(unwritten) >= CHUNK_BYTES:
                        await asyncio.to_thread(file.write, unwritten)
                        unwritten.clear()
            await asyncio.to_thread(file.write, unwritten)

    async def export(self, digest: str) -> AsyncIterator[bytes]:
        """The archive of an image in the list, for another node. Raises LookupError if it is not here, ValueError if
        too many nodes are being served, RuntimeCallError if the runtime fails."""
        try:
            present = await self._store.present()
            known = read_local_images(self._state_file)
            listed = [entry for entry in self._entries.values() if entry.digest == digest]
            names = [entry.name for entry in listed if await self._is_current(entry, present, known)]
        except AgentError as error:
            raise RuntimeCallError(error.message) from None
        if not names:
            raise LookupError("this node does not have the image")
        if self._exports >= EXPORTS_MAX:
            raise ValueError("too many nodes are fetching images from this node")
        return self._export_chunks(names[0])

    async def _export_chunks(self, name: str) -> AsyncIterator[bytes]:
        self._exports += 1
        try:
            async for piece in self._store.export(name):
                yield piece
        finally:
            self._exports -= 1


def create_loaded_images(
    config: AgentConfig, client: Client, reader: Client, report: Callable[[Mapping[str, str]], Awaitable[None]]
) -> LoadedImages:
    """Build the image synchronization of a real node. `reader` must be allowed to list all Nodes."""

    async def peers(aliases: Sequence[Entry]) -> list[str]:
        nodes = (await reader.list(NODES))["items"]
        others = [node for node in nodes if name_of(node) != config.node_name and node_server_url(node)]
        random.shuffle(others)
        return [node_server_url(node) for node in choose_sources(others, aliases)]

    async def fetch(peer: str, digest: str) -> AsyncIterator[bytes]:
        connection = load_kubeconfig(config.kubeconfig)  # Reload the kubeconfig, because the certificate gets renewed.
        async with HttpClient(replace(connection, servers=(peer,), server_name="", proxy="")) as client:
            async for piece in client.stream(f"/images/{digest}", accept="application/x-tar"):
                yield piece

    return LoadedImages(client, config.node_name, store_of(config), config.data_dir / "agent", peers, fetch, report)


def choose_sources(nodes: Sequence[Object], aliases: Sequence[Entry]) -> list[Object]:
    """The nodes that report an image under one of its names, the Ready ones first.

    If none of these nodes is Ready, the masters are added, because a master may have the image without having
    reported it yet.
    """

    def has_image(node: Object) -> bool:
        return any(reports_image(node, each.name, each.reference) for each in aliases)

    sources = list(filter(has_image, nodes))
    if not any(map(is_ready, sources)):
        sources += [node for node in nodes if _CONTROL_PLANE in labels_of(node) and not has_image(node)]
    return sorted(sources, key=lambda node: not is_ready(node))


def node_server_url(node: Mapping[str, Any]) -> str:
    """Return the URL of a node's server, or "" if the node is hollow or has no server."""
    status = node.get("status") or {}
    port = ((status.get("daemonEndpoints") or {}).get("kubeletEndpoint") or {}).get("Port")
    address = node_address(node)
    hollow = str((status.get("nodeInfo") or {}).get("containerRuntimeVersion", "")).startswith("hollow:")
    if not port or not address or hollow:
        return ""
    return f"https://[{address}]:{port}" if ":" in address else f"https://{address}:{port}"

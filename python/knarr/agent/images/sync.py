"""Images that were loaded into the cluster instead of pulled. All nodes have them, including nodes that join later.

A node that lacks an image of the list (`image_list.py`) fetches it from a node that reports it, and can then pass it
on, so the image survives the loss of any node. When an image is removed from the list, the nodes remove it too.

Tags are made first, because they take no time. Images that pods wait for are copied next, without waiting for a copy
that has begun. The others follow one at a time, newest first.
"""

import asyncio
import json
import logging
import random
import shlex
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from knarr.client import ApiError, Client, Informer, NotFound
from knarr.client.informer import ObjectSink
from knarr.client.resources import CONFIG_MAPS
from knarr.conventions.loaded_images import LIST, NAMESPACE
from knarr.kits.objects import Object, is_ready, labels_of
from knarr.kits.system.paths import short_id, write_atomic
from knarr.kits.tasks import Backoff, Latch

from ..config import AgentConfig
from ..errors import AgentError
from ..node.image_status import reports_image
from ..runtime import RuntimeCallError
from ..runtime.disk import read_state
from .image_list import Entry, ImageList
from .peers import Exports, Fetch, PeersBusy, copy_image, fetch_archive, node_server_url, other_nodes
from .store import ImageStore, store_of
from .sync_status import TransferReporter

log = logging.getLogger(__name__)

STATE_FILE = "loaded-images.json"
RETRY_FIRST, RETRY_LAST = 1.0, 30.0
CHECK_SECONDS = 30.0
LIST_SECONDS = 10.0
AWAITED_COPIES_MAX = 3
AWAITED_RETRY_SECONDS = 5.0
AWAITED_SECONDS = 15.0
"""How long an image counts as awaited after a pod has asked for it. A waiting pod asks more often than that."""
_CONTROL_PLANE = "node-role.kubernetes.io/control-plane"


class Shortfall(NamedTuple):
    """Why this node does not have a listed image."""

    reason: str
    is_hopeless: bool = False


class _Demand(NamedTuple):
    """When pods first and last asked for an image, as values of time.monotonic()."""

    first: float
    last: float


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
        self._list: ImageList | None = None  # None until it has been read
        self._here: dict[str, str] = {}  # the reference of each listed name that this node has
        self._copies: dict[asyncio.Task[str], Sequence[Entry]] = {}  # each copy, with all entries of its digest
        self._demands: dict[str, _Demand] = {}  # by digest
        self._transfers = TransferReporter(client, node)
        self._exports = Exports()
        self._changed = Latch()
        self._has_unnamed = False
        self.revision = 0  # This node has applied the list's removals up to this revision.

    @property
    def _entries(self) -> Mapping[str, Entry]:
        return {} if self._list is None else self._list.entries

    def has_any(self) -> bool:
        return bool(read_local_images(self._state_file))

    async def find(self, reference: str, *, is_current: bool) -> Entry | None:
        """The entry for an image that a pod names. Raises ApiError, TimeoutError if the list has never been read.

        is_current: ask the API server before denying that there is one, because the watch may lag behind a load.
        """
        watched = self._list
        if watched is not None and ((entry := watched.find(reference)) or not is_current):
            return entry
        try:
            async with asyncio.timeout(LIST_SECONDS):
                return ImageList.parse(await self._client.get(CONFIG_MAPS, LIST, NAMESPACE)).find(reference)
        except NotFound:
            return None
        except ApiError, TimeoutError:
            if watched is None:
                raise
            return None  # Containers must be able to restart while no master responds.

    async def has(self, entry: Entry) -> bool:
        """Whether the entry's name stands for the listed image on this node. Raises AgentError."""
        if self._here.get(entry.name) == entry.reference:
            return True
        return await self._is_current(entry, await self._store.present(), read_local_images(self._state_file))

    def request(self, entry: Entry) -> Shortfall:
        """Get an image that a pod waits for before the others. The pod repeats the call while it waits."""
        if not entry.digest:
            cure = f"load it again, or let nodes pull that name with `knarr image remove {shlex.quote(entry.name)}`"
            return Shortfall(f"it was removed as unused, or its entry is damaged; {cure}", is_hopeless=True)
        if not entry.is_for(self._node):
            return Shortfall(f"it was loaded only for {', '.join(entry.nodes)}", is_hopeless=True)
        now = time.monotonic()
        if not self._is_awaited(entry):
            self._demands[entry.digest] = _Demand(now, now)
            self._changed.set()
        demand = self._demands[entry.digest] = self._demands[entry.digest]._replace(last=now)
        if error := self._transfers.lasting_error(entry.name, since=demand.first):
            return Shortfall(error, is_hopeless=True)
        return Shortfall("it is being copied from another node")

    def _is_awaited(self, entry: Entry) -> bool:
        demand = self._demands.get(entry.digest)
        return demand is not None and time.monotonic() - demand.last < AWAITED_SECONDS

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
            self._list = self._list or ImageList.parse({})
            backoff = Backoff(RETRY_FIRST, RETRY_LAST)
            while True:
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
        await self._cancel_copies(list(self._copies))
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
        self._list = ImageList.parse(config_map)
        self._changed.set()

    async def _reconcile(self) -> bool:
        """Fetch missing images, and remove those that are no longer listed. Returns whether all of that succeeded.

        An image that was loaded on this node stays even if it is meant for other nodes, so that they can fetch it.
        """
        known = read_local_images(self._state_file)
        while True:
            self._changed.clear()
            listed = self._list or ImageList.parse({})
            wanted = set(listed.entries.values())
            await self._cancel_copies([task for task, own in self._copies.items() if not wanted.issuperset(own)])
            self._transfers.retain(listed.entries)
            self._demands = {each.digest: self._demands[each.digest] for each in wanted if self._is_awaited(each)}
            if not known and not wanted:
                return True
            try:
                removed_all = await self._take_stock(listed, known)
            except AgentError as error:
                self._report_failure(self._missing(listed), error)
                return False
            if await self._get_missing(listed, known):
                return removed_all and not self._missing(listed)

    async def _take_stock(self, listed: ImageList, known: LocalImages) -> bool:
        """Remove the unlisted images, and report the others. Returns False if any remains. Raises AgentError."""
        wanted = listed.entries
        self._here = {}
        present = await self._store.present()
        unlisted = known.keys() - {*wanted, *_unnamed_ids(known)}
        # Keep an image whose entry is invalid, but still listed.
        await self._remove_images([name for name in unlisted if short_id(name) not in listed.keys], present, known)
        for entry in wanted.values():
            if await self._is_current(entry, present, known):
                await self._record_arrival(entry, known)
        try:  # Garbage collection spares reported images, so report the present images before any transfer starts.
            await self._report_and_save(known)
        finally:  # Advance the revision even if the disk is too full to save the state.
            self.revision = listed.revision
        return known.keys().isdisjoint(unlisted)

    async def _record_arrival(self, entry: Entry, known: LocalImages) -> None:
        _set_local_image(known, entry.name, (entry.digest, await self._store.image_id(entry.name)))
        self._here[entry.name] = entry.reference
        self._transfers.succeeded(entry.name)

    def _missing(self, listed: ImageList) -> list[Entry]:
        """The images that this node should have, but lacks. Those that pods wait for come first."""
        missing = (each for each in listed.entries.values() if each.name not in self._here and each.is_for(self._node))
        return sorted(missing, key=lambda each: not self._is_awaited(each))

    async def _get_missing(self, listed: ImageList, known: LocalImages) -> bool:
        """Try to get each missing image. Returns False as soon as the list changes or a pod waits for another image.
        The running copies then go on."""
        tried: set[str] = set()  # digests
        while True:
            await self._tag_missing(listed, known)
            self._start_copies(listed, tried)
            if not self._copies:
                return True
            change = asyncio.create_task(self._changed.wait(AWAITED_RETRY_SECONDS))
            try:
                done, _ = await asyncio.wait([change, *self._copies], return_when=asyncio.FIRST_COMPLETED)
            finally:
                change.cancel()
            if change in done and change.result():
                return False
            if change in done:  # A pod must not wait for the end of another image's copy before its own is repeated.
                tried -= {each.digest for each in self._missing(listed) if self._is_awaited(each)}
            for task in [each for each in self._copies if each.done()]:
                tried.add(self._copies[task][0].digest)
                await self._finish_copy(task, known)

    async def _tag_missing(self, listed: ImageList, known: LocalImages) -> None:
        """Add the missing names of the images that are here."""
        sources = {listed.entries[name].digest: name for name in self._here}
        missing = [each for each in self._missing(listed) if each.digest in sources]
        for entry in missing:
            try:
                with self._transfers.attempt(entry.name):
                    await self._store.tag(sources[entry.digest], entry.name)
                await self._record_arrival(entry, known)
            except AgentError as error:
                self._report_failure([entry], error)
        if missing:
            await self._report_and_save(known)

    def _start_copies(self, listed: ImageList, tried: Collection[str]) -> None:
        started = {aliases[0].digest for aliases in self._copies.values()}
        started |= {listed.entries[name].digest for name in self._here}
        for entry in self._missing(listed):
            if len(self._copies) >= (1 + AWAITED_COPIES_MAX if self._is_awaited(entry) else 1):
                return
            if entry.digest not in started and entry.digest not in tried:
                started.add(entry.digest)
                aliases = [each for each in listed.entries.values() if each.digest == entry.digest]
                self._copies[asyncio.create_task(self._copy(entry, aliases))] = aliases

    async def _copy(self, entry: Entry, aliases: Sequence[Entry]) -> str:
        """Fetch an image, and return the name that it came with. A peer may send any of its names."""
        names = [each.name for each in aliases]
        with self._transfers.attempt(*names) as on_step:
            peers = await self._peers(aliases)
            return await copy_image(self._store, self._folder, peers, self._fetch, entry, names, on_step)

    async def _finish_copy(self, task: asyncio.Task[str], known: LocalImages) -> None:
        aliases = {each.name: each for each in self._copies.pop(task)}
        try:
            await self._record_arrival(aliases[task.result()], known)
        except (AgentError, ApiError, OSError) as error:
            self._report_failure(list(aliases.values()), error)
        else:
            await self._report_and_save(known)

    async def _cancel_copies(self, tasks: Sequence[asyncio.Task[str]]) -> None:
        for task in tasks:
            del self._copies[task]
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _remove_images(self, names: Collection[str], present: Collection[str], known: LocalImages) -> None:
        """Remove the images. Those that remain stay in `known`; Docker keeps images that a container uses."""
        for name in names:
            try:
                if name in present:
                    await self._store.remove(name)
                    log.info("image removed", extra={"image": name})
                _set_local_image(known, name, None)
            except AgentError as error:
                log.warning("could not remove an image", extra={"image": name, "error": error.message})

    async def _remove_unnamed(self, known: LocalImages) -> None:
        named = {image_id for name, (_, image_id) in known.items() if name != image_id}
        for image_id in _unnamed_ids(known):
            try:
                if image_id in named or await self._store.remove_unnamed(image_id):
                    del known[image_id]
            except AgentError as error:  # With Docker, for example, a user's image may be built on this image.
                log.info("could not free the space of an image", extra={"image": image_id, "error": error.message})
        self._has_unnamed = bool(_unnamed_ids(known))

    async def _report_and_save(self, known: LocalImages) -> None:
        await self._remove_unnamed(known)
        ranks = {name: rank for rank, name in enumerate(self._entries)}
        await self._report(dict(sorted(self._here.items(), key=lambda item: ranks.get(item[0], len(ranks)))))
        await self._save(known)

    async def _save(self, known: LocalImages) -> None:
        """Write only changes, so that a full disk does not stop transfers."""
        if known != read_local_images(self._state_file):
            await asyncio.to_thread(write_atomic, self._state_file, json.dumps(known).encode())

    def _report_failure(self, failed: Sequence[Entry], error: Exception) -> None:
        text = error.message if isinstance(error, AgentError) else str(error)
        for entry in (each for each in failed if each.is_for(self._node)):
            log.warning("could not get an image of the cluster", extra={"image": entry.name, "error": text})
            self._transfers.failed(entry.name, text, may_last=not isinstance(error, PeersBusy))

    async def _is_current(self, entry: Entry, present: Mapping[str, str], known: LocalImages) -> bool:
        """Whether the local image matches the entry. Docker knows only one of an image's two digests, so `known`
        pairs the listed digest with Docker's id."""
        if entry.name not in present or present[entry.name] == entry.digest:
            return entry.name in present
        image_id = await self._store.image_id(entry.name)
        return image_id == entry.digest or known.get(entry.name) == (entry.digest, image_id)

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
        return self._exports.serve(self._store.export(names[0]))


def create_loaded_images(
    config: AgentConfig, client: Client, reader: Client, report: Callable[[Mapping[str, str]], Awaitable[None]]
) -> LoadedImages:
    """Build the image synchronization of a real node. `reader` must be allowed to list all Nodes."""

    async def peers(aliases: Sequence[Entry]) -> list[str]:
        return [node_server_url(node) for node in choose_sources(await other_nodes(config, reader), aliases)]

    fetch = partial(fetch_archive, config)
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

"""`knarr image`: loads images from an archive onto the cluster's nodes, without a registry.

The archive is loaded into the runtime of this host's node, and its images are added to the cluster's list. The
nodes do the rest (knarr.agent.images.sync). The Node objects show which node has which images.
"""

import asyncio
import os
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

from knarr.agent import AgentError, node_config
from knarr.agent.images.image_list import Entry, ImageList, entries
from knarr.agent.images.store import ImageStore, store_of
from knarr.agent.images.sync_status import LASTING_SECONDS, Transfer, transfers_of
from knarr.agent.node.image_status import reports_image
from knarr.client import AlreadyExists, ApiError, Conflict, HttpClient, NotFound, load_kubeconfig
from knarr.client.errors import ConnectionFailed
from knarr.client.outages import retry_read
from knarr.client.resources import CONFIG_MAPS, NODES
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.waiting import Say
from knarr.containerd import ArchiveError, full_name
from knarr.containerd.archive import spool
from knarr.conventions.loaded_images import LIST, LOADED_PREFIX, NAMESPACE, REMOVED_PREFIX
from knarr.images import unused as unused_images
from knarr.images import users as image_users
from knarr.kits.deadline import Deadline
from knarr.kits.objects import at, is_ready, name_of
from knarr.kits.system.presence import exists
from knarr.kits.text.image_references import is_reference
from knarr.kits.text.wording import format_names

POLL_SECONDS, POLL_SECONDS_MAX = 0.2, 2.0
NODES_PER_POLL = 20
"""With more nodes, the pause between two lists of them grows in proportion."""
LARGE_BYTES = 500_000_000
STALL_SECONDS = 120.0
"""How long to wait while no node makes progress: time for several of their retries."""
ENTRIES_MAX = 1000
"""Beyond this, a load removes earlier builds even if the disks have room, because a ConfigMap holds only 1 MiB."""


class Image(NamedTuple):
    """An image in the cluster's list."""

    entry: Entry
    there: int  # How many nodes have the image.
    wanted: int  # How many nodes should have the image.


def load(config: Config, source: str, nodes: Sequence[str], say: Say, *, is_for_release: bool = False) -> None:
    """Load the images of an archive (`-`: standard input) onto all nodes, or onto the given nodes.

    Returns once all nodes that take new pods have the images, and warns about the workloads that will not get them.
    is_for_release: do neither, because a release follows, which waits for the nodes of its own pods. Raises Refusal.
    """
    require_image_store(config)
    with translate_errors(), open_archive(config, source) as archive:
        asyncio.run(_load(config, archive, archive.stat().st_size, nodes, say, is_for_release))


async def _load(
    config: Config, archive: Path, size: int, nodes: Sequence[str], say: Say, is_for_release: bool = False
) -> None:
    # Check the node names first, because loading overwrites this node's copy of an image, which may be the only copy.
    async with admin_client(config) as client:
        if unknown := set(nodes) - {node["metadata"]["name"] for node in await fetch_nodes(client)}:
            raise Refusal(f"there is no node {min(unknown)}", "`knarr get nodes` shows them")
    store = store_of(node_config(config.data_dir, config.node_name, config.cri or "", config.docker_endpoint))
    try:
        digests = await store.load(archive, Progress(size, say))
        tagged = {name: digest for name, digest in digests.items() if is_reference(name) and "@" not in name}
        ids = {Entry(name, digest, size, tuple(nodes)): await store.image_id(name) for name, digest in tagged.items()}
    finally:
        await store.close()
    if tagged:
        await distribute(config, list(ids), say, waits=not is_for_release)
    if tagged and not is_for_release:
        async with admin_client(config) as client:
            for warning in await image_users.warnings(client, ids):
                say(warning)
    if others := ", ".join(sorted(digests.keys() - tagged.keys())):
        hint = "save the image as NAME:TAG, with a lowercase name and no digest"
        raise Refusal(f"{others} was loaded on this node only: other nodes fetch images by a valid tag", hint)


async def save_archive(store: ImageStore, name: str, archive: Path) -> None:
    with await asyncio.to_thread(archive.open, "wb") as file:
        async for piece in store.export(name):
            await asyncio.to_thread(file.write, piece)


async def distribute(config: Config, new_entries: list[Entry], say: Say, *, waits: bool = True) -> None:
    """Add images to the list and wait for the nodes."""
    async with admin_client(config) as client:
        await patch_image_list(client, {entry.key: entry.text() for entry in new_entries})
        for entry in new_entries if waits else ():
            skipped = await wait_for_nodes(entry, lambda: fetch_nodes(client), say)
            say(f"{entry.name} is on {'its nodes' if entry.nodes else 'all nodes'}")
            if not_ready := [name_of(node) for node in skipped if not is_ready(node)]:
                say(f"{', '.join(not_ready)} will fetch it once Ready")
            if cordoned := [name_of(node) for node in skipped if is_ready(node)]:
                say(f"not waiting for the cordoned {', '.join(cordoned)}")
        await _remove_excess(client, say)


async def _remove_excess(client: HttpClient, say: Say) -> None:
    if (excess := len(entries(await read_image_list(client))) - ENTRIES_MAX) <= 0:
        return
    unused = await unused_images.find(client)
    # Remove only superseded builds, because the nodes may have the only copy of a repository's last build.
    if chosen := unused.superseded[:excess]:
        with suppress(Conflict):  # The next load tries again.
            await unused_images.remove(client, unused, chosen)
            names = ", ".join(entry.name for entry in chosen)
            say(f"over {ENTRIES_MAX} images are loaded, so these unused earlier builds were removed: {names}")
    if len(chosen) < excess:
        cure = "make room with `knarr image remove` or `knarr image prune`"
        say(f"warning: over {ENTRIES_MAX} images stay loaded, and loads fail once their list is full; {cure}")


async def wait_for_nodes(entry: Entry, list_nodes: Callable[[], Awaitable[Sequence[Any]]], say: Say) -> list[Any]:
    """Wait until all nodes that take new pods have the image. Returns the other nodes that lack the image.

    Raises Refusal when all nodes have stopped making progress. The message gives each node's reason.
    """
    deadline, last_message = Deadline(STALL_SECONDS), ""
    # Nodes abort stalled transfers, so a running transfer counts as progress. A retry is progress only when it has run
    # longer than all earlier attempts.
    longest: dict[tuple[str, str], int] = {}
    while True:
        nodes = await list_nodes()
        lacking = [node for node in nodes if _lacks_image(node, entry)]
        waiting = [name_of(node) for node in lacking if is_ready(node) and not at(node, "spec", "unschedulable")]
        if not waiting:
            return lacking
        transfers = {node["metadata"]["name"]: transfers_of(node) for node in nodes}
        for name in waiting:
            for image, transfer in transfers[name].items():
                longest[name, image] = max(longest.get((name, image), 0), transfer.seconds)
        deadline.progress((sum(has_image(node, entry) for node in nodes), sum(longest.values())))
        states = {name: transfers[name].get(entry.name, Transfer()) for name in waiting}
        deadline.seconds = LASTING_SECONDS if all(each.error for each in states.values()) else STALL_SECONDS
        if deadline.expired():
            reasons = ", ".join(f"{name} ({each.error or 'it reports no progress'})" for name, each in states.items())
            hint = "the nodes keep trying; see `knarr image list`, and agent.log on these nodes"
            raise Refusal(f"{entry.name} did not reach {reasons}", hint)
        parts = [f"{name} ({why})" if (why := each.error or each.step) else name for name, each in states.items()]
        if last_message != (last_message := f"{entry.name}: waiting for {format_names(parts)}"):
            say(last_message)
        await asyncio.sleep(min(POLL_SECONDS * max(1, len(nodes) / NODES_PER_POLL), POLL_SECONDS_MAX))


def _lacks_image(node: Any, entry: Entry) -> bool:
    return entry.is_for(name_of(node)) and has_real_runtime(node) and not has_image(node, entry)


def list_images(config: Config) -> list[Image]:
    """The cluster's list of images. Raises Refusal."""

    async def ask() -> list[Image]:
        async with admin_client(config) as client:
            nodes = [node for node in await fetch_nodes(client) if has_real_runtime(node)]
            found = []
            for entry in entries(await read_image_list(client)):
                wanted = [node for node in nodes if entry.is_for(node["metadata"]["name"])]
                found.append(Image(entry, sum(has_image(node, entry) for node in wanted), len(wanted)))
            return found

    return asyncio.run(ask())


def remove(config: Config, names: Sequence[str], say: Say) -> None:
    """Remove images from the list. The nodes then delete them, and may pull their names from registries.

    Warns of images that are in use. Raises Refusal.
    """

    async def ask() -> None:
        async with admin_client(config) as client:
            listed = ImageList.parse(await read_image_list(client) or {})
            chosen = set()
            for name in names:
                if not (entry := listed.entries.get(name) or listed.find(full_name(name))) or "@" in name:
                    raise Refusal(f"image {name} was not loaded", "`knarr image list` shows them")
                chosen.add(entry)
            users = await unused_images.users_of(client, chosen, say)
            await patch_image_list(client, {entry.key: None for entry in chosen})
        for entry, (first, *others) in users.items():
            more = f" and {len(others)} more" if others else ""
            say(
                f"warning: {entry.name} is removed, but still named by {first}{more}; new pods must pull it\n"
                "  fix: if no registry has it, load it again. `knarr image prune` removes only unused images"
            )

    asyncio.run(ask())


def prune(config: Config, dry_run: bool) -> list[Entry]:
    """Remove from the list all images that no workload refers to, and return those images. Raises Refusal."""

    async def ask() -> list[Entry]:
        async with admin_client(config) as client:
            unused = await unused_images.find(client)
            try:
                if unused.all and not dry_run:
                    await unused_images.remove(client, unused, unused.all)
            except Conflict:
                raise Refusal("the list of images has just changed; nothing was removed", "try again") from None
            return unused.all

    return asyncio.run(ask())


async def fetch_nodes(client: HttpClient) -> list[Any]:
    return list((await retry_read(client.wire, lambda: client.list(NODES)))["items"])


async def read_image_list(client: HttpClient) -> Any:
    try:
        return await client.get(CONFIG_MAPS, LIST, NAMESPACE)
    except NotFound:
        return None


async def patch_image_list(client: HttpClient, data: dict[str, str | None]) -> None:
    """Change entries of the list; None removes an entry."""
    now = f"{time.time():.3f}"
    times = {LOADED_PREFIX + key: None if text is None else now for key, text in data.items()}
    patch = {"metadata": {"annotations": times | dict.fromkeys(REMOVED_PREFIX + key for key in data)}, "data": data}
    try:
        await client.patch(CONFIG_MAPS, LIST, patch, NAMESPACE)
    except NotFound:
        try:
            fields = {"metadata": {"name": LIST, "annotations": times}, "data": data}
            await client.create(CONFIG_MAPS, {"apiVersion": "v1", "kind": "ConfigMap", **fields}, NAMESPACE)
        except AlreadyExists:
            await client.patch(CONFIG_MAPS, LIST, patch, NAMESPACE)


def has_image(node: Any, entry: Entry) -> bool:
    """Whether a node reports that it has the image."""
    return reports_image(node, entry.name, entry.reference)


def has_real_runtime(node: Any) -> bool:
    version: str = node.get("status", {}).get("nodeInfo", {}).get("containerRuntimeVersion", "")
    return not version.startswith("hollow:")


def require_image_store(config: Config) -> None:
    """Raises Refusal if this host's node is hollow, or if this user may not load images."""
    if not config.real:
        raise Refusal("this host's node runs no real containers", "run the command on a host whose node does")
    if os.geteuid() != 0:
        raise Refusal("loading images needs root", "run it as root, with sudo")


@contextmanager
def open_archive(config: Config, source: str) -> Iterator[Path]:
    """The archive as a file; standard input is stored in a temporary file."""
    if source != "-":
        yield Path(source)
        return
    with tempfile.NamedTemporaryFile(dir=config.data_dir, prefix="image-") as file:
        spool(sys.stdin.buffer, file, config.paths.data_dir)
        yield Path(file.name)


@contextmanager
def translate_errors() -> Iterator[None]:
    """Converts errors of the node's tools and the disk to messages for the user."""
    try:
        yield
    except AgentError as error:
        raise Refusal(error.message, error.hint) from None
    except ArchiveError as error:
        raise Refusal(str(error), error.hint) from None
    except OSError as error:
        raise Refusal(
            f"{error.filename or 'the archive'}: {error.strerror}", "name a file, or - for standard input"
        ) from None


@asynccontextmanager
async def admin_client(config: Config) -> AsyncIterator[HttpClient]:
    """A client with administrator rights. Raises Refusal if this host has none, or if the server refuses it."""
    if not exists(config.paths.admin_kubeconfig):
        raise Refusal("this host is a node, and only masters may do this", "run it on a master")
    try:
        async with HttpClient(load_kubeconfig(config.paths.admin_kubeconfig)) as client:
            yield client
    except ConnectionFailed as error:
        raise Refusal(f"the cluster does not respond: {error}", "see `knarr status`") from None
    except ApiError as error:
        raise Refusal(f"the cluster refuses it: {error}", "see `knarr status`") from None


class Progress:
    """Reports how much of an archive has been read, in tenths.

    Without a terminal, it reports only for a large archive.
    """

    def __init__(self, size: int, say: Say) -> None:
        self._size, self._say, self._tenths = size, say, 0

    def __call__(self, count: int) -> None:
        tenths = count * 10 // max(self._size, 1)
        if tenths > self._tenths and (self._size >= LARGE_BYTES or sys.stderr.isatty()):
            self._tenths = tenths
            self._say(f"{tenths * 10} % of {self._size / 1e6:.1f} MB loaded")

"""Copies an image between nodes if a pod names it by a digest that its registry has dropped.

The node that has the image decides who gets it, much as the registry would have. A private image goes only to a pod
with a Secret that may use it there. The request names that Secret by its uid, so no login reaches another node.

    GET /images/DIGEST?repository=docker.io/acme/web&secret=UID&nodeLogin=user:NAME
"""

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from weakref import WeakValueDictionary

from knarr.client import ApiError
from knarr.kits.objects import Object, at, is_ready

from ..errors import AgentError
from ..node.image_status import IMAGES_MAX
from ..runtime import ImagePullError, Runtime, RuntimeCallError
from ..runtime.image_names import repository_of
from .image_list import Entry
from .lazy_store import opened
from .peers import Exports, copy_image, node_server_url
from .pull_records import PullRecords
from .pull_secrets import SecretLogin, registry_of
from .registries import Registries
from .rewritten_pulls import listed_image
from .store import ImageStore

PEERS_MAX = 16
_DROPPED = re.compile(r": not found|manifest unknown")
"""How containerd and Docker say that a registry has accepted a request, but lacks the image. Docker has the same
status for a denied request."""


class PinnedImages:
    """list_peers: returns the other nodes. fetch: takes a peer's URL, a digest and the query."""

    def __init__(
        self,
        runtime: Runtime,
        open_store: Callable[[], ImageStore],
        folder: Path,
        records: PullRecords,
        registries: Registries,
        list_peers: Callable[[], Awaitable[Sequence[Object]]],
        fetch: Callable[..., AsyncIterator[bytes]],
    ) -> None:
        self._runtime = runtime
        self._open_store = open_store
        self._folder = folder
        self._records = records
        self._registries = registries
        self._list_peers = list_peers
        self._fetch = fetch
        self._exports = Exports()
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def copy(
        self, reference: str, logins: Sequence[SecretLogin], failure: RuntimeCallError
    ) -> tuple[str, SecretLogin | None]:
        """Get an image whose pull has failed. Returns its id, and the login that got it if it is private.

        Raises `failure` unless the registry has dropped a digest, and ImagePullError if no node sends the image.
        """
        digest = reference.partition("@")[2]
        if not digest or not _DROPPED.search(str(failure)):
            raise failure
        name = f"{repository_of(reference)}@{digest}"
        try:
            # The lock protects the archive's file, which is named after the image.
            async with self._locks.setdefault(name, asyncio.Lock()), opened(self._open_store) as store:
                used = await self._copy(store, name, logins)
        except (AgentError, ApiError) as error:
            raise ImagePullError(f"{failure}; it was not copied either: {error.message}") from None
        return (await listed_image(self._runtime, name)).id, used

    async def _copy(self, store: ImageStore, name: str, logins: Sequence[SecretLogin]) -> SecretLogin | None:
        if not await store.can_load_digests():
            raise AgentError("Docker can do that only with the containerd image store")
        sizes = _possible_sources(await self._list_peers(), name)
        repository, _, digest = name.partition("@")
        entry = Entry(name, digest, max(sizes.values(), default=0))

        failure = AgentError("")
        for login in (None, *(each for each in logins if each.secret_uid)):
            secret = login.secret_uid if login else ""
            query = {"repository": repository, "secret": secret, "nodeLogin": self._node_login(name)}
            try:
                await copy_image(store, self._folder, list(sizes), partial(self._fetch, query=query), entry)
                return login
            except AgentError as error:
                failure = error
        raise failure

    async def export(self, digest: str, query: Mapping[str, str]) -> AsyncIterator[bytes]:
        """The archive of a pulled image, for another node. Raises LookupError if the image is not here or is denied,
        ValueError if too many nodes are being served, RuntimeCallError."""
        name = f"{query['repository']}@{digest}"
        image = await self._runtime.image(name)
        # A runtime pins the images that knarr has not pulled, such as those of Docker's other users.
        if image is None or image.pinned:
            raise LookupError("this node does not have the image")
        # An image counts as public on this node even if it took the node's own login to pull it.
        has_same_login = self._node_login(name) in ("", query.get("nodeLogin", ""))
        is_open = has_same_login and self._records.is_granted(name, image)
        if not (is_open or self._records.is_granted_to_secret(name, image, query.get("secret", ""))):
            raise LookupError("this node does not have the image")
        return self._exports.serve(self._archive(name))

    async def _archive(self, name: str) -> AsyncIterator[bytes]:
        async with opened(self._open_store) as store:
            async for piece in store.export(name):
                yield piece

    def _node_login(self, name: str) -> str:
        login = self._registries.login(registry_of(name))
        return "" if login is None else f"user:{login.get('username', '')}"


def _possible_sources(nodes: Sequence[Object], name: str) -> dict[str, int]:
    """The URL of each Ready node that reports the image, with the image's size. The nodes that may have left the image
    out of a full report come last, with the size of their largest image."""
    reporting, possible = {}, {}
    for node in filter(is_ready, nodes):
        images = at(node, "status", "images") or ()
        if own := [each for each in images if name in map(_with_registry, each["names"])]:
            reporting[node_server_url(node)] = own[0].get("sizeBytes", 0)
        elif len(images) >= IMAGES_MAX:
            possible[node_server_url(node)] = max(each.get("sizeBytes", 0) for each in images)
    return dict([*reporting.items(), *possible.items()][:PEERS_MAX])


def _with_registry(name: str) -> str:
    return f"{repository_of(name)}@{name.partition('@')[2]}"

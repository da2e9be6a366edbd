"""Sources: each resource has one informer and one view, which all controllers share. Also the catalog of all
resources.

A source passes the keys of changed objects to its readers. It also wakes callers that wait to see their own write.
"""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from typing import Final

from knarr._core import View
from knarr.client.discovery import discover, stale_message
from knarr.client.errors import ApiError, NotFound
from knarr.client.follow import Follower
from knarr.client.http import HttpClient
from knarr.client.protocol import Resource
from knarr.client.resources import API_SERVICES, CUSTOM_RESOURCE_DEFINITIONS
from knarr.controllers.runtime.declare import META_PATHS, ApiService, Catalog, Lens, Meta, paths_of
from knarr.controllers.runtime.plan import Event, reference
from knarr.kits.log_format import library_logger

_log = library_logger(__name__)

METADATA_ONLY: Final = "application/json;as=PartialObjectMetadata{};g=meta.k8s.io;v=v1,application/json"
_DISCOVERY_PERIOD: Final = 30.0  # seconds, as in kube-controller-manager's garbage collector
_UNWATCHED: Final = {"events", "events.events.k8s.io"}  # Events are numerous, they expire, and they own no objects.
_REQUIRED_VERBS: Final = frozenset({"list", "watch", "delete"})
_PAGE: Final = 1000
_LARGE_OBJECTS_PAGE: Final = 50  # The page size for objects of up to 1 MiB, to fit a small master's memory.
# How long the view of a custom resource is kept after its CRD is deleted. The garbage collector needs the view to
# collect the dependents of the deleted objects.
_FORMER_SECONDS: Final = 600.0
_RECHECK_PERIOD: Final = 2.0  # seconds between two checks while a resource cannot be listed

Reader = Callable[[list[str]], None]


class Source:
    """The view of one resource, and the informer that updates it."""

    def __init__(
        self,
        client: HttpClient,
        resource: Resource,
        view: View,
        *,
        metadata_only: bool = False,
        namespace: str = "",
        query: str = "",
    ) -> None:
        self.namespace = namespace if resource.namespaced else ""  # "" means all.
        self.resource = resource
        self.view = view
        self._client = client
        self.meta: Lens[Meta] = view.lens(Meta, META_PATHS)
        self._readers: list[tuple[int, Reader]] = []
        self._waiters: list[Callable[[], bool]] = []
        self.listeners: list[Callable[[], None]] = []  # Called after changes; in a large view, a little later.
        self.informer = Follower(
            client,
            resource,
            view,
            self.dispatch,
            accept=METADATA_ONLY.format("") if metadata_only else "application/json",
            list_accept=METADATA_ONLY.format("List") if metadata_only else "",
            page=_LARGE_OBJECTS_PAGE if resource.group_resource in ("configmaps", "secrets") else _PAGE,
            namespace=self.namespace,
            query=query,
        )

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Run the informer during the block. The view counts as synced only after a new list."""
        self.informer.synced.clear()
        self.informer.attempted.clear()
        async with asyncio.TaskGroup() as group:
            informer = group.create_task(self.informer.run())
            yield
            informer.cancel()

    async def run_once_served(self) -> None:
        """Wait until the server has the resource, without logging failures. Then run the informer."""
        while await self._is_missing():  # noqa: ASYNC110 - discovery cannot be watched
            await asyncio.sleep(_RECHECK_PERIOD)
        await self.informer.run()

    async def _is_missing(self) -> bool:
        try:
            await self._client.request("GET", self.resource.path(self.namespace), params={"limit": "1"})
        except ApiError as error:
            return isinstance(error, NotFound)  # The informer reports other errors.
        return False

    def read(self, subscription: int, reader: Reader) -> None:
        self._readers.append((subscription, reader))

    def unsubscribe(self, subscription: int) -> None:
        """End a subscription and its reader."""
        self._readers = [reader for reader in self._readers if reader[0] != subscription]
        self.view.unsubscribe(subscription)

    def add_waiter(self, wake: Callable[[], bool]) -> None:
        """Call `wake` now and right after each change, until it returns True."""
        self.view.set_awaited(True)
        if not wake():
            self._waiters.append(wake)
        self.view.set_awaited(bool(self._waiters))

    def dispatch(self) -> None:
        """Notify readers and waiters of changes."""
        for subscription, reader in self._readers:
            keys = self.view.take(subscription)
            if keys:
                reader(keys)
        for listener in self.listeners:
            listener()
        if self._waiters:
            self._waiters = [wake for wake in self._waiters if not wake()]
            self.view.set_awaited(bool(self._waiters))


class CatalogSources:
    """Maintains a `Catalog`: a metadata view of each of the server's resources. If controllers read a resource anyway,
    the catalog shares their view.

    A resource is left out while it cannot be listed, for example because it was deleted after discovery. The catalog
    is incomplete meanwhile.

    on_unlisted: is called with an Event about a failed list. The Event refers to the resource's definition.
    """

    def __init__(
        self,
        client: HttpClient,
        shared: dict[Resource, Source],
        on_new: Callable[[Source], None],
        on_gone: Callable[[Resource], None],
        spawn: Callable[[Source], asyncio.Task[None]],
        on_unlisted: Callable[[Event], Awaitable[None]],
    ) -> None:
        self.catalog = Catalog()
        self._client = client
        self._shared = shared
        self._former_until: dict[tuple[str, str], float] = {}
        self._own: dict[Resource, tuple[Source, asyncio.Task[None]]] = {}
        self._on_new = on_new
        self._on_gone = on_gone
        self._spawn = spawn
        self._on_unlisted = on_unlisted
        self.synced = asyncio.Event()
        self._changed = asyncio.Event()

    async def run(self) -> None:
        with contextlib.ExitStack() as subscriptions:
            # Repeat discovery whenever the conditions of a CRD or an APIService change.
            for resource, fields in (
                (CUSTOM_RESOURCE_DEFINITIONS, ["status.conditions"]),
                (API_SERVICES, paths_of(ApiService)),
            ):
                if source := self._shared.get(resource):
                    subscription = source.view.subscribe("itself", fields)
                    source.read(subscription, lambda keys: self._changed.set())
                    subscriptions.callback(source.unsubscribe, subscription)
            await self._discover()

    async def _discover(self) -> None:
        while True:
            self._changed.clear()
            api_services = self._remote_api_service_uids()
            try:
                served, stale = await discover(self._client)
            except ApiError as error:
                self.catalog.complete = False
                self.catalog.failures = [str(error)]
                _log.warning("discovery failed", extra={"error": str(error)})
                await asyncio.sleep(1.0)
                continue
            resources = {each.resource: frozenset(each.verbs) for each in served if each.preferred}
            # The objects of an aggregated API that is down still exist, so their views stay.
            kept = {resource: _REQUIRED_VERBS for resource in self.catalog.entries if resource.api_version in stale}
            unlisted = await self._update_catalog(list((resources | kept).items()))
            self.catalog.api_services = api_services
            self.catalog.singly_deleted = frozenset(
                resource for resource, verbs in resources.items() if "deletecollection" not in verbs
            )
            self.catalog.unlisted = list(unlisted.values())
            failures = [*map(stale_message, stale), *unlisted.values()]
            self.catalog.failures = failures
            self.catalog.complete = not failures
            self.synced.set()
            for resource, message in unlisted.items():
                await self._report_list_failure(resource, message)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_RECHECK_PERIOD if unlisted else _DISCOVERY_PERIOD):
                    await self._changed.wait()

    def _remote_api_service_uids(self) -> frozenset[str]:
        source = self._shared.get(API_SERVICES)
        rows = source.view.lens(ApiService, paths_of(ApiService)).all() if source else ()
        return frozenset(row.uid for row in rows if row.service)

    async def _report_list_failure(self, resource: Resource, message: str) -> None:
        definitions = self._shared.get(CUSTOM_RESOURCE_DEFINITIONS)
        row = definitions.meta.get("", resource.group_resource) if definitions else None
        if row is not None:
            regarding = reference(CUSTOM_RESOURCE_DEFINITIONS, "", row.name, row.uid)
            await self._on_unlisted(Event(regarding, "ListFailed", message, "Warning"))

    def _update_former(self, gone: Collection[Resource], served: Collection[Resource]) -> None:
        now, former = time.monotonic(), self.catalog.former
        for resource in gone:
            former[resource.group, resource.kind] = resource, self.catalog.entries[resource]
            self._former_until[resource.group, resource.kind] = now + _FORMER_SECONDS
        expired = [kind for kind, until in self._former_until.items() if until <= now]
        for kind in (*expired, *((resource.group, resource.kind) for resource in served)):
            former.pop(kind, None)
            self._former_until.pop(kind, None)

    async def _update_catalog(self, resources: Sequence[tuple[Resource, frozenset[str]]]) -> dict[Resource, str]:
        """Update the catalog. Returns the resources that cannot be listed, each with a message."""
        entries: dict[Resource, Lens[Meta]] = {}
        unseen: list[Resource] = []
        added: list[Source] = []
        for resource, verbs in resources:
            if resource.group_resource in _UNWATCHED or not {"list", "watch"} <= verbs:
                if "deletecollection" in verbs:
                    unseen.append(resource)
                continue
            if "delete" not in verbs:
                continue
            source = self._shared.get(resource) or (self._own[resource][0] if resource in self._own else None)
            if source is None:
                source = Source(self._client, resource, View(list(META_PATHS)), metadata_only=True)
                self._own[resource] = (source, self._spawn(source))
                added.append(source)
            elif resource not in self.catalog.entries:
                added.append(source)
            entries[resource] = source.meta
        for resource in [resource for resource in self._own if resource not in entries]:
            self._own.pop(resource)[1].cancel()
        # Wait for all new lists first, so that no owner is mistaken for missing.
        await asyncio.gather(*(source.informer.attempted.wait() for source in added))
        unlisted = {
            source.resource: f"{source.resource.group_resource} cannot be listed: {source.informer.last_error}"
            for source in added
            if not source.informer.synced.is_set()
        }
        added = [source for source in added if source.resource not in unlisted]
        entries = {resource: lens for resource, lens in entries.items() if resource not in unlisted}
        gone = [resource for resource in self.catalog.entries if resource not in entries]
        self._update_former(gone, entries)
        self.catalog.entries, self.catalog.unseen = entries, unseen
        for resource in gone:
            self._on_gone(resource)
        for source in added:
            self._on_new(source)
        for source in added:  # dispatch after all lists have ended, because an owner may be of any kind
            source.dispatch()
        return unlisted

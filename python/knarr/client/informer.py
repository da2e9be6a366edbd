"""An informer: one list, then one watch that is resumed forever, whose data goes to a sink.

               list (paged, from the server's cache)
    START ----------------------------------------> LISTED --- watch from its revision ---> FOLLOWING
      ^                                                                                      ^  |  |
      |                                                      events and bookmarks move it on |  |  |
      |                                                                                      +--+  |
      |                              the watch ended or broke: resumed from the last revision ^----+
      |  410 Expired: list anew, after a back-off                                                  |
      +--------------------------------------------------------------------------------------------+

The sink gets the bytes as the server sent them, so that a view in the core can parse them without Python objects.
`ObjectSink` turns them into callbacks with dicts, for users that watch only a few objects (the agent). The back-off
starts at 0.8 s and doubles up to 30 s, with jitter, as in client-go's reflector. If a working watch breaks, the
back-off starts at 0.2 s.

With a `FeedClient`, the watch is a subscription of the client's feed, which resumes it by itself. If the informer asks
for differences, the subscription also brings the list.
"""

import asyncio
import json
import random
import re
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol, cast

from knarr.client.errors import ApiError, ConnectionFailed, Expired, TooManyRequests, error_from_status
from knarr.client.http import HttpClient
from knarr.client.large_events import LargeEvents, decode_header
from knarr.client.pages import Query, continue_token, follow_tokens_async
from knarr.client.protocol import Client, Object, Resource
from knarr.kits.log_format import library_logger
from knarr.kits.tasks import report_member_health

if TYPE_CHECKING:
    from knarr.client.feed import FeedClient

_log = library_logger(__name__)

_PAGE: Final = 500  # objects per list request
_BACKOFF_FIRST: Final = 0.8  # seconds
# The seconds before reconnecting after a working watch broke. The delay is short, because another server is probably
# available at the same address.
_BACKOFF_RECONNECT: Final = 0.2
_BACKOFF_MAX: Final = 30.0  # seconds
_BACKOFF_URGENT_MAX: Final = 2.0  # seconds
_WATCH_MIN: Final = 300  # seconds; the requested duration of a watch is random, from this to twice as long
_SHORT_WATCHES_MAX: Final = 100  # After this many short watches in a row, the informer backs off.
_WORKING_SECONDS: Final = 5.0  # seconds after which a watch counts as working
# Failures are reported only after they have lasted this long. A restart of the server takes less time.
_REPORT_FAILURE_SECONDS: Final = 20.0
_RECOVERY_SECONDS: Final = 1.0  # seconds that an accepted watch must last to end a series of failures
_ITEMS_START: Final = re.compile(r'\{"kind":"\w+","apiVersion":"[^"]*","metadata":\{[^{}]*\},"items":\[')


class Sink(Protocol):
    """The receiver of an informer's data. The informer calls it from its event loop."""

    def begin(self) -> None:
        """A list begins. When the list ends, the objects that were not in it count as deleted."""

    def page(self, body: bytes) -> tuple[str, str]:
        """Process one page of a list. Returns its resourceVersion and continue token ("" at the end)."""

    def finish(self, resource_version: str) -> None:
        """The list is complete; objects not seen since `begin` are gone."""

    def chunk(self, body: bytes) -> str:
        """Bytes of a watch, split anywhere. Returns the newest revision in them ("" if there is none). Raises ApiError
        for an ERROR event (Expired: 410)."""

    def reset(self) -> None:
        """A watch ended: discard the incomplete rest of its last chunk."""


def _is_revision_too_large(error: ApiError) -> bool:
    """Whether the server does not have our revision yet: it may have been restored from a backup."""
    return any(cause.get("reason") == "ResourceVersionTooLarge" for cause in error.causes())


class Informer:
    """Keeps a sink in sync with the server. While lists or watches keep failing, the last reason is in `error`, and in
    the health of the supervised task that runs the informer."""

    def __init__(
        self,
        client: Client,
        resource: Resource,
        sink: Sink,
        *,
        namespace: str = "",
        label_selector: str = "",
        field_selector: str = "",
        accept: str = "application/json",
        list_accept: str = "",  # the media type of lists, if it differs from that of watched objects
        page: int = _PAGE,
        seed: int | None = None,
        consistent: bool = False,  # read the first list at the newest revision, not from the cache
        changed_fields: Sequence[str] = (),  # the server may omit updates that change none of these dotted paths
        on_error_change: Callable[[], object] = lambda: None,  # called when `error` is set or cleared
        # Rate-limit the events of large objects (large_events.py). The sink must be an ObjectSink or a VersionSink.
        paced: bool = False,
        urgent: bool = False,  # retry every few seconds while no server is available
        differences: bool = False,  # for a whole kind: a feed may send only what agents read (`FeedClient.replicate`)
    ) -> None:
        if paced and not isinstance(sink, _ParsingSink):
            raise TypeError("a paced informer needs an ObjectSink or a VersionSink")
        self._large_events = sink.enable_pacing() if paced and isinstance(sink, _ParsingSink) else None
        self.error: ApiError | None = None
        self._on_error_change = on_error_change
        self._failing_since: float | None = None
        self._recovery: asyncio.TimerHandle | None = None
        self._changed_fields = ",".join(changed_fields)
        self._consistent, self._urgent = consistent, urgent
        # Only agents have a feed, so other processes do not load its module.
        self._feed = cast("FeedClient", client) if getattr(type(client), "has_feed", False) else None
        self._differences = differences
        self._is_forbidden = False
        self._last_interruption = ""
        self.resource = resource
        self.synced = asyncio.Event()
        self.failures = 0
        self._client = client
        self._sink = sink
        self._path = resource.path(namespace)
        self._select = {"labelSelector": label_selector, "fieldSelector": field_selector}
        self._accept = accept
        self._list_accept = list_accept or accept
        self._page = page
        self._random = random.Random(seed)
        self._revision = ""
        self._backoff = _BACKOFF_FIRST
        self._short_watches = 0

    @property
    def is_forbidden(self) -> bool:
        """Whether the server has refused the last list or watch, so that objects change unnoticed."""
        return self._is_forbidden

    async def run(self) -> None:
        """Runs until cancelled. Errors of the server or the connection are logged, counted and retried."""
        if self._large_events:
            self._large_events.resume()
        try:
            while True:
                await self._list_and_watch()
        finally:
            if self._large_events:
                self._large_events.pause()
            self._report_health(None)

    async def _list_and_watch(self) -> None:
        try:
            if self._differences and self._feed is not None:
                await self._follow_differences(self._feed)
                return
            if not self._revision:
                await self.list()
            await self.follow()
        except ApiError as error:
            if isinstance(error, Expired) or _is_revision_too_large(error):
                _log.info("watch expired, listing again", extra={"resource": self.resource.group_resource})
                self._revision = ""
                await self._back_off(None)
                return
            self._record_failure(error)
            if self._urgent and (isinstance(error, ConnectionFailed) or error.code == HTTPStatus.SERVICE_UNAVAILABLE):
                self._backoff = min(self._backoff, _BACKOFF_URGENT_MAX)
            _log.warning("list or watch failed", extra={"resource": self.resource.group_resource, "error": str(error)})
            await self._back_off(error.retry_after if isinstance(error, TooManyRequests) else None)

    def _record_failure(self, error: ApiError) -> None:
        self.failures += 1
        self._is_forbidden |= error.code == HTTPStatus.FORBIDDEN
        if self._failing_since is None:
            self._failing_since = time.monotonic()
        if time.monotonic() - self._failing_since >= _REPORT_FAILURE_SECONDS:
            self.error = error
            self._report_health(str(error))
            self._on_error_change()

    def _on_feed_failure(self, error: ApiError) -> None:
        """Handle a failure after which the feed tries again. It does so every few seconds, so log only a new reason."""
        self._cancel_recovery()
        self._record_failure(error)
        if str(error) != self._last_interruption:
            self._last_interruption = str(error)
            _log.warning("list or watch failed", extra={"resource": self.resource.group_resource, "error": str(error)})

    def _cancel_recovery(self) -> None:
        if self._recovery is not None:
            self._recovery.cancel()

    def _on_watch_opened(self) -> None:
        self._is_forbidden = False
        self._last_interruption = ""
        if self._failing_since is not None:
            self._recovery = asyncio.get_running_loop().call_later(_RECOVERY_SECONDS, self._clear_error)

    def _clear_error(self) -> None:
        self._failing_since = None
        if self.error is not None:
            self.error = None
            self._report_health(None)
            self._on_error_change()

    def _report_health(self, reason: str | None) -> None:
        report_member_health(f"watch/{self.resource.group_resource}", self, reason)

    def _stream(self) -> AsyncIterator[bytes]:
        selection = self._params(changedFields=self._changed_fields)
        if self._feed is not None:
            return self._feed.subscribe(
                self._path,
                self._revision,
                selection,
                accept=self._accept,
                on_open=self._on_watch_opened,
                on_failure=self._on_feed_failure,
            )
        seconds = _WATCH_MIN + self._random.randrange(_WATCH_MIN)
        watch = {"watch": "true", "allowWatchBookmarks": "true", "timeoutSeconds": str(seconds)}
        params = selection | self._params(**watch, resourceVersion=self._revision)
        # HttpClient retries a 429 silently, so count the watch as open only once the server has accepted it.
        if isinstance(self._client, HttpClient):
            return self._client.stream(self._path, params=params, accept=self._accept, on_open=self._on_watch_opened)
        self._on_watch_opened()
        return self._client.stream(self._path, params=params, accept=self._accept)

    async def list(self) -> None:
        """List all pages. As in client-go's reflector, the first list accepts any revision from the server's cache
        (resourceVersion 0). Later lists request the newest state, because a cached revision could lead to the same 410
        again."""
        self._sink.begin()
        params = self._params(limit=str(self._page))
        if not self.synced.is_set() and not self._consistent:
            params["resourceVersion"] = "0"
            params["resourceVersionMatch"] = "NotOlderThan"

        async def read(query: Query) -> tuple[str, str]:
            body = await self._client.request("GET", self._path, params=query, accept=self._list_accept)
            return self._sink.page(body)

        revisions = [revision async for revision in follow_tokens_async(read, params)]
        self._sink.finish(revisions[-1])
        self._revision = revisions[-1]
        self.synced.set()

    async def follow(self) -> None:
        """Run one watch, from the last revision until it ends."""
        async with self._watching():
            async for chunk in self._stream():
                self._revision = self._sink.chunk(chunk) or self._revision
                del chunk  # Free the chunk, or every idle watch would hold its last chunk.

    async def _follow_differences(self, client: FeedClient) -> None:
        """Run one subscription to a table. Its first chunks are the pages of a list."""
        chunks = client.replicate(self._path, on_open=self._on_watch_opened, on_failure=self._on_feed_failure)
        is_listing = None  # until the first page: a subscription that is refused must leave the sink as it is
        async with self._watching():
            async for chunk in chunks:
                if is_listing is False:
                    self._sink.chunk(chunk)
                else:
                    if is_listing is None:
                        self._sink.begin()
                    revision, token = self._sink.page(chunk)
                    if not (is_listing := bool(token)):
                        self._sink.finish(revision)
                        self.synced.set()
                del chunk

    @asynccontextmanager
    async def _watching(self) -> AsyncIterator[None]:
        """Surrounds one watch, and adapts the back-off to how long it has lasted."""
        began = time.monotonic()
        self._sink.reset()
        try:
            yield
        finally:
            self._cancel_recovery()
            if time.monotonic() - began > _WORKING_SECONDS:
                self._backoff, self._short_watches = _BACKOFF_RECONNECT, 0
            elif time.monotonic() - began < 1.0:
                self._short_watches += 1
        if self._short_watches > _SHORT_WATCHES_MAX:  # if a server keeps ending watches immediately, increase the delay
            await self._back_off(None)

    async def _back_off(self, retry_after: float | None) -> None:
        pause = retry_after if retry_after is not None else self._backoff * (1 + self._random.random())
        self._backoff = min(self._backoff * 2, _BACKOFF_MAX)
        await asyncio.sleep(pause)

    def _params(self, **given: str) -> dict[str, str]:
        return {key: value for key, value in (self._select | given).items() if value}


Handler = Callable[[str, Object, Object | None], None]
"""Gets ADDED, MODIFIED or DELETED, the object, and its previous state. A new list reports only what has changed."""


class _ParsingSink(ABC):
    """Parses lists and watches into dicts of the class `objects`."""

    def __init__(self, objects: type[Object] = dict) -> None:
        self._decoder = json.JSONDecoder(object_hook=None if objects is dict else objects)
        self._seen: set[tuple[str, str]] = set()
        self._rest = bytearray()
        self._large_events: LargeEvents | None = None

    def enable_pacing(self) -> LargeEvents:
        self._large_events = LargeEvents(self._apply_line)
        return self._large_events

    @abstractmethod
    def _put(self, item: Object) -> None: ...

    @abstractmethod
    def _drop(self, key: tuple[str, str], last: Object) -> None: ...

    def begin(self) -> None:
        self._seen = set()
        if self._large_events:
            self._large_events.clear()

    def page(self, body: bytes) -> tuple[str, str]:
        text = body.decode()
        start = _ITEMS_START.match(text)
        page: dict[str, Any] = self._decoder.decode(start[0] + "]}" if start else text)
        kind, api_version = str(page.get("kind", "")).removesuffix("List"), page.get("apiVersion", "")
        for item in self._decode_items(text, start.end()) if start else page.get("items") or ():
            item.setdefault("kind", kind)
            item.setdefault("apiVersion", api_version)
            self._seen.add(_key(item))
            self._put(item)
        meta = page.get("metadata") or {}
        return str(meta.get("resourceVersion") or ""), continue_token(page)

    def _decode_items(self, text: str, offset: int) -> Iterator[Object]:
        """Decode one item at a time, because a decoded page can take twenty times its size."""
        while text[offset] != "]":
            if text[offset] in ", \t\r\n":
                offset += 1
            else:
                item, offset = self._decoder.raw_decode(text, offset)
                yield item

    def reset(self) -> None:
        self._rest = bytearray()

    def chunk(self, body: bytes) -> str:
        self._rest += body
        if b"\n" not in body:  # a large object comes in many chunks
            return ""
        *lines, self._rest = self._rest.split(b"\n")
        revision = ""
        for line in map(bytes, filter(None, lines)):
            if self._large_events is None or (event := decode_header(line)) is None:
                revision = self._apply_line(line)
                continue
            revision = event["object"]["metadata"]["resourceVersion"]
            if event["type"] == "DELETED":
                self._apply(event)
            else:
                self._large_events.put(*_key(event["object"]), line)
        return revision

    def _apply_line(self, line: bytes) -> str:
        """Apply one event, and return its revision. Read the revision first, as a handler may change the object."""
        event: Object = self._decoder.decode(line.decode())
        if event["type"] == "ERROR":
            raise error_from_status(event["object"])
        revision: str = event["object"]["metadata"]["resourceVersion"]
        if event["type"] != "BOOKMARK":
            self._apply(event)
        return revision

    def _apply(self, event: Object) -> None:
        item = event["object"]
        if self._large_events:
            self._large_events.discard(*_key(item))
        if event["type"] == "DELETED":
            self._drop(_key(item), item)
        else:
            self._put(item)


class ObjectSink(_ParsingSink):
    """Stores objects by (namespace, name) and calls a handler for each change. For thousands, use the core's views."""

    def __init__(
        self,
        handler: Handler | None = None,
        objects: type[Object] = dict,  # the dict class of the objects
        keep: Callable[[Object], Object] | None = None,  # selects the parts to store; by default all
    ) -> None:
        super().__init__(objects)
        self.objects: dict[tuple[str, str], Object] = {}
        self._keep = keep
        self._handler = handler

    def finish(self, resource_version: str) -> None:
        for key in [key for key in self.objects if key not in self._seen]:
            self._drop(key, self.objects[key])
        self._seen = set()

    def _put(self, item: Object) -> None:
        if self._keep is not None:
            item = self._keep(item)
        key = _key(item)
        before = self.objects.get(key)
        if before is not None and before["metadata"].get("uid") != item["metadata"].get("uid"):
            self._drop(key, before)
            before = None
        self.objects[key] = item
        if before is not None and before["metadata"]["resourceVersion"] == item["metadata"]["resourceVersion"]:
            return
        if self._handler is not None:
            self._handler("ADDED" if before is None else "MODIFIED", item, before)

    def _drop(self, key: tuple[str, str], last: Object) -> None:
        before = self.objects.pop(key, None)
        if before is not None and self._handler is not None:
            self._handler("DELETED", last, before)


class ObjectVersion(NamedTuple):
    uid: str
    resource_version: str


class VersionSink(_ParsingSink):
    """A sink that stores only each object's version, and leaves it to the handler to store anything else.

    The handler gets (namespace, name), and the object or None if the object is gone.
    """

    def __init__(self, handler: Callable[[tuple[str, str], Object | None], None]) -> None:
        super().__init__()
        self.versions: dict[tuple[str, str], ObjectVersion] = {}
        self._handler = handler

    def finish(self, resource_version: str) -> None:
        for key in self.versions.keys() - self._seen:
            self._drop(key, {})
        self._seen = set()

    def clear(self) -> None:
        """Treat all objects as gone."""
        self.begin()
        self.finish("")

    def _put(self, item: Object) -> None:
        key, meta = _key(item), item["metadata"]
        version, before = ObjectVersion(meta.get("uid", ""), meta["resourceVersion"]), self.versions.get(key)
        if before is not None and before.uid != version.uid:
            self._drop(key, item)
        if version != before:
            self.versions[key] = version
            self._handler(key, item)

    def _drop(self, key: tuple[str, str], last: Object) -> None:
        if self.versions.pop(key, None) is not None:
            self._handler(key, None)


def _key(item: Object) -> tuple[str, str]:
    meta = item["metadata"]
    return meta.get("namespace", ""), meta["name"]

"""`FeedClient`: a client whose watches share one stream, the feed. Only knarr's masters offer it, from 0.7 on.

The core keeps the feed open, and resumes all its subscriptions together when it breaks (rust/knarr-client/src/feed). So
a watch does not end with its connection. It ends only when the server refuses it, for example with 403 or 410.
"""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import closing
from functools import cached_property, partial
from urllib.parse import quote, urlencode

from knarr._core import Feed, Subscription
from knarr.client.errors import ApiError, BadRequest
from knarr.client.http import HttpClient
from knarr.client.protocol import Params

OnOpen = Callable[[], object]
"""Called when a master has accepted the subscription: at first, and after each failure."""
OnFailure = Callable[[ApiError], object]
"""Called when an attempt to open or resume the subscription has failed. The feed keeps trying."""


class FeedClient(HttpClient):
    """An `Informer` with this client subscribes to the feed instead of opening a watch."""

    has_feed = True
    _feed_headers: Sequence[tuple[str, str]] = ()

    @cached_property
    def feed(self) -> Feed:
        """The feed on this client's connection. It is opened by the first subscription."""
        return Feed(self.transport)

    def share(self, other: FeedClient, headers: Sequence[tuple[str, str]] = ()) -> None:
        """Use the other client's connections and feed from now on. headers: those of an impersonation."""
        self.transport = other.transport.with_headers(list(headers)) if headers else other.transport
        self.feed = other.feed
        self._feed_headers = headers

    def subscribe(
        self, path: str, revision: str, selection: Params, *, accept: str, on_open: OnOpen, on_failure: OnFailure
    ) -> AsyncIterator[bytes]:
        """Yield the body of a watch from a list's revision, with bookmarks. Raises ApiError."""
        target = f"{path}?{urlencode(selection, quote_via=quote)}" if selection else path
        headers = [*self._feed_headers, *([] if accept == "application/json" else [("Accept", accept)])]
        return self._read(partial(self.feed.subscribe, target, int(revision), headers), on_open, on_failure)

    def replicate(self, path: str, *, on_open: OnOpen, on_failure: OnFailure) -> AsyncIterator[bytes]:
        """Yield all Services, EndpointSlices or Nodes: each page of a list, and then the body of a watch.

        The objects have only the fields that agents read (rust/knarr-feed/src/projection.rs), and intermediate states
        may be skipped. An object beyond its namespace's share has only its identity, and `omitted`. Raises ApiError.
        """
        return self._read(partial(self.feed.replicate, path, list(self._feed_headers)), on_open, on_failure)

    async def _read(
        self, subscribe: Callable[[], Subscription], on_open: OnOpen, on_failure: OnFailure
    ) -> AsyncIterator[bytes]:
        try:
            subscription = subscribe()
        except ValueError as error:  # The selectors are too long, or the feed is full.
            raise BadRequest(400, "BadRequest", str(error)) from None
        with closing(subscription):
            while (update := await self.wire.do(subscription.next)) is not None:
                if isinstance(update, bytes):
                    yield update
                elif isinstance(update, ApiError):
                    on_failure(update)
                else:
                    on_open()
                del update  # Free the bytes while the subscription is idle.

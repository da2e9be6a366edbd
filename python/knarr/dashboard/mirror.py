"""`Mirror`: an informer that reports its state to the page. It also works for a user who may list but not watch."""

import asyncio
from collections.abc import Sized
from contextlib import suppress
from typing import Any, Final, Protocol

from knarr.client.errors import ApiError, Expired
from knarr.client.http import HttpClient
from knarr.client.informer import Informer, Sink
from knarr.client.protocol import Object, Resource
from knarr.dashboard.sources import as_api_error, error_json

_PAGE: Final = 1000
_RETRY_SECONDS: Final = 2.0
_POLL_SECONDS: Final = 5.0  # the time between lists, if there is no watch
_REFRESH_SECONDS: Final = 30.0
_RELIST_ROWS_PER_SECOND: Final = 100  # on average, repeated lists read no more than this
_NO_ACCESS: Final = (400, 401, 403, 404, 405)


class Store(Sink, Sized, Protocol):
    pass


class Mirror:
    """Keeps a store in sync with a resource. With `refresh` it also lists periodically, because cells such as `5m ago`
    change without an event. `options` are passed to Informer."""

    def __init__(
        self,
        http: HttpClient,
        resource: Resource,
        store: Store,
        *,
        watchable: bool = True,
        refresh: bool = False,
        **options: Any,
    ) -> None:
        self.ready = asyncio.Event()
        self.complete = False
        self.error: ApiError | None = None
        self._store, self._watchable, self._refresh = store, watchable, refresh
        self._informer = Informer(http, resource, store, page=_PAGE, consistent=True, **options)

    async def run(self) -> None:
        error = None
        while True:
            try:
                await self._list()
                await self._watch()
            except BaseException as failure:  # noqa: BLE001 - a panic in the core is no Exception
                error = as_api_error(failure, error)
                if not (isinstance(error, Expired) and self.complete):  # an expired watch is fixed by the next list
                    self.error = error
                    self.ready.set()
                await asyncio.sleep(max(_RETRY_SECONDS, error.retry_after or 0))

    async def _list(self) -> None:
        try:
            await self._informer.list()
        except ApiError as error:
            # Empty the store if access is lost. During an outage, the store keeps the last state.
            if error.code in _NO_ACCESS:
                self._store.begin()
                self._store.finish("")
            raise
        self.complete, self.error = True, None
        self.ready.set()

    async def _watch(self) -> None:
        """Follow changes until it is time to list again."""
        seconds = len(self._store) / _RELIST_ROWS_PER_SECOND
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(max(_REFRESH_SECONDS, seconds) if self._refresh else None):
                    while self._watchable:
                        await self._informer.follow()
        except ApiError as error:
            if error.code not in (403, 405):
                raise
            self._watchable = False
        if not self._watchable:
            await asyncio.sleep(max(_POLL_SECONDS, seconds))

    def state(self) -> Object:
        return {"complete": self.complete, "error": error_json(self.error)}

"""`Follower`: keeps one of the core's views up to date, without passing the data through Python.

The core lists, watches and resumes (rust/knarr-client/src/follow.rs). The follower is only notified that something
has changed, once for all changes since the last notification.
"""

import asyncio
from collections.abc import Callable

from knarr.client.http import HttpClient
from knarr.client.looping import completion_queue
from knarr.client.protocol import Resource
from knarr.kits.log_format import library_logger
lazy from knarr._core import View

_log = library_logger(__name__)


class Follower:
    """Syncs a view, and calls `changed` in the event loop. `accept` and `list_accept` are as for an Informer."""

    def __init__(
        self,
        client: HttpClient,
        resource: Resource,
        view: View,
        changed: Callable[[], None],
        *,
        accept: str = "application/json",
        list_accept: str = "",
        page: int = 500,
        namespace: str = "",
        query: str = "",  # Encoded parameters for each list and watch.
    ) -> None:
        self.resource = resource
        self.synced = asyncio.Event()
        self.attempted = asyncio.Event()  # the first list has succeeded or failed
        self.failures = 0
        self.last_error = ""
        self._client = client
        self._view = view
        self._changed = changed
        self._accept = accept
        self._list_accept = list_accept or accept
        self._page = page
        self._namespace = namespace
        self._query = query

    async def run(self) -> None:
        """Runs until cancelled. Errors of the server or the connection are logged, counted and retried."""
        loop = asyncio.get_running_loop()
        pending = self._client.transport.follow(
            completion_queue(loop),
            self._view,
            self._on_notification,
            self.resource.path(self._namespace),
            select=self._query,
            accept=self._accept,
            list_accept=self._list_accept,
            page=self._page,
        )
        try:
            await loop.create_future()
        finally:
            pending.cancel()

    def _on_notification(self, what: str, why: str) -> None:
        if what == "changed":
            self._changed()
        elif what == "synced":
            self.synced.set()
            self.attempted.set()
        else:
            self.failures += 1
            self.last_error = why
            self.attempted.set()
            _log.warning("list or watch failed", extra={"resource": self.resource.group_resource, "error": why})

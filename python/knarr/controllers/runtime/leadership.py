"""Finds out whether the server on this host leads the masters of its cluster. Controllers act only on the leader. On
the other masters they follow all changes, so that they can take over at once.

This uses long polling: the server responds when something has changed. Writes carry the term in a header, and are
refused once another master leads.
"""

import asyncio
import json
import logging
from collections.abc import Collection
from typing import Any, Final

from knarr.client.errors import ApiError
from knarr.client.protocol import Client
from knarr.controllers.runtime.sources import Source
from knarr.kits.polling import Polls

_log = logging.getLogger(__name__)

HEADER: Final = "Knarr-Term"
_PATH: Final = "/knarr/v1/leadership"
_RETRY_SECONDS: Final = 0.2  # The pause is short because the server is local.
# If the views have not caught up after this long, poll again. A poll makes the server send its revision to all watches,
# but a watch that started after the last poll has missed that revision.
_CATCH_UP_SECONDS: Final = 1.0


class Leadership:
    """Tracks whether the local server is the leader. `client` must connect to that server only."""

    def __init__(self, client: Client) -> None:
        self._client = client

    async def wait_until_leading(self, sources: Collection[Source]) -> int:
        """Wait until the server leads, and the sources have seen everything that earlier leaders wrote. Otherwise the
        controllers might repeat work. Returns the term."""
        while True:
            term, revision = await self._poll(0)
            if term and await _wait_for_revision(sources, revision):
                _log.info("the server leads", extra={"term": term})
                return term

    async def wait_until_lost(self, term: int) -> None:
        """Wait until the server no longer leads in this term."""
        while (await self._poll(term))[0] == term:
            pass
        _log.info("the server no longer leads", extra={"term": term})

    async def _poll(self, known: int) -> tuple[int, int]:
        """The term in which the server leads (0 for none), and the revision that the views must reach.

        The server responds when the term differs from the known one, or after a while. With a new term, it also sends
        that revision to all watches. A failed request is retried, and does not count as lost leadership: the term may
        still be valid, and a server that does not respond accepts no writes anyway.
        """
        while True:
            try:
                body = await self._client.request("GET", _PATH, params={"known": str(known)})
            except ApiError as error:
                _log.info("could not find out whether the server leads", extra={"error": str(error)})
                await asyncio.sleep(_RETRY_SECONDS)
                continue
            response: dict[str, Any] = json.loads(body)
            return response["term"], response["revision"]


async def _wait_for_revision(sources: Collection[Source], revision: int) -> bool:
    """Wait until all views have reached `revision`. Returns False after a timeout."""
    async for _ in Polls(_CATCH_UP_SECONDS, 0.01):
        if all(source.view.revision() >= revision for source in sources):
            return True
    return False

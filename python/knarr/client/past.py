"""Reads the objects of a knarr cluster as they were at an earlier time.

The server serves the whole API as of an earlier time below one path prefix. `client_at` returns an ordinary client
that adds this prefix to each request, so all code that reads objects can use that client.
"""

import copy
from collections.abc import Callable
from datetime import datetime
from typing import Any

from knarr.client.errors import BadRequest, Forbidden
from knarr.client.history import HISTORY_PATH, read_history
from knarr.client.http import HttpClient
from knarr.client.moments import local_time
from knarr.client.wire import Wire
from knarr.kits.text.timestamps import format_micro_time


class _PastWire:
    """Wraps a `Wire`, and adds the prefix for `time` to each request's path. Requests for the history are unchanged."""

    def __init__(self, wire: Wire, time: datetime) -> None:
        self.time = time
        self._wire = wire
        self._prefix = f"{HISTORY_PATH}/at/{format_micro_time(time)}"

    async def do(self, method: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        given = list(arguments)
        index = {"request": 1, "stream": 0, "socket": 0}.get(method.__name__)
        if index is not None and not given[index].startswith(HISTORY_PATH):
            given[index] = self._prefix + given[index]
        return await self._wire.do(method, *given, **options)

    async def sleep(self, seconds: float) -> None:
        await self._wire.sleep(seconds)


def client_at(http: HttpClient, time: datetime) -> HttpClient:
    """A client that reads objects as they were at `time`. It shares the connections of `http`."""
    past = copy.copy(http)
    past.wire = _PastWire(http.wire, time)
    return past


async def check_past(http: HttpClient, time: datetime, namespace: str | None) -> Forbidden | None:
    """Check that the history covers `time`. Otherwise a 404 for the history's path would look like a missing object.

    Raises HistoryUnavailable or BadRequest if the cluster knows nothing of that time. If the user may not read the
    namespace's history, returns the Forbidden error instead of raising it.
    """
    try:
        begins = (await read_history(http, namespace=namespace, before=1)).begins
    except Forbidden as error:
        return error
    if begins is not None and time < begins:
        message = f"the history begins at {local_time(begins, round_up=True)}, so it lacks {local_time(time)}"
        raise BadRequest(400, "BadRequest", message)
    return None


def time_of(http: HttpClient) -> datetime | None:
    """The past time at which a client reads objects, or None if the client reads the present."""
    return http.wire.time if isinstance(http.wire, _PastWire) else None

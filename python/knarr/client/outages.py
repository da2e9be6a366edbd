"""The retry policy of all calls that wait for something or follow a stream.

A read is repeated for half a minute if the server does not respond, is overloaded, or has an internal error. Writes are
never repeated, because they may have taken effect.
"""

import math
import time
from collections.abc import Awaitable, Callable
from http import HTTPStatus
from typing import Final

from knarr.client.errors import ApiError, ConnectionFailed
from knarr.client.wire import Wire

OUTAGE_SECONDS_MAX: Final = 30.0
RETRY_SECONDS: Final = 0.5
#: A stream that stays open this long has worked, even if it had nothing to send.
_STABLE_SECONDS: Final = 2.0


def is_outage(error: ApiError) -> bool:
    """Whether the same request may succeed a little later."""
    is_busy = error.code == HTTPStatus.TOO_MANY_REQUESTS
    return isinstance(error, ConnectionFailed) or is_busy or error.code >= HTTPStatus.INTERNAL_SERVER_ERROR


class Outage:
    """Tracks how long one read or stream has been failing. deadline: the caller's own limit, on the monotonic clock."""

    def __init__(self, wire: Wire, deadline: float = math.inf) -> None:
        self._wire = wire
        self._deadline = deadline
        self._failing_since: float | None = None
        self._opened_at = math.inf

    def note_open(self) -> None:
        """Note that the server has accepted a stream."""
        self._opened_at = time.monotonic()

    def note_progress(self) -> None:
        """Note that something new has arrived, so the next failure begins another outage."""
        self._failing_since = None

    async def pause(self, error: ApiError) -> None:
        """Sleep until the next attempt. Raises `error` if there is no time for one."""
        now = time.monotonic()
        if self._failing_since is None or now - self._opened_at >= _STABLE_SECONDS:
            self._failing_since = now
        self._opened_at = math.inf
        left = self._deadline - now
        if now - self._failing_since > OUTAGE_SECONDS_MAX or left <= 0:
            raise error
        await self._wire.sleep(min(max(RETRY_SECONDS, error.retry_after or 0), OUTAGE_SECONDS_MAX, left))


async def retry_read[T](wire: Wire, read: Callable[[], Awaitable[T]], deadline: float = math.inf) -> T:
    """Repeat a read during an outage. Raises ApiError."""
    outage = Outage(wire, deadline)
    while True:
        try:
            return await read()
        except ApiError as error:
            if not is_outage(error):
                raise
            await outage.pause(error)

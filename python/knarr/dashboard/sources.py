"""Data that is kept current in the background for as long as a page asks for it."""

import asyncio
import logging
import math
import time
from collections.abc import Awaitable, Callable, Hashable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final, Protocol, cast

from knarr.client.errors import ApiError
from knarr.client.protocol import Object
from knarr.kits.tasks import TaskSet, describe_error

_log = logging.getLogger(__name__)


SOURCES_MAX: Final = 24
_COST_FACTOR: Final = 10  # repeated work takes at most about a tenth of the time
_OVERDUE_SECONDS: Final = 10.0  # how late a verdict may be before it counts as stale
_FIRST_DATA_SECONDS: Final = 0.5  # how long a request waits for a new source


class Source(Protocol):
    """Data that a background task keeps current."""

    ready: asyncio.Event  # set when there is something to show, which may be an error

    async def run(self) -> None: ...


def error_json(error: ApiError | None) -> Object | None:
    return None if error is None else {"code": error.code, "message": str(error)}


def as_api_error(error: BaseException, previous: ApiError | None = None) -> ApiError:
    """Convert any failure to an ApiError, so that the page shows it instead of waiting forever. Unexpected errors are
    logged unless they repeat `previous`. Cancellations and exits are re-raised."""
    if isinstance(error, ApiError):
        return error
    if isinstance(error, asyncio.CancelledError | KeyboardInterrupt | SystemExit | GeneratorExit):
        raise error
    message = f"knarr dashboard failed: {describe_error(error)}"
    if previous is None or previous.message != message:
        _log.error("knarr dashboard failed", extra={"error": describe_error(error)}, exc_info=error)
    return ApiError(500, "InternalError", message)


@dataclass
class _ActiveSource:
    source: Source
    task: asyncio.Task[None]
    expiry: asyncio.TimerHandle


class SourceCache:
    """Starts sources on first use. Stops idle sources. Above SOURCES_MAX, stops the least recently used ones too."""

    def __init__(self) -> None:
        self._running: dict[Hashable, _ActiveSource] = {}
        self._tasks = TaskSet("dashboard")

    async def get[S: Source](self, key: Hashable, create: Callable[[], S], idle_seconds: float = 60.0) -> S:
        """Like `start`, but wait briefly for the first data."""
        source = self.start(key, create, idle_seconds)
        with suppress(TimeoutError):
            async with asyncio.timeout(_FIRST_DATA_SECONDS):
                await source.ready.wait()
        return source

    def start[S: Source](self, key: Hashable, create: Callable[[], S], idle_seconds: float = 60.0) -> S:
        expiry = asyncio.get_running_loop().call_later(idle_seconds, self._stop, key)
        if (running := self._running.pop(key, None)) is None:
            source = create()
            running = _ActiveSource(source, self._tasks.supervise(str(key), source.run), expiry)
        else:
            running.expiry.cancel()
            running.expiry = expiry
        self._running[key] = running
        if len(self._running) > SOURCES_MAX:
            self._stop(next(iter(self._running)))
        return cast(S, running.source)

    def _stop(self, key: Hashable) -> None:
        running = self._running.pop(key)
        running.expiry.cancel()
        running.task.cancel()

    async def close(self) -> None:
        for key in list(self._running):
            self._stop(key)
        await self._tasks.close()


class PollingSource[T]:
    """Repeats a request every `seconds`, and keeps the latest result. A slow request is repeated less often.

    cheap: the request costs the server little, so slow responses do not lengthen the interval.
    """

    def __init__(self, fetch: Callable[[], Awaitable[T]], seconds: float, *, cheap: bool = False) -> None:
        self.ready = asyncio.Event()
        self.value: T | None = None
        self.error: ApiError | None = None
        self._fetch, self._seconds, self._cheap = fetch, seconds, cheap

    async def run(self) -> None:
        while True:
            began = time.monotonic()
            try:
                self.value, self.error = await self._fetch(), None
            except BaseException as error:  # noqa: BLE001 - a panic in the core is no Exception
                self.value, self.error = None, as_api_error(error, self.error)
            self.ready.set()
            factor = 0 if self._cheap else 1 if self.error else _COST_FACTOR  # a timeout must not cause a long pause
            await self._pause(max(self._seconds, (time.monotonic() - began) * factor))

    async def _pause(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def to_json(self) -> dict[str, Any]:
        return {"value": self.value, "error": error_json(self.error)}


class OnDemandSource[T](PollingSource[T]):
    """A PollingSource for a verdict. After each pause, it repeats its request only when a page asks for the data.

    The source also reports the age of its result. A result is stale when the next result is overdue, either because the
    server hangs or because no page has asked.
    """

    def __init__(self, fetch: Callable[[], Awaitable[T]], seconds: float) -> None:
        super().__init__(fetch, seconds)
        self._demanded = asyncio.Event()
        self._fetched_at = time.monotonic()
        self._stale_seconds = math.inf

    def demand(self) -> None:
        self._demanded.set()

    async def _pause(self, seconds: float) -> None:
        self._fetched_at = time.monotonic()
        # Allow for the pause, and for a next request that takes twice as long as the last one.
        self._stale_seconds = seconds * (1 + 2 / _COST_FACTOR) + _OVERDUE_SECONDS
        await asyncio.sleep(seconds)
        self._demanded.clear()
        await self._demanded.wait()

    def to_json(self) -> dict[str, Any]:
        age_seconds = time.monotonic() - self._fetched_at
        return super().to_json() | {"ageSeconds": int(age_seconds), "stale": age_seconds > self._stale_seconds}


class ThrottledCache[T]:
    """Caches a value for a time proportional to its computation time, so small clusters always get fresh data."""

    def __init__(self) -> None:
        self._last: tuple[Hashable, float, T] | None = None

    def get(self, key: Hashable, compute: Callable[[], T]) -> T:
        if self._last is None or self._last[0] != key or self._last[1] <= time.monotonic():
            began = time.thread_time()
            value = compute()
            self._last = key, time.monotonic() + (time.thread_time() - began) * _COST_FACTOR, value
        return self._last[2]

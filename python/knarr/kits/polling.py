"""The one way to wait for a condition that nothing announces: check it at intervals, up to a limit."""

import time
from collections.abc import Awaitable, Callable
from typing import Self
lazy import asyncio

lazy from knarr.kits.deadline import Deadline


class Polls:
    """The rounds of one wait, for `for` and `async for`. The first begins at once, and the last may follow the limit.

        for _ in Polls(60, 0.2):
            if is_ready():
                return
        raise TimeoutError("it is not ready")

    limit: seconds from the first round, or a Deadline, which progress can extend.
    interval: the pause between rounds, or a function that returns it.
    sleep: replaces `asyncio.sleep` in coroutines that may run without an event loop.
    """

    def __init__(
        self,
        limit: float | Deadline,
        interval: float | Callable[[], float],
        sleep: Callable[[float], Awaitable[None]] | None = None,
    ) -> None:
        self._limit = limit
        self._interval = interval
        self._sleep = sleep
        self._began: float | None = None

    def __iter__(self) -> Self:
        return self

    def __aiter__(self) -> Self:
        return self

    def __next__(self) -> None:
        if (pause := self._next_pause(time.monotonic(), StopIteration)) is not None:
            time.sleep(pause)

    async def __anext__(self) -> None:
        now = time.monotonic() if self._sleep else asyncio.get_running_loop().time()
        if (pause := self._next_pause(now, StopAsyncIteration)) is not None:
            await (self._sleep or asyncio.sleep)(pause)

    def _next_pause(self, now: float, stop: type[Exception]) -> float | None:
        """The pause before the next round, or None before the first. Raises `stop` at the limit."""
        if self._began is None:
            self._began = now
            return None
        limit = self._limit
        if now - self._began >= limit if isinstance(limit, int | float) else limit.expired():
            raise stop
        return self._interval() if callable(self._interval) else self._interval

"""Runs a diagnosis beside the event loop, so that the dashboard can still respond or exit meanwhile.

The diagnosis is a coroutine that computes between its requests. Each computation runs in a thread, and each request in
the event loop. So a cancelled diagnosis ends at its next request, and the caller need not wait until it has ended.
"""

import asyncio
import copy
import threading
from collections.abc import Awaitable, Callable, Coroutine, Generator
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial
from typing import Any, cast

from knarr.client.http import HttpClient
from knarr.client.wire import Wire


@dataclass(frozen=True, slots=True)
class _Request:
    """An API request. Awaiting it suspends the work, so that `compute_in_threads` can send the request."""

    send: Callable[[], Awaitable[Any]]

    def __await__(self) -> Generator[_Request, Any, Any]:
        return (yield self)


class _SuspendingWire:
    def __init__(self, wire: Wire) -> None:
        self._wire = wire

    async def do(self, method: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        return await _Request(partial(self._wire.do, method, *arguments, **options))

    async def sleep(self, seconds: float) -> None:
        await _Request(partial(self._wire.sleep, seconds))


async def compute_in_threads[T](http: HttpClient, work: Callable[[HttpClient], Coroutine[Any, Any, T]]) -> T:
    """Run `work` with a copy of the client. `work` must not wait for anything but that client."""
    client = copy.copy(http)
    client.wire = _SuspendingWire(http.wire)
    coroutine = work(client)
    resume = partial(coroutine.send, None)
    while True:
        outcome = await _resume_in_thread(resume)
        if isinstance(outcome, StopIteration):
            return cast(T, outcome.value)
        try:
            resume = partial(coroutine.send, await outcome.send())
        except Exception as error:  # noqa: BLE001 - the coroutine decides what a failed request means
            resume = partial(coroutine.throw, error)


async def _resume_in_thread(resume: Callable[[], _Request]) -> _Request | StopIteration:
    """Resume the work in a thread.

    Unlike with `asyncio.to_thread`, the process can exit while the thread is still running.
    """
    future: Future[_Request | StopIteration] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(resume())
        except StopIteration as end:
            future.set_result(end)
        except BaseException as error:  # noqa: BLE001 - the caller gets the error
            future.set_exception(error)

    threading.Thread(target=run, name="knarr-diagnosis", daemon=True).start()
    return await asyncio.wrap_future(future)

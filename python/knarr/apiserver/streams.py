"""Runs the streamed responses of cold routes. They share one event loop, which is started on first use."""

import asyncio
import threading
from collections import Counter
from typing import Final, Protocol

from knarr.apiserver.http import StreamedResponse, User
from knarr.apiserver.shares import share_holder
from knarr.errors import StatusError
from knarr.kits.response_stream import Writer, write_stream
from knarr.kits.tasks import TaskSet

USER_WEIGHT_MAX: Final = 512
TOTAL_WEIGHT_MAX: Final = 4 * USER_WEIGHT_MAX
STALL_SECONDS_MAX = 300.0
"""A stream that is not read for this long is ended, because it also holds resources on nodes."""


class ResponseBodyWriter(Writer, Protocol):
    def end(self) -> None: ...


class StreamRunner:
    """Runs streamed responses within per-user and total limits. It is thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._weights: Counter[str] = Counter()
        self._tasks = TaskSet("stream")
        self._running: tuple[asyncio.AbstractEventLoop, threading.Thread] | None = None
        self._stopped = False

    def start(self, user: User, response: StreamedResponse, body: ResponseBodyWriter) -> None:
        """Write a response to its body in the background. Raises StatusError: 429 at a limit, 503 after `stop`."""
        holder = share_holder(user.name)
        with self._lock:
            if self._stopped:
                raise StatusError.unavailable("the server is stopping")
            if self._weights[holder] + response.weight > USER_WEIGHT_MAX:
                raise StatusError.too_many_requests(f"the limit of {response.subject} for one user is reached")
            if self._weights.total() + response.weight > TOTAL_WEIGHT_MAX and "system:masters" not in user.groups:
                raise StatusError.too_many_requests(f"the limit of {response.subject} for all users is reached")
            loop = self._ensure_loop()
            self._weights[holder] += response.weight
            loop.call_soon_threadsafe(self._tasks.spawn, self._run(holder, response, body), response.subject)

    def stop(self) -> None:
        """End all streams, and wait for that."""
        with self._lock:
            running, self._running, self._stopped = self._running, None, True
        if running is not None:
            loop, thread = running
            asyncio.run_coroutine_threadsafe(self._tasks.close(), loop).result()
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            loop.close()

    def _ensure_loop(self) -> asyncio.AbstractEventLoop:
        if self._running is None:
            loop = asyncio.new_event_loop()
            thread = threading.Thread(target=loop.run_forever, name="knarr-streams", daemon=True)
            thread.start()
            self._running = loop, thread
        return self._running[0]

    async def _run(self, holder: str, response: StreamedResponse, body: ResponseBodyWriter) -> None:
        try:
            await write_stream(body, response.chunks, response.keep_alive, STALL_SECONDS_MAX)
        finally:
            with self._lock:
                self._weights -= {holder: response.weight}
            body.end()

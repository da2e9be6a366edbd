"""Responds to `GET /logSearch`, by which a master searches this node's store. docs/logs.md describes the records."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

from knarr.kits.log_query import LogQuery

from .collector import LogCollector

if TYPE_CHECKING:
    from knarr._core import LogSearch, LogStore

CONTENT_TYPE = "application/x-ndjson"
SEARCHES_MAX = 128
"""Searches that read stored lines at a time, each with some 8 MiB. One user has fewer, even at several masters."""
FOLLOWERS_MAX = 256
THREADS = 2
"""All searches share them, so they never take more of the node's cores."""
FOLLOW_SECONDS = 0.25
KEEP_ALIVE_SECONDS = 1.0


class TooManySearches(Exception):
    pass


class LogSearches:
    def __init__(self, collector: LogCollector, node: str) -> None:
        self._collector, self._node = collector, node
        self._threads = ThreadPoolExecutor(THREADS, "log-search")
        self._reading = asyncio.Semaphore(SEARCHES_MAX)
        self._open = 0

    def search(self, query: LogQuery) -> AsyncIterator[bytes]:
        """Raises TooManySearches."""
        if self._open >= SEARCHES_MAX + FOLLOWERS_MAX:
            raise TooManySearches("this node has too many log searches")
        store = self._collector.store
        return self._without_store() if store is None else self._records(store, store.search(query.compile()))

    def close(self) -> None:
        self._threads.shutdown(wait=False, cancel_futures=True)

    async def _without_store(self) -> AsyncIterator[bytes]:
        if self._collector.is_enabled:
            yield self._notice("Unavailable", f"the log store is not open: {self._collector.problem}")
            return  # without the end record, the result is partial
        if self._collector.is_configured:
            yield self._notice("Disabled", "this node does not collect logs")
        yield b'{"end":true}\n'

    def _notice(self, reason: str, message: str) -> bytes:
        notice = {"node": self._node, "reason": reason, "message": message, "lines": 0}
        return json.dumps({"notice": notice}, separators=(",", ":")).encode() + b"\n"

    async def _records(self, store: LogStore, search: LogSearch) -> AsyncIterator[bytes]:
        loop, has_turn, sent_at = asyncio.get_running_loop(), False, time.monotonic()
        self._open += 1
        try:
            # The problem is not quoted, because it can name a pod of another namespace.
            if (await asyncio.to_thread(store.stats))["problem"]:
                yield self._notice("Failing", "new lines may be missing, because its log store fails; see knarr status")
            while not has_turn:
                try:
                    async with asyncio.timeout(KEEP_ALIVE_SECONDS):
                        has_turn = await self._reading.acquire()
                except TimeoutError:
                    yield b"\n"
            while True:
                reading = loop.run_in_executor(self._threads, search.read)
                while not (await asyncio.wait((reading,), timeout=KEEP_ALIVE_SECONDS))[0]:
                    yield b"\n"
                if (result := reading.result()) is None:
                    return
                records, is_idle = result
                if is_idle and has_turn:
                    has_turn = False
                    self._reading.release()
                if records or time.monotonic() - sent_at >= KEEP_ALIVE_SECONDS:
                    yield records or b"\n"
                    sent_at = time.monotonic()
                if is_idle:
                    await asyncio.sleep(FOLLOW_SECONDS)
        finally:
            self._open -= 1
            if has_turn:
                self._reading.release()

"""Responds to `GET /logSearch`, by which a master searches this node's store. Decision 0025 has the record format."""

import asyncio
import json
import time
from collections import Counter
from collections.abc import AsyncIterator, Iterator

from knarr.kits.cpu_share import CpuShare
from knarr.kits.shares import FairThreads
from knarr.logs.query import LogQuery
lazy from knarr._core import LogStore

from .collector import LogCollector

CONTENT_TYPE = "application/x-ndjson"
SEARCHES_MAX = 128
"""The limit of concurrent searches of stored lines, about 8 MiB each. A single user cannot reach it."""
FOLLOWERS_MAX = 256
NAMESPACE_SEARCHES_MAX = 64
"""The limit of searches and followers per namespace. It is not per user, because a node does not know the user."""
THREADS = 2
"""The search threads. Each namespace uses at most one; searches of all namespaces or knarr's logs get one more."""
NAMESPACE_CORES = 0.2
FOLLOW_SECONDS = 0.25
KEEP_ALIVE_SECONDS = 1.0


class TooManySearches(Exception):
    pass


class LogSearches:
    def __init__(self, collector: LogCollector, node: str) -> None:
        self._collector, self._node = collector, node
        self._threads = FairThreads(THREADS, share=1, name="log-search")
        self._cpu = CpuShare(NAMESPACE_CORES)
        self._reading = asyncio.Semaphore(SEARCHES_MAX)
        self._open: Counter[str] = Counter()

    def search(self, query: LogQuery) -> AsyncIterator[bytes]:
        """Stream the records that match the query. Raises TooManySearches."""
        if self._open.total() >= SEARCHES_MAX + FOLLOWERS_MAX:
            raise TooManySearches("this node has too many log searches")
        if self._open[query.namespace] >= NAMESPACE_SEARCHES_MAX:
            where = f"the namespace {query.namespace}" if query.namespace else "all namespaces"
            raise TooManySearches(f"this node has too many log searches in {where}")
        self._cpu.record_request(query.namespace)
        store = self._collector.store
        return self._respond_without_store() if store is None else self._stream_records(store, query)

    def close(self) -> None:
        self._threads.shutdown(wait=False, cancel_futures=True)

    async def _respond_without_store(self) -> AsyncIterator[bytes]:
        if self._collector.is_enabled:
            yield self._encode_notice("Unavailable", f"the log store is not open: {self._collector.problem}")
            return  # Omit the end record, to mark the result as partial.
        if self._collector.is_configured:
            yield self._encode_notice("Disabled", "this node does not collect logs")
        yield b'{"end":true}\n'

    def _encode_notice(self, reason: str, message: str) -> bytes:
        notice = {"node": self._node, "reason": reason, "message": message, "lines": 0}
        return json.dumps({"notice": notice}, separators=(",", ":")).encode() + b"\n"

    def _read_batches(self, store: LogStore, query: LogQuery) -> Iterator[tuple[bytes, bool]]:
        """Yield encoded records, and whether the search now waits for new lines. Each step blocks briefly."""
        # The notice omits the store's error text, because that text can name a pod of another namespace.
        if store.stats()["problem"]:
            message = "new lines may be missing, because its log store fails; see knarr status"
            yield self._encode_notice("Failing", message), False
        yield from iter(store.search(query.compile()).read, None)

    async def _stream_records(self, store: LogStore, query: LogQuery) -> AsyncIterator[bytes]:
        steps, holds_slot, sent_at = self._read_batches(store, query), False, time.monotonic()
        step = None

        def read_next() -> tuple[bytes, bool] | None:
            with self._cpu.charging(query.namespace):
                return next(steps, None)

        self._open[query.namespace] += 1
        try:
            while not holds_slot:
                try:
                    async with asyncio.timeout(KEEP_ALIVE_SECONDS):
                        holds_slot = await self._reading.acquire()
                except TimeoutError:
                    yield b"\n"
            while True:
                resume_at = time.monotonic() + (self._cpu.delay(query.namespace) if query.namespace else 0)
                while (delay := resume_at - time.monotonic()) > 0:
                    await asyncio.sleep(min(delay, KEEP_ALIVE_SECONDS))
                    yield b"\n"
                step = self._threads.submit_for(query.namespace, read_next)
                reading = asyncio.wrap_future(step)
                while not (await asyncio.wait((reading,), timeout=KEEP_ALIVE_SECONDS))[0]:
                    yield b"\n"
                if (result := reading.result()) is None:
                    return
                records, is_idle = result
                if is_idle and holds_slot:
                    holds_slot = False
                    self._reading.release()
                if records or time.monotonic() - sent_at >= KEEP_ALIVE_SECONDS:
                    yield records or b"\n"
                    sent_at = time.monotonic()
                if is_idle:
                    await asyncio.sleep(FOLLOW_SECONDS)
        finally:
            if step is not None:
                step.cancel()
            self._open -= {query.namespace: 1}
            if holds_slot:
                self._reading.release()

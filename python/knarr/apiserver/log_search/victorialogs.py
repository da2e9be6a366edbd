"""One search in VictoriaLogs, with the same results as a search on the nodes.

VictoriaLogs only preselects rows. Each row then passes the filter that a node would apply (rust/knarr-logs/src/export).
Rows are fetched in pages, so memory stays flat, and a slow client holds no query open.
"""

import asyncio
import json
import math
import time
from collections.abc import AsyncGenerator, Iterable, Sequence
from contextlib import aclosing
from itertools import batched
from typing import Final

import aiohttp

from knarr._core import VictoriaLogsQuery
from knarr.apiserver.log_search.records import CAUGHT_UP, Notice, encode_end_record
from knarr.kits.text.timestamps import format_nanoseconds
from knarr.logs.credentials import CredentialsError
from knarr.logs.http import describe_failure, open_session
from knarr.logs.query import LogQuery
from knarr.logs.settings import LogEndpoint

Row = tuple[int, int, int, bytes]
"""Time, a hash of the source, the line's number in it, and the record; that is empty if the filter rejects the line."""
Batches = dict[int, int]
"""For each time at which a node has sent a batch, in microseconds: how many of its rows match."""

PAGE_ROWS_MAX = 10_000
PAGE_BYTES_MAX = 8 << 20
TAIL_BYTES_MAX = 16 << 20
"""Tails with more lines than this are read twice: backwards to find the start, then forwards."""
POLL_SECONDS = 1.0
_SECOND: Final = 10**9
_TIMEOUT_SECONDS: Final = 120.0
_CLOCK_SKEW_MAX: Final = 60 * _SECOND
"""How much the hosts' clocks may differ. Joining enforces the same limit."""
_LATENESS_MAX: Final = 900 * _SECOND
"""A followed search shows lines that reach VictoriaLogs at most this long after they were written."""
_SEEN_ROWS_MAX: Final = 50_000
_BATCHES_PER_QUERY: Final = 300
_ROW_BYTES_MAX: Final = 16 << 20


class StoreError(Exception):
    """A request to VictoriaLogs failed, so the result is incomplete."""


async def search(store: LogEndpoint, query: LogQuery, absent_nodes: Sequence[str] = ()) -> AsyncGenerator[bytes]:
    """Run a search, and yield chunks of whole records and then the end record. A failure is sent as a notice.
    absent_nodes: the nodes that send nothing to the store."""
    partial, left = bool(absent_nodes), query.limit
    for node in absent_nodes:
        yield Notice(node, "NodeUnavailable", "lines are missing: its host lacks the setting logs.store").encode()
    try:
        async with (
            open_session(store, _TIMEOUT_SECONDS) as session,
            aclosing(_Search(_Client(session, store.url, query), query).run()) as items,
        ):
            while left != 0 and (item := await anext(items, None)) is not None:
                if isinstance(item, bytes):
                    yield item
                elif records := [row[3] for row in item[:left]]:
                    left = None if left is None else left - len(records)
                    yield b"".join(records)
    except (StoreError, CredentialsError) as error:
        partial = True
        yield _unavailable_notice(error)
    yield encode_end_record(partial=partial)


def _unavailable_notice(error: Exception) -> bytes:
    return Notice("", "StoreUnavailable", f"VictoriaLogs cannot be searched: {error}").encode()


class _Client:
    """The requests of one search. All methods raise StoreError."""

    def __init__(self, session: aiohttp.ClientSession, url: str, query: LogQuery) -> None:
        self._session, self._url = session, f"{url}/select/logsql/query"
        self._query = VictoriaLogsQuery(query.compile(), query.node)

    async def pages(
        self, start: int, stop: int, *, backwards: bool = False, size: int | None = None, extra_filter: str = ""
    ) -> AsyncGenerator[list[Row]]:
        """Yield pages of the matching lines in [`start`, `stop`). Each page is sorted by time and has no duplicates.

        `size` limits the rows of the first page.
        VictoriaLogs scans a query's whole time range, and sorts slowly. So each page queries a limited time span.
        The span is chosen from the row density of the previous page. VictoriaLogs is asked to sort only if the span
        has too many rows for a page.
        """
        span, size = stop - start, min(size or PAGE_ROWS_MAX, PAGE_ROWS_MAX)
        while start < stop:
            low, high = (max(start, stop - span), stop) if backwards else (start, min(stop, start + span))
            selection = f"{extra_filter} {_time_filter(low, high)}"
            rows, fill = await self._fetch_page(selection, size)
            if fill >= 1:
                order = " desc" if backwards else ""
                rows, fill = await self._fetch_page(f"{selection} | sort by (_time){order}", size)
            if fill >= 1:
                # The limit may have cut off rows with the same time as the last row. So all rows with that time go into
                # the next page, or get a page of their own.
                first, last = rows[0][0], rows[-1][0]
                if first == last:
                    low, high = last, last + 1
                    rows, _ = await self._fetch_rows(f"{extra_filter} {_time_filter(low, high)}", math.inf)
                else:
                    low, high = (last + 1, high) if backwards else (low, last)
                    rows = [row for row in rows if row[0] != last]
                span = abs(last - first) // 2 or _SECOND
            else:
                span = math.ceil(span / max(2 * fill, 1 / 8))
            start, stop = (start, low) if backwards else (high, stop)
            size = min(4 * size, PAGE_ROWS_MAX)
            yield sorted({row[:3]: row for row in rows if row[3]}.values())

    async def batches(self, sent_since: int, start: int, stop: int) -> Batches:
        text = f"knarr.sent:>={sent_since // 1000} {_time_filter(start, stop)} | stats by (knarr.sent) count() rows"
        found: Batches = {}
        async with aclosing(self._stream_query(text)) as chunks:
            async for chunk in chunks:
                try:
                    found |= {int(row["knarr.sent"]): int(row["rows"]) for row in map(json.loads, chunk.splitlines())}
                except ValueError, KeyError, TypeError:
                    raise StoreError("its response was cut off or invalid") from None
        return found

    async def _fetch_page(self, text: str, size: int) -> tuple[list[Row], float]:
        """The rows, and how full the page is as a fraction. At 1 or more, rows may be missing."""
        rows, read = await self._fetch_rows(f"{text} | limit {size}", PAGE_BYTES_MAX)
        return rows, max(len(rows) / size, read / PAGE_BYTES_MAX)

    async def _fetch_rows(self, text: str, bytes_max: float) -> tuple[list[Row], int]:
        """Run a query, and return its rows and the number of bytes read."""
        rows, size = [], 0
        async with aclosing(self._stream_query(f"{text} | fields {self._query.fields}")) as chunks:
            async for chunk in chunks:
                try:
                    for more in self._query.decode_in_steps(chunk):
                        rows += more
                        await asyncio.sleep(0)  # Yield to other searches: matching a pattern can take minutes.
                except ValueError:
                    raise StoreError("its response was cut off or invalid") from None
                size += len(chunk)
                if size >= bytes_max:
                    break
        return rows, size

    async def _stream_query(self, text: str) -> AsyncGenerator[bytes]:
        """Send a query, and yield the response in chunks of whole rows."""
        form = {"query": f"{self._query.logsql} {text}", "allow_partial_response": "0"}
        try:
            async with self._session.post(self._url, data=form, allow_redirects=False) as response:
                if response.status != 200:
                    raise StoreError(f"it responded with HTTP status {response.status}; its log has the reason")
                pending = bytearray()
                async for chunk in response.content.iter_any():
                    whole, newline, rest = chunk.rpartition(b"\n")
                    if newline:
                        yield bytes(pending) + whole + newline
                        pending.clear()
                    pending += rest
                    if len(pending) > _ROW_BYTES_MAX:
                        break
                if pending:
                    raise StoreError("its response was cut off or invalid")
        except (OSError, aiohttp.ClientError) as error:
            raise StoreError(describe_failure(error)) from None


class _Search:
    """One search. With follow, it polls each second for new batches, and fetches them. It does not use VictoriaLogs'
    live tail, which selects lines by their timestamps and so would miss the lines that a node ships late."""

    def __init__(self, client: _Client, query: LogQuery) -> None:
        self._client, self._query = client, query
        # The hashes of recently seen rows, in two generations: (newer, older).
        self._seen_rows: tuple[set[int], set[int]] = set(), set()

    async def run(self) -> AsyncGenerator[list[Row] | bytes]:
        """Yield pages of log lines, and encoded control records."""
        polled = time.time_ns()
        known = await self._batches(polled) if self._query.follow else {}
        async with aclosing(self._stored_pages(*self._time_range(0))) as pages:
            async for page in pages:
                yield self._deduplicate(page) if self._query.follow else page
        if not self._query.follow:
            return
        yield CAUGHT_UP
        failing = False
        while True:
            await asyncio.sleep(POLL_SECONDS)
            try:
                now, batches = time.time_ns(), await self._batches(polled)
                if failing:
                    failing = False
                    yield Notice("", "StoreAvailable", "VictoriaLogs responds again").encode()
                changed = sorted(sent for sent, rows in batches.items() if rows != known.get(sent))
                for some in batched(changed, _BATCHES_PER_QUERY, strict=False):
                    extra_filter = f"knarr.sent:>={some[0]} knarr.sent:in({','.join(map(str, some))})"
                    async with aclosing(
                        self._client.pages(*self._time_range(polled - _LATENESS_MAX), extra_filter=extra_filter)
                    ) as pages:
                        async for page in pages:
                            yield self._deduplicate(page)
                polled, known = now, batches
            except StoreError as error:
                if not failing:
                    failing = True
                    yield _unavailable_notice(error)

    def _time_range(self, earliest: int) -> tuple[int, int]:
        latest, until = time.time_ns() + _CLOCK_SKEW_MAX, self._query.until
        return min(max(self._query.since or 0, earliest), latest), latest if until is None else min(until, latest)

    async def _batches(self, polled: int) -> Batches:
        start, stop = self._time_range(polled - _LATENESS_MAX)
        return await self._client.batches(polled - _CLOCK_SKEW_MAX, start, stop) if start < stop else {}

    async def _stored_pages(self, start: int, stop: int) -> AsyncGenerator[list[Row]]:
        count, limit = self._query.tail, self._query.limit
        first: Row | None = None
        if count is not None:
            kept: list[list[Row]] = []
            size = 0
            async with aclosing(self._client.pages(start, stop, backwards=True, size=count + 1)) as pages:
                while count and (page := await anext(pages, None)) is not None:
                    if page := page[-count:]:
                        first, count = page[0], count - len(page)
                        size += sum(len(row[3]) for row in page)
                        kept = [page, *kept] if size <= TAIL_BYTES_MAX else []
            if first is None or kept:
                for page in kept:
                    yield page
                return
            start = first[0]
        async with aclosing(self._client.pages(start, stop, size=limit and limit + 1)) as pages:
            async for page in pages:
                yield page if first is None else [row for row in page if row[:3] >= first[:3]]

    def _deduplicate(self, rows: Iterable[Row]) -> list[Row]:
        newer, older = self._seen_rows
        fresh = [row for row in rows if (key := hash(row[:3])) not in newer and key not in older]
        newer.update(hash(row[:3]) for row in fresh)
        if len(newer) > _SEEN_ROWS_MAX:
            self._seen_rows = set(), newer
        return fresh


def _time_filter(start: int, stop: int) -> str:
    return f"_time:[{format_nanoseconds(start)}, {format_nanoseconds(stop)})"

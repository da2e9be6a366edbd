"""One search on all nodes. Stored lines are merged by time; with follow, live lines are passed on as they arrive.

A node is read only when its previous lines have been passed on, so memory does not grow with the result.
"""

import asyncio
import time
from collections import deque
from collections.abc import AsyncGenerator, Callable, Iterable
from contextlib import aclosing
from dataclasses import replace
from typing import Final

from knarr.apiserver.log_search.merge import LogLineMerger, TailBuffer
from knarr.apiserver.log_search.nodes import Address, NodeList
from knarr.apiserver.log_search.records import (
    CAUGHT_UP,
    Item,
    NodeDecoder,
    NodeError,
    Notice,
    StreamMarker,
    encode_end_record,
)
from knarr.apiserver.streams import USER_WEIGHT_MAX
from knarr.kits.tasks import Backoff
from knarr.logs.cursor import Cursor
from knarr.logs.query import LogQuery

Read = Callable[[Address, LogQuery, asyncio.Semaphore], AsyncGenerator[bytes]]
Source = AsyncGenerator[Item]

NODES_MAX: Final = USER_WEIGHT_MAX
TAIL_BYTES_MAX = 16 << 20
RECONNECT_SECONDS = (0.5, 5.0)
_CONNECTING_MAX: Final = 64
_REFRESH_SECONDS: Final = 1.0
_NOTICES_REMEMBERED: Final = 32


class FanOut:
    """Runs one search on all nodes. `bytes_max` limits the memory for lines that wait to be merged."""

    def __init__(self, query: LogQuery, nodes: NodeList, read: Read, bytes_max: int) -> None:
        self._query, self._nodes, self._read, self._bytes_max = query, nodes, read, bytes_max
        # With tail or follow, apply the limit only here: a node cannot know which of its lines reach the client.
        self._node_query = replace(
            query, node="", limit=None if query.follow or query.tail is not None else query.limit
        )
        self._started = time.time_ns()
        self._connecting = asyncio.Semaphore(_CONNECTING_MAX)
        self._sources: dict[str, Source] = {}
        self._cursors: dict[str, Cursor] = {}
        self._held_bytes = 0
        self._partial = False

    async def run(self) -> AsyncGenerator[bytes]:
        """Run the search, and yield chunks of whole records."""
        left = self._query.limit
        try:
            async with aclosing(self._merged_items()) as items:
                while left != 0 and (item := await anext(items, None)) is not None:
                    if isinstance(item, list):
                        lines = item[:left]
                        left = None if left is None else left - len(lines)
                        yield b"\n".join((*lines, b""))
                    else:
                        yield item.encode() if isinstance(item, Notice) else CAUGHT_UP
        finally:
            await asyncio.gather(*(source.aclose() for source in self._sources.values()))
        yield encode_end_record(partial=self._partial)

    async def _merged_items(self) -> Source:
        self._sources = {node: self._node_items(node, self._node_query) for node in self._nodes.addresses}
        count = self._query.tail
        tail = TailBuffer(count, TAIL_BYTES_MAX) if count is not None and len(self._sources) > 1 else None
        merger = LogLineMerger(self._sources)
        while starved := merger.nodes_needing_input():
            for node, item in await self._next_from_each(starved):
                if isinstance(item, list):
                    merger.add(node, item)
                elif isinstance(item, Notice):
                    yield item
                else:
                    merger.finish(node)
            lines = merger.take()
            if tail is not None:
                tail.add(lines)
            elif lines:
                yield lines
        if tail is not None and tail.missing:
            self._partial = True
            message = f"a tail over several nodes has at most {TAIL_BYTES_MAX >> 20} MiB; search by time instead"
            yield Notice("", "TailTooLarge", message, tail.missing)
        if tail is not None and tail.lines:
            yield list(tail.lines)
            tail.lines.clear()
        if self._query.follow:
            yield StreamMarker.CAUGHT_UP
            async with aclosing(self._live_items()) as live:
                async for item in live:
                    yield item

    async def _next_from_each(self, nodes: Iterable[str]) -> list[tuple[str, Item | None]]:
        async with asyncio.TaskGroup() as group:
            tasks = {node: group.create_task(self._next(node)) for node in nodes}
        return [(node, task.result()) for node, task in tasks.items()]

    async def _next(self, node: str) -> Item | None:
        return await anext(self._sources[node], None)

    async def _live_items(self) -> Source:
        waiting = {asyncio.create_task(self._next(node)): node for node in self._sources}
        has_too_many_nodes = False
        try:
            while True:
                self._nodes.refresh()
                joined = sorted(self._nodes.addresses.keys() - self._sources.keys())
                room = NODES_MAX - len(self._sources)
                for node in joined[:room]:
                    self._sources[node] = self._node_items(node, None)
                    waiting[asyncio.create_task(self._next(node))] = node
                if len(joined) > room and not has_too_many_nodes:
                    self._partial = has_too_many_nodes = True
                    yield Notice("", "TooManyNodes", f"a search reaches at most {NODES_MAX} nodes")
                if not waiting:
                    await asyncio.sleep(_REFRESH_SECONDS)
                    continue
                done, _ = await asyncio.wait(waiting, timeout=_REFRESH_SECONDS, return_when=asyncio.FIRST_COMPLETED)
                for task in done:
                    node, item = waiting.pop(task), task.result()
                    if item is None:
                        del self._sources[node]
                        continue
                    if not isinstance(item, StreamMarker):
                        yield item
                    waiting[asyncio.create_task(self._next(node))] = node
        finally:
            for task in waiting:
                task.cancel()
            await asyncio.gather(*waiting, return_exceptions=True)

    async def _node_items(self, node: str, query: LogQuery | None) -> Source:
        """Yield a node's items, with a marker after the stored lines. With follow, reconnect until the node is deleted.

        Without a query, the search resumes at the node's cursor.
        """
        cursor = self._cursors.setdefault(node, Cursor(self._node_query, self._started))
        backoff, failed = Backoff(*RECONNECT_SECONDS), False
        reported: deque[Notice] = deque(maxlen=_NOTICES_REMEMBERED)
        while node in self._nodes.addresses:
            repeated = set(reported)
            try:
                async with aclosing(self._request(node, query or cursor.resume(), cursor)) as items:
                    async for item in items:
                        if isinstance(item, Notice):
                            if item in repeated:
                                continue
                            reported.append(item)
                        elif item is StreamMarker.CAUGHT_UP and failed:
                            failed = False
                            backoff.reset()
                            yield Notice(node, "NodeAvailable", "it responds again, and the search has caught up")
                        yield item
            except NodeError as error:
                self._partial = True
                if not failed:
                    failed = True
                    yield Notice(node, "NodeUnavailable", f"lines are missing: {error}")
            yield StreamMarker.END
            query = None
            await asyncio.sleep(backoff.next())

    async def _request(self, node: str, query: LogQuery, cursor: Cursor) -> Source:
        """The items of one response, without its end. Raises NodeError."""
        decoder = NodeDecoder(node, query, cursor.is_new if query.follow else None)
        held, live = 0, False
        try:
            async with aclosing(self._read(self._nodes.addresses[node], query, self._connecting)) as chunks:
                async for chunk in chunks:
                    self._held_bytes += len(chunk)
                    held += len(chunk)
                    if self._held_bytes > self._bytes_max:
                        raise NodeError("its lines are too long to merge with those of other nodes; search it alone")
                    for item in decoder.feed(chunk):
                        if item is StreamMarker.END:
                            if live:
                                raise NodeError("its agent has stopped")
                            return
                        if item is StreamMarker.CAUGHT_UP and not query.follow:
                            raise NodeError("it sent an invalid record")
                        live = live or item is StreamMarker.CAUGHT_UP
                        yield item
                    self._held_bytes -= held - decoder.buffered_bytes
                    held = decoder.buffered_bytes
        finally:
            self._held_bytes -= held
        raise NodeError("its response was cut off")

"""`logs -C`: reads the lines around the matches of a search, from the same container."""

from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from itertools import chain

from knarr.client.log_search import LogLine
from knarr.kits.text.timestamps import parse_nanoseconds
from knarr.logs.query import LogQuery

Search = Callable[[LogQuery], Iterable[list[bytes]]]


def with_context(search: Search, query: LogQuery, count: int) -> Iterator[bytes | None]:
    """Yield the matching records of each container with `count` lines before and after. None begins a group."""
    by_source: defaultdict[LogQuery, list[LogLine]] = defaultdict(list)
    for line in map(LogLine.decode, chain.from_iterable(search(query))):
        source = LogQuery(node=line.node, system=query.system, component=line.component)
        by_source[replace(source, namespace=line.namespace, pod=line.pod, container=line.container)].append(line)
    for source, lines in by_source.items():
        times = [parse_nanoseconds(line.timestamp) for line in lines]
        start, end = min(times), max(times) + 1
        parts = (
            replace(source, until=start, tail=count),
            replace(source, since=start, until=end),
            replace(source, since=end, limit=count),
        )
        records = (record for part in parts for batch in search(part) for record in batch)
        yield from _near_matches(records, {(line.timestamp, line.data) for line in lines}, count)


def _near_matches(records: Iterable[bytes], matches: set[tuple[str, bytes]], count: int) -> Iterator[bytes | None]:
    before, after, has_gap = deque[bytes](maxlen=count), 0, True
    for record in records:
        line = LogLine.decode(record)
        if (line.timestamp, line.data) in matches:
            if has_gap:
                yield None
            yield from (*before, record)
            before.clear()
            after, has_gap = count, False
        elif after:
            after -= 1
            yield record
        else:
            has_gap |= len(before) == count
            before.append(record)

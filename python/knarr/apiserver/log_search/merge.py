"""Merges the lines of several nodes by time, and keeps the last ones. No I/O."""

from bisect import bisect_right
from collections import deque
from collections.abc import Iterable

from knarr.apiserver.log_search.records import time_of


class LogLineMerger:
    """Holds one batch of encoded lines for each node. A node's lines keep their order if they arrive sorted by time."""

    def __init__(self, nodes: Iterable[str]) -> None:
        self._batches: dict[str, list[bytes]] = {node: [] for node in nodes}

    def nodes_needing_input(self) -> list[str]:
        """The nodes that need `add` or `finish`. After `take`, the list is empty only if all nodes have finished."""
        return [node for node, lines in self._batches.items() if not lines]

    def add(self, node: str, lines: list[bytes]) -> None:
        self._batches[node] = sorted(lines, key=time_of)

    def finish(self, node: str) -> None:
        del self._batches[node]

    def take(self) -> list[bytes]:
        """Remove and return the lines whose order is final, because no later batch can precede them."""
        if not self._batches or not all(self._batches.values()):
            return []
        horizon = min(time_of(lines[-1]) for lines in self._batches.values())
        taken: list[bytes] = []
        for lines in self._batches.values():
            count = bisect_right(lines, horizon, key=time_of)
            taken += lines[:count]
            del lines[:count]
        return sorted(taken, key=time_of)


class TailBuffer:
    """The last `count` lines, or as many of them as fit in `bytes_max`."""

    def __init__(self, count: int, bytes_max: int) -> None:
        self.lines: deque[bytes] = deque()
        self._count, self._bytes_max = count, bytes_max
        self._seen = self._bytes = 0

    @property
    def missing(self) -> int:
        """How many of the last lines did not fit."""
        return min(self._seen, self._count) - len(self.lines)

    def add(self, lines: list[bytes]) -> None:
        self.lines += lines
        self._seen += len(lines)
        self._bytes += sum(map(len, lines))
        while len(self.lines) > self._count or self._bytes > self._bytes_max:
            self._bytes -= len(self.lines.popleft())

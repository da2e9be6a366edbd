"""A priority queue of names, in which a name can change its priority or leave at any time."""

import heapq
from typing import Any, Final

_STALE_MIN: Final = 64


class KeyQueue:
    """Names in the order of their priorities, lowest first. Equal priorities are in the order of the names.

    A removed name stays in the heap until it comes up, or until half of the heap is stale.
    """

    def __init__(self) -> None:
        self.priorities: dict[str, Any] = {}
        self._heap: list[tuple[Any, str]] = []

    def __len__(self) -> int:
        return len(self.priorities)

    def put(self, name: str, priority: Any) -> None:
        if name in self.priorities and self.priorities[name] == priority:
            return
        self.priorities[name] = priority
        heapq.heappush(self._heap, (priority, name))
        if len(self._heap) > 2 * len(self.priorities) + _STALE_MIN:
            self._heap = [(priority, name) for name, priority in self.priorities.items()]
            heapq.heapify(self._heap)

    def discard(self, name: str) -> None:
        self.priorities.pop(name, None)

    def first(self, count: int) -> list[str]:
        """The first `count` names. They stay in the queue."""
        found: dict[str, Any] = {}
        while self._heap and len(found) < count:
            priority, name = heapq.heappop(self._heap)
            if name in self.priorities and self.priorities[name] == priority:
                found[name] = priority
        for name, priority in found.items():
            heapq.heappush(self._heap, (priority, name))
        return list(found)

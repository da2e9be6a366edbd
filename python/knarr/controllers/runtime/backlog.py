"""Gradually queues the keys that exist when the controllers begin to act, so that new changes overtake them.

These keys can wait, because nearly all of them need no write. And the masters are busy when the controllers begin to
act, because a master has just failed."""

import asyncio
import time
from collections import deque
from collections.abc import Callable, Iterable
from typing import Final

IMMEDIATE_KEYS: Final = 200
"""A subscription with at most this many keys needs no backlog."""
_BATCH_KEYS: Final = 100
_CPU_SHARE: Final = 1 / 3
_PAUSE_MIN, _PAUSE_MAX = 0.005, 0.2  # Seconds. The upper limit ensures that even a busy process empties its backlog.

Enqueue = Callable[[list[str]], None]


class Backlog:
    """One controller's waiting keys, each with the functions that filter and queue it."""

    def __init__(self) -> None:
        self._keys: dict[str, tuple[Enqueue, ...]] = {}

    def __len__(self) -> int:
        return len(self._keys)

    def add(self, keys: Iterable[str], enqueue: Enqueue) -> None:
        for key in keys:
            self._keys[key] = (*self._keys.get(key, ()), enqueue)

    def discard(self, key: str) -> None:
        self._keys.pop(key, None)

    def release(self, count: int) -> None:
        batches: dict[Enqueue, list[str]] = {}
        for _ in range(min(count, len(self._keys))):
            key, functions = self._keys.popitem()
            for enqueue in functions:
                batches.setdefault(enqueue, []).append(key)
        for enqueue, keys in batches.items():
            enqueue(keys)


async def work_off(backlogs: Iterable[Backlog]) -> None:
    """Queue all waiting keys in batches, round-robin over the controllers.

    The pause before a batch grows with the CPU time used since the previous pause.
    """
    turns, before = deque(filter(None, backlogs)), time.thread_time()
    while turns:
        used = time.thread_time() - before
        before += used
        await asyncio.sleep(min(max(used / _CPU_SHARE, _PAUSE_MIN), _PAUSE_MAX))
        backlog = turns.popleft()
        backlog.release(_BATCH_KEYS)
        if backlog:
            turns.append(backlog)

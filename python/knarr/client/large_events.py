"""Gives each namespace a share of the event loop's time for the watch events of its large objects.

Decoding a megabyte blocks the loop for tens of milliseconds, once in each watch that delivers it. So when a namespace
has used up its share, its events are queued undecoded. The queue keeps only the newest event of each object. Deletions
and small objects are never queued.
"""

import asyncio
import json
import logging
import re
from collections.abc import Callable
from typing import Final
from weakref import WeakKeyDictionary

from knarr.client.protocol import Object
from knarr.kits.shares import TENANT, FairRate

log = logging.getLogger(__name__)

LARGE_BYTES: Final = 64 << 10
CPU_SHARE, BURST_CPU_SECONDS = 0.05, 1.0
_STRINGS: Final = rb'(?:"\w+":"[^"\\]*",)*?'
_HEADER: Final = re.compile(
    rb'\{"type":"\w+","object":\{%b"metadata":\{%b"uid":"[^"\\]*","resourceVersion":"\d+"' % (_STRINGS, _STRINGS)
)

_rates: WeakKeyDictionary[asyncio.AbstractEventLoop, FairRate] = WeakKeyDictionary()
"""All watches of a loop draw on the same shares."""


def decode_header(line: bytes) -> Object | None:
    """Decode only a large event's type and its object's identity. None for a small event or an unusual field order."""
    if len(line) < LARGE_BYTES or (found := _HEADER.match(line)) is None:
        return None
    event: Object = json.loads(found[0] + b"}}}")
    return event if event["object"]["metadata"].keys() >= {"namespace", "name"} else None


class LargeEvents:
    """Queues the large events of one watch. `handle` decodes and applies an event."""

    def __init__(self, handle: Callable[[bytes], object]) -> None:
        self._handle = handle
        self._waiting: dict[str, dict[str, bytes]] = {}
        self._workers: dict[str, asyncio.Task[None]] = {}

    def put(self, namespace: str, name: str, line: bytes) -> None:
        self._waiting.setdefault(namespace, {})[name] = line
        self._ensure_worker(namespace)

    def discard(self, namespace: str, name: str) -> None:
        """Drop an object's event, because a newer one was applied."""
        self._waiting.get(namespace, {}).pop(name, None)

    def clear(self) -> None:
        self.pause()
        self._waiting.clear()

    def pause(self) -> None:
        while self._workers:
            self._workers.popitem()[1].cancel()

    def resume(self) -> None:
        for namespace in self._waiting:
            self._ensure_worker(namespace)

    def _ensure_worker(self, namespace: str) -> None:
        if namespace not in self._workers:
            self._workers[namespace] = asyncio.create_task(self._drain(namespace))

    async def _drain(self, namespace: str) -> None:
        TENANT.set(namespace)
        rate = _rates.setdefault(asyncio.get_running_loop(), FairRate(CPU_SHARE, BURST_CPU_SECONDS))
        while lines := self._waiting[namespace]:
            async with rate.computing():
                if name := next(iter(lines), None):
                    try:
                        self._handle(lines.pop(name))
                    except Exception:
                        log.exception("could not apply a watch event", extra={"object": f"{namespace}/{name}"})
        del self._waiting[namespace], self._workers[namespace]

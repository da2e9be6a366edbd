"""Starts and stops the watches of pods that a node needs for its policies, one for each scope of `scopes.py`."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass

from knarr.kits.tasks import Latch
from knarr.network.scopes import SCOPES_MAX, Scope
from knarr.network.watches import Watch

UNUSED_SECONDS_MAX = 60.0
"""A watch outlasts the last pod that needed it, so that short Jobs do not cause a list each."""
LIST_SECONDS_MAX = 5.0
"""Rules wait this long for the pods of a new watch. After that they are applied without these peers."""


@dataclass(slots=True)
class _Running:
    watch: Watch
    started: float
    used: float
    task: asyncio.Task[None] | None = None


class PeerWatches:
    """create: returns a new watch. changed: set when a watch has failed."""

    def __init__(self, create: Callable[[Scope], Watch], changed: Latch) -> None:
        self._create, self._changed = create, changed
        self._running: dict[Scope, _Running] = {}
        self._needed: set[Scope] = set()

    @property
    def scopes(self) -> set[Scope]:
        return set(self._running)

    def set_needed(self, scopes: set[Scope]) -> None:
        """Call it regularly. Raises the error of a watch that has failed."""
        now, self._needed = time.monotonic(), scopes
        for scope in scopes:
            if scope not in self._running:
                self._running[scope] = _Running(self._create(scope), now, now)
            self._running[scope].used = now
        # Until the new watches have their pods, the old ones may be all that keeps a peer allowed.
        crowded, settled = len(self._running) > 2 * SCOPES_MAX, not self.unlisted()
        for scope in self._running.keys() - scopes:
            if crowded or (settled and now - self._running[scope].used >= UNUSED_SECONDS_MAX):
                self._remove(scope)
        for running in self._running.values():
            if running.task is None:
                running.task = asyncio.create_task(running.watch.informer.run())
                running.task.add_done_callback(lambda _: self._changed.set())
            elif running.task.done():
                ended, running.task = running.task, None
                ended.result()

    def unlisted(self) -> list[Scope]:
        return [scope for scope in self._needed if not self._running[scope].watch.informer.synced.is_set()]

    async def wait(self) -> bool:
        """Wait for the lists of new watches. Returns False if there was none to wait for."""
        waited = False
        for scope in self.unlisted():
            running = self._running[scope]
            if (left := running.started + LIST_SECONDS_MAX - time.monotonic()) > 0:
                waited = True
                with suppress(TimeoutError):  # its pods will cause another round
                    async with asyncio.timeout(left):
                        await running.watch.informer.synced.wait()
        return waited

    def pause(self) -> None:
        """Stop the watches. `set_needed` resumes them."""
        for running in self._running.values():
            if running.task is not None:
                running.task.cancel()
                running.task = None

    def _remove(self, scope: Scope) -> None:
        running = self._running.pop(scope)
        if running.task is not None:
            running.task.cancel()
        running.watch.sink.clear()

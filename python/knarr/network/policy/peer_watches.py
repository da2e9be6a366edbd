"""Starts and stops the watches of pods that a node needs for its policies, one for each scope of `scopes.py`."""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass

from knarr.kits.tasks import Latch
from knarr.network.policy.scopes import SCOPES_MAX, Scope, reduce_scopes, wider_scopes
from knarr.network.services import Key
from knarr.network.watches import Watch

UNUSED_SECONDS_MAX = 60.0
"""How long an unneeded watch is kept, so that short Jobs do not each cause a list request."""
LIST_SECONDS_MAX = 5.0
"""Rules wait this long for the pods of a new watch. After that they are applied without these peers."""
COPIES_MAX, WIDENED_SECONDS = 4, 600.0
"""If more than COPIES_MAX watches deliver the same pod, one wider watch replaces them for WIDENED_SECONDS."""


@dataclass(slots=True)
class _ScopeWatch:
    watch: Watch
    started: float
    used: float
    task: asyncio.Task[None] | None = None

    @property
    def keep_priority(self) -> tuple[bool, float]:
        return self.watch.informer.synced.is_set(), self.used


class PeerWatches:
    """The running peer watches. create: returns a new watch. changed: set when a watch has failed."""

    def __init__(self, create: Callable[[Scope], Watch], changed: Latch) -> None:
        self._create = create
        self._changed = changed
        self._running: dict[Scope, _ScopeWatch] = {}
        self._needed: set[Scope] = set()
        self._widened_until: dict[Scope, float] = {}

    @property
    def scopes(self) -> set[Scope]:
        return set(self._running)

    def widen_if_duplicated(self, scope: Scope, pod: Key) -> None:
        """Widen the scope if too many watches deliver this pod."""
        similar = (each for other, each in self._running.items() if other.namespace == scope.namespace)
        # Watching all pods costs the masters far more than watching one namespace. So tolerate twice as many duplicates
        # before widening to all pods.
        if sum(pod in each.watch.sink.versions for each in similar) > COPIES_MAX * (1 if scope.namespace else 2):
            self._widened_until[Scope(scope.namespace)] = time.monotonic() + WIDENED_SECONDS

    def set_needed(self, scopes: set[Scope]) -> None:
        """Start and stop watches. Call it regularly. Raises the error of a watch that has failed."""
        now = time.monotonic()
        wide = self._widened_until = {scope: until for scope, until in self._widened_until.items() if until > now}
        if wide:
            scopes = reduce_scopes(Scope(each.namespace) if Scope(each.namespace) in wide else each for each in scopes)
        self._needed = scopes
        for scope in scopes:
            if scope not in self._running:
                self._running[scope] = _ScopeWatch(self._create(scope), now, now)
            self._running[scope].used = now
        # Keep old watches until the new ones have listed their pods, or peers could lose access.
        all_listed = not self.unsynced_scopes()
        for scope in sorted(self._running.keys() - scopes, key=lambda each: self._running[each].keep_priority):
            over_limit = len(self._running) > 2 * SCOPES_MAX
            expired = now - self._running[scope].used >= UNUSED_SECONDS_MAX
            if over_limit or (all_listed and (expired or not wide.keys().isdisjoint(wider_scopes(scope)))):
                self._remove(scope)
        for running in self._running.values():
            if running.task is None:
                running.task = asyncio.create_task(running.watch.informer.run())
                running.task.add_done_callback(lambda _: self._changed.set())
            elif running.task.done():
                ended, running.task = running.task, None
                ended.result()

    def lost(self) -> set[Scope]:
        return {scope for scope, running in self._running.items() if running.watch.is_lost()}

    def unsynced_scopes(self) -> list[Scope]:
        """Return the needed scopes whose first list is still pending."""
        watches = {scope: self._running[scope].watch for scope in self._needed}
        return [scope for scope, watch in watches.items() if not watch.informer.synced.is_set() and not watch.is_lost()]

    async def wait(self) -> None:
        """Wait up to LIST_SECONDS_MAX for new watches to list their pods."""
        for scope in self.unsynced_scopes():
            running = self._running[scope]
            if (left := running.started + LIST_SECONDS_MAX - time.monotonic()) > 0:
                with suppress(TimeoutError):  # A late list triggers another round.
                    async with asyncio.timeout(left):
                        await running.watch.informer.synced.wait()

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

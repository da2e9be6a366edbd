"""Each namespace's share of the controllers: their CPU time, and their concurrent writes."""

from __future__ import annotations

import asyncio
import math
from contextlib import nullcontext
from dataclasses import dataclass, field
from typing import Final
from weakref import WeakValueDictionary

from knarr.client.errors import ApiError
from knarr.client.http import HttpClient, Outcomes, Step
from knarr.client.resources import NAMESPACES
from knarr.controllers.runtime.declare import Controller
from knarr.controllers.runtime.wakes import Itself, ItsNamespace

FREE_SECONDS: Final = 0.005
"""The CPU time that a reconcile may take without pausing its namespace. Ordinary reconciles take far less."""
_CONTENDED_SECONDS: Final = 10.0  # how long after another namespace's reconcile the shares apply
CONTENDED_WRITES: Final = 16
"""The concurrent writes of a namespace's large plans while other namespaces have work."""
_UNCONTENDED_WRITES: Final = 128  # The batch size while no other namespace has work.


def has_namespace_keys(controller: Controller) -> bool:
    """Whether a key `/name` stands for a namespace, and not for another cluster-scoped object."""
    return any(
        isinstance(wakes, ItsNamespace) or (isinstance(wakes, Itself) and watch.resource == NAMESPACES)
        for watch in controller.watches
        for wakes in watch.wakes
    )


@dataclass(slots=True)
class _Pause:
    until: float = 0.0  # on the event loop's clock
    waiting: int = 0
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)  # keeps the order of the waiting reconciles


class NamespaceThrottle:
    """After a long reconcile, pauses its namespace in all controllers for the same duration.

    Taking turns is not enough. A reconcile blocks the event loop, and a rollout needs dozens of iterations of that
    loop, each of which would wait for another long reconcile. Cluster-scoped keys never pause, nor does a namespace
    that has the controllers to itself.
    """

    def __init__(self) -> None:
        self._pauses: dict[str, _Pause] = {}
        self._write_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._last = ("", -math.inf)  # the namespace and time of the last reconcile
        self._other_at = -math.inf  # when any other namespace last reconciled

    def charge(self, namespace: str, seconds: float) -> None:
        if not namespace:
            return
        now = asyncio.get_running_loop().time()
        if namespace != self._last[0]:
            self._other_at = self._last[1]
        self._last = namespace, now
        if seconds <= FREE_SECONDS or not self._is_contended(namespace, now - seconds):
            return
        self._pauses = {name: pause for name, pause in self._pauses.items() if pause.waiting or pause.until > now}
        pause = self._pauses.setdefault(namespace, _Pause())
        pause.until = max(pause.until, now + seconds - FREE_SECONDS)

    async def wait(self, namespace: str) -> None:
        """Wait until the namespace's pause is over, so that it may reconcile one key."""
        pause, now = self._pauses.get(namespace), asyncio.get_running_loop().time
        if pause is None or pause.until <= now():
            return
        pause.waiting += 1
        try:
            async with pause.lock:
                while (left := pause.until - now()) > 0:  # noqa: ASYNC110 - a pause can grow
                    await asyncio.sleep(left)
        finally:
            pause.waiting -= 1

    async def execute(self, namespace: str, client: HttpClient, steps: list[Step]) -> Outcomes:
        """Like `client.execute`. While other namespaces have work, the large plans of one namespace send a single small
        batch at a time, so that the others' writes do not queue behind hundreds."""
        if not namespace or len(steps) <= CONTENDED_WRITES:
            return await client.execute(steps)
        lock = self._write_locks.setdefault(namespace, asyncio.Lock())
        groups = [group for group, *_ in steps]
        unsent = sorted(range(len(steps)), key=groups.__getitem__)
        outcomes: Outcomes = [None] * len(steps)
        last_group = math.inf
        while unsent:
            is_contended = self._is_contended(namespace, asyncio.get_running_loop().time())
            size = CONTENDED_WRITES if is_contended else _UNCONTENDED_WRITES
            batch = [index for index in unsent[:size] if groups[index] <= last_group]
            if not batch:
                break
            del unsent[:size]
            async with lock if is_contended else nullcontext():
                results = await client.execute([steps[index] for index in batch])
            for index, outcome in zip(batch, results, strict=True):
                outcomes[index] = outcome
                if isinstance(outcome, ApiError):
                    last_group = groups[index]
        return outcomes

    def _is_contended(self, namespace: str, now: float) -> bool:
        last_namespace, last_at = self._last
        return now - (self._other_at if namespace == last_namespace else last_at) <= _CONTENDED_SECONDS

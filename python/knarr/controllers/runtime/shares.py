"""Each namespace's share of the controllers: whose work a key is, and how long a namespace may compute."""

from __future__ import annotations

import asyncio
import math
from dataclasses import dataclass, field
from typing import Final

from knarr.client.resources import NAMESPACES
from knarr.controllers.runtime.declare import Controller
from knarr.controllers.runtime.wakes import Itself, ItsNamespace

FREE_SECONDS: Final = 0.005
"""The CPU time of one reconcile that causes no pause. Ordinary ones take far less."""
_CONTENDED_SECONDS: Final = 10.0  # how long after another namespace's reconcile there are pauses


def has_namespace_keys(controller: Controller) -> bool:
    """Whether a key `/name` stands for a namespace, and not for another cluster-scoped object."""
    return any(
        isinstance(wakes, ItsNamespace) or (isinstance(wakes, Itself) and watch.resource == NAMESPACES)
        for watch in controller.watches
        for wakes in watch.wakes
    )


@dataclass(slots=True)
class _Pause:
    """until: on the event loop's clock. line: keeps the order of the waiting reconciles."""

    until: float = 0.0
    waiting: int = 0
    line: asyncio.Lock = field(default_factory=asyncio.Lock)


class CpuShares:
    """After a long reconcile, its namespace pauses for as long again, in all controllers.

    Taking turns is not enough. A reconcile blocks the event loop, and a rollout needs dozens of iterations of that
    loop, each of which would wait for another long reconcile. Cluster-scoped keys never pause, nor does a namespace
    that has the controllers to itself.
    """

    def __init__(self) -> None:
        self._pauses: dict[str, _Pause] = {}
        self._last = ("", -math.inf)  # the namespace and time of the last reconcile
        self._other_at = -math.inf  # the time of the last one in any other namespace

    def charge(self, namespace: str, seconds: float) -> None:
        if not namespace:
            return
        now = asyncio.get_running_loop().time()
        if namespace != self._last[0]:
            self._other_at = self._last[1]
        self._last = namespace, now
        if seconds <= FREE_SECONDS or now - seconds - self._other_at > _CONTENDED_SECONDS:
            return
        self._pauses = {name: pause for name, pause in self._pauses.items() if pause.waiting or pause.until > now}
        pause = self._pauses.setdefault(namespace, _Pause())
        pause.until = max(pause.until, now + seconds - FREE_SECONDS)

    async def wait(self, namespace: str) -> None:
        """Returns when the namespace may reconcile one key."""
        pause, now = self._pauses.get(namespace), asyncio.get_running_loop().time
        if pause is None or pause.until <= now():
            return
        pause.waiting += 1
        try:
            async with pause.line:
                while (left := pause.until - now()) > 0:  # noqa: ASYNC110 - a pause can grow
                    await asyncio.sleep(left)
        finally:
            pause.waiting -= 1

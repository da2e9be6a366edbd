"""Each namespace's share of the controllers: their CPU time, and their concurrent writes."""

import asyncio
import math
from contextlib import nullcontext
from typing import Final
from weakref import WeakValueDictionary

from knarr.client.errors import ApiError
from knarr.client.http import HttpClient, Outcomes, Step
from knarr.client.resources import NAMESPACES
from knarr.controllers.runtime.declare import Controller
from knarr.controllers.runtime.wakes import Itself, ItsNamespace
from knarr.kits.shares import FairRate

FREE_SECONDS: Final = 0.005
"""The CPU time that a reconcile may take without pausing its namespace. Ordinary reconciles take far less."""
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


class NamespaceThrottle:
    """Pauses a namespace in all controllers after a long reconcile, for as long as that reconcile took.

    Round-robin between namespaces is not enough, because a reconcile blocks the event loop. A rollout in another
    namespace needs dozens of loop iterations, and each iteration would wait for another long reconcile.
    Cluster-scoped keys are never paused. A namespace is paused only while other namespaces have work.
    """

    def __init__(self) -> None:
        # Work is charged when it ends, and repaid at one second per second. So the pause lasts as long as the work did.
        self._rate = FairRate(per_second=1.0, burst=0.0, clock=_loop_time, only_if_contended=True)
        self._write_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    def charge(self, namespace: str, seconds: float) -> None:
        if not namespace:
            return
        self._rate.record_request(namespace)
        if seconds > FREE_SECONDS:
            self._rate.charge(seconds - FREE_SECONDS, namespace, took_seconds=seconds)

    async def wait(self, namespace: str) -> None:
        """Wait until the namespace's pause is over, so that it may reconcile one key."""
        if self._rate.delay(namespace):
            await self._rate.wait(namespace)

    async def execute(self, namespace: str, client: HttpClient, steps: list[Step]) -> Outcomes:
        """Like `client.execute`, but limits large plans while other namespaces have work.

        All large plans of a namespace together then send one small batch at a time. So other namespaces do not have to
        wait behind hundreds of writes.
        """
        if not namespace or len(steps) <= CONTENDED_WRITES:
            return await client.execute(steps)
        lock = self._write_locks.setdefault(namespace, asyncio.Lock())
        groups = [group for group, *_ in steps]
        unsent = sorted(range(len(steps)), key=groups.__getitem__)
        outcomes: Outcomes = [None] * len(steps)
        last_group = math.inf
        while unsent:
            is_contended = self._rate.is_contended(namespace, _loop_time())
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


def _loop_time() -> float:
    return asyncio.get_running_loop().time()

"""Moves a copy forward, one step at a time. Between steps nothing runs, so results do not depend on the machine.

A step lets the controllers react until they are idle, and then does the first of these that has work:

    provision volumes --> schedule pods --> end terminating pods --> start new pods --> jump to the next timer

New pods start last, after everything that could remove a ready pod. So the plan sees the moment of lowest availability.
"""

import asyncio
import math
import time
from collections import Counter
from collections.abc import Callable
from typing import Final

from knarr.client import resources
from knarr.controllers.runtime.hooks import Hooks
from knarr.kits import clock
from knarr.plan_engine import scheduling
from knarr.plan_engine.inventory import Inventory, group_version_plural
from knarr.plan_engine.kubelets import Kubelets
from knarr.plan_engine.provisioners import serve_volumes
from knarr.planning.errors import PlanError
from knarr.planning.kinds import Coverage
from knarr.planning.snapshot import PODS_MAX

_POLL_SECONDS_MIN: Final = 0.001
_POLL_SECONDS_MAX: Final = 0.02
_SHORT_TIMER_SECONDS: Final = 0.3  # Controllers delay status writes and first retries by less than this.
_JUMP_SECONDS_MIN: Final = 1.0
_HORIZON_SECONDS: Final = 7 * 86400.0
#: If a controller key's timer fires this many times without any effect, the key is assumed to be polling. Later jumps
#: of the clock do not stop at that timer.
_FIRINGS_MAX: Final = 3
#: When only polling keys have timers left, the clock makes these final jumps, so that those keys reach their own
#: deadlines. If still nothing changes, the copy is at rest.
_LAST_JUMPS_SECONDS: Final = (130.0, 400.0)
_CPU_SECONDS_MAX: Final = 900.0


class Steps:
    """Moves a copy forward.

    `loop` runs the controllers, and follows `knarr.kits.clock`. `on_moment` is called whenever they are idle.
    """

    def __init__(
        self,
        inventory: Inventory,
        coverage: Coverage,
        hooks: Hooks,
        loop: asyncio.AbstractEventLoop,
        scheduler_names: list[str],
    ) -> None:
        self._inventory = inventory
        self._coverage = coverage
        self._hooks = hooks
        self._loop = loop
        self._scheduler_names = scheduler_names
        self._scheduled_at = -1  # The store's revision after the last round that changed nothing.
        self._resting_at = -1
        self.kubelets = Kubelets(inventory, coverage)
        self.on_moment: Callable[[], None] = lambda: None
        self.on_stall: Callable[[], None] = lambda: None  # Called when only a timer can change anything.

    def settle(self) -> None:
        while self.step():
            pass

    def step(self) -> bool:
        """Take one step. Returns False if the copy was at rest already. Raises PlanError."""
        revision = self._revision()
        if self._resting_at == revision:
            return False
        self.react()
        has_reacted = self._revision() != revision
        has_acted = (
            serve_volumes(self._inventory, self._coverage)
            or self._schedule()
            or self._end_pods()
            or self.kubelets.start_pods()
            or self.kubelets.complete_jobs()
            or self._pass_time()
        )
        if has_acted:
            self.react()
        else:
            self._resting_at = self._revision()
        return has_acted or has_reacted

    def react(self) -> None:
        """Run the controllers until they are idle."""
        self._loop.run_until_complete(self._until_idle())
        version = self._inventory.version
        self._inventory.refresh()
        if self._inventory.version != version:
            self.on_moment()

    def _revision(self) -> int:
        return self._inventory.server.store.revision()

    def _schedule(self) -> bool:
        if not self._coverage.has(resources.NODES):
            return scheduling.bind_anywhere(self._inventory)
        if self._scheduled_at == self._revision():
            return False
        version = self._inventory.version
        scheduling.run_round(self._inventory, self._scheduler_names)
        self.react()
        if self._inventory.version == version:
            self._scheduled_at = self._revision()
        return self._inventory.version != version

    def _end_pods(self) -> bool:
        """End the terminating pods.

        As in a real cluster, waiting pods get the freed room before any replacement pod does.
        """
        if not self.kubelets.end_pods():
            return False
        if self._coverage.has(resources.NODES):
            self._inventory.refresh()
            self.on_moment()
            scheduling.run_round(self._inventory, self._scheduler_names)
        return True

    def _pass_time(self) -> bool:
        """Jump from timer to timer until something changes. Returns whether anything changed."""
        self.on_stall()
        version = self._inventory.version
        firings: Counter[tuple[str, str]] = Counter()
        last_jumps = list(_LAST_JUMPS_SECONDS)
        while self._inventory.version == version:
            timers = self._timers()
            seconds = min((left for key, left in timers.items() if firings[key] < _FIRINGS_MAX), default=math.inf)
            if seconds > _HORIZON_SECONDS:
                if not last_jumps:
                    return False
                seconds = last_jumps.pop(0)
            seconds = max(seconds, _JUMP_SECONDS_MIN)
            firings.update(key for key, left in timers.items() if left <= seconds)
            self._advance_clocks(seconds)
            self.react()
        return True

    def _timers(self) -> dict[tuple[str, str], float]:
        """The seconds until each timer of the controllers, by controller and key."""
        now = self._loop.time()
        queues = self._hooks.queues.items()
        return {(name, key): due - now for name, queue in queues for key, due in queue.deadlines().items()}

    def _advance_clocks(self, seconds: float) -> None:
        self._inventory.server.advance(seconds)
        clock.advance(seconds)

    async def _until_idle(self) -> None:
        sources = self._hooks.sources
        pause = _POLL_SECONDS_MIN
        while True:
            await asyncio.sleep(0)
            self._check_limits()
            if self._is_busy() or self._is_any_view_behind():
                await asyncio.sleep(pause)
                pause = min(2 * pause, _POLL_SECONDS_MAX)
                continue
            for source in sources.values():
                source.dispatch()
            if self._is_busy():
                continue
            short = [left for left in self._timers().values() if left < _SHORT_TIMER_SECONDS]
            if not short:
                return
            self._advance_clocks(max(*short, 0.0))

    def _is_busy(self) -> bool:
        return not all(queue.idle() for queue in self._hooks.queues.values())

    def _is_any_view_behind(self) -> bool:
        changed_keys = self._inventory.server.machinery.changed_keys
        sources = self._hooks.sources.items()
        return any(
            changed_keys(*group_version_plural(resource), source.view.revision()) != [] for resource, source in sources
        )

    def _check_limits(self) -> None:
        if len(self._hooks.sources[resources.PODS].view) > 2 * PODS_MAX:
            raise PlanError(f"the change is too large to plan: it leads to more than {2 * PODS_MAX:,} pods")
        if time.process_time() > _CPU_SECONDS_MAX:
            raise PlanError(f"the copy of the cluster has not come to rest after {_CPU_SECONDS_MAX:.0f} CPU seconds")

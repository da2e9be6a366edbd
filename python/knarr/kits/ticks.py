"""Lets the periodic checks of a host run at the same moments.

Waking up with cold caches costs more than most checks do. Ticks are multiples of a period on the monotonic clock, so
they coincide in all processes of a host, but not across hosts.
"""

import threading
import time
from collections.abc import Callable, Iterator

_EARLY_SECONDS = 0.005  # An event loop rounds its timers, and may wake just before the tick.
RECHECK_SECONDS = 10.0


def until_tick(period: float) -> float:
    """The seconds until the next multiple of `period`."""
    if period <= _EARLY_SECONDS:
        return period
    return period + _EARLY_SECONDS - (time.monotonic() + _EARLY_SECONDS) % period


def ticks_with_changes(stop: threading.Event, period: float, state: Callable[[], object]) -> Iterator[None]:
    """Yield at once, and then at each tick if `state()` has changed. Yield at least every RECHECK_SECONDS.
    A state of None is unknown, and always counts as a change."""
    seen = None
    while not stop.is_set():
        if seen != (seen := (state(), time.monotonic() // RECHECK_SECONDS)) or seen[0] is None:
            yield
        stop.wait(until_tick(period))

"""Waiting for a condition. The deadline only ends a test that would hang; how fast something is belongs in bench/."""

import asyncio
import inspect
import itertools
import time
from collections.abc import Callable
from typing import Any

DEADLINE_SECONDS = 120.0
PAUSE_SECONDS_MAX = 2.0
# A pause also lasts at most so many times as long as the check before it, and at most so many steps.
PAUSE_CHECKS_MAX, PAUSE_STEPS_MAX = 4, 20


def eventually(check: Callable[[], Any], seconds: float = DEADLINE_SECONDS, step: float = 0.1) -> Any:
    """The first true result of `check`. A failed assertion, or a file that is not there yet, counts as false; the last
    such error is reported."""
    __tracebackhide__ = True
    end = time.monotonic() + seconds
    for attempt in itertools.count(1):
        began = time.monotonic()
        try:
            if result := check():
                return result
        except (AssertionError, FileNotFoundError) as error:
            result = error
        _check_deadline(end, seconds, result)
        # A check that runs a command must leave CPU time to what it waits for.
        pause = (time.monotonic() - began) * min(attempt, PAUSE_CHECKS_MAX)
        time.sleep(max(step, min(pause, step * PAUSE_STEPS_MAX, PAUSE_SECONDS_MAX)))


async def until(check: Callable[[], Any], seconds: float = DEADLINE_SECONDS, step: float = 0.02) -> Any:
    """`eventually` in an event loop. `check` may be asynchronous."""
    __tracebackhide__ = True
    end = time.monotonic() + seconds
    while True:
        try:
            result = check()
            if result := await result if inspect.isawaitable(result) else result:
                return result
        except (AssertionError, FileNotFoundError) as error:
            result = error
        _check_deadline(end, seconds, result)
        await asyncio.sleep(step)


def _check_deadline(end: float, seconds: float, last: object) -> None:
    __tracebackhide__ = True
    if time.monotonic() > end:
        raise AssertionError(f"not within {seconds:g} s: {last!r}") from last if isinstance(last, Exception) else None

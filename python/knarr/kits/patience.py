"""Timeouts that grow with the host's load, for waits in which a premature timeout would do harm.

Use `Deadline` instead if the work shows its progress. See docs/maintainers/decisions/0033-slow-hosts.md.
"""

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from knarr.kits.system.load import slowdown

log = logging.getLogger(__name__)

STEPS = 4
"""A patient timeout is counted in this many parts. A pause of this process uses up at most one of them."""


@asynccontextmanager
async def patient_timeout(seconds: float | None, what: str) -> AsyncIterator[None]:
    """Like `asyncio.timeout`, but the timer runs slower while the host is overloaded. Raises TimeoutError.

    The timer almost stops while this process does not run. what: names the awaited thing in the log.
    """
    if seconds is None:
        yield
        return
    loop = asyncio.get_running_loop()
    began, step_seconds = loop.time(), seconds / STEPS
    steps_left, has_logged = float(STEPS), False
    timer: asyncio.TimerHandle

    def count_step() -> None:
        nonlocal steps_left, has_logged, timer
        steps_left -= 1 / slowdown()
        if steps_left <= 0:
            timeout.reschedule(loop.time())
            return
        if not has_logged and loop.time() - began >= seconds:
            has_logged = True
            log.warning("the host is slow, so a timeout is extended", extra={"for": what, "seconds": seconds})
        timer = loop.call_later(step_seconds, count_step)

    async with asyncio.timeout(None) as timeout:
        timer = loop.call_later(step_seconds, count_step)
        try:
            yield
        finally:
            timer.cancel()

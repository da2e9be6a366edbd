"""The timeout of a probe. It does not count the time during which the agent itself is stalled."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

STEPS = 20
LATE_STEPS_MAX = 40
"""How many late steps are repeated. The number is limited, so that a probe also ends on a host that is always busy."""


@asynccontextmanager
async def probe_timeout(seconds: float) -> AsyncIterator[None]:
    """Like `asyncio.timeout`, but the time is counted in steps. If a stalled event loop makes a step end late, that
    step is repeated. So a response that has arrived during a stall is still read."""
    loop, step = asyncio.get_running_loop(), seconds / STEPS
    steps_left, repeats_left = STEPS, LATE_STEPS_MAX
    timer: asyncio.TimerHandle

    def end_step(began: float) -> None:
        nonlocal steps_left, repeats_left, timer
        now = loop.time()
        if now - began > 2 * step and repeats_left:
            repeats_left -= 1
        else:
            steps_left -= 1
        if steps_left:
            timer = loop.call_later(step, end_step, now)
        else:
            timeout.reschedule(now)

    async with asyncio.timeout(None) as timeout:
        timer = loop.call_later(step, end_step, loop.time())
        try:
            yield
        finally:
            timer.cancel()

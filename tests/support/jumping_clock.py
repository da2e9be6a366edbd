"""Runs an async test on a clock that jumps to the next timer whenever all tasks wait, so hours take no real time.

`time.monotonic` and `time.time` follow it in the test's own thread. Work for threads runs at once, in the loop. So the
order of events is the same in every run. The test must not wait for a real thread, process or TCP connection.
"""

import asyncio
import functools
import selectors
import time
from contextlib import asynccontextmanager
from unittest import mock

EPOCH = 1_800_000_000  # 2027-01-15T08:00:00Z, which `time.time` returns at first
UPTIME = 36_000  # what `time.monotonic` returns at first
ROUNDS_MAX = 200_000


class _Selector(selectors.SelectSelector):
    def __init__(self):
        super().__init__()
        self.elapsed = 0.0
        self._rounds = 0

    def select(self, timeout=None):
        self._rounds += 1
        assert timeout is not None, "every task waits for another"
        assert self._rounds < ROUNDS_MAX, "the test does not end"
        self.elapsed += timeout
        return []


class _Loop(asyncio.SelectorEventLoop):
    def __init__(self):
        self.clock = _Selector()
        super().__init__(self.clock)

    def time(self):
        return UPTIME + self.clock.elapsed

    def run_in_executor(self, _executor, work, *arguments):
        result = self.create_future()
        try:
            result.set_result(work(*arguments))
        except Exception as error:  # noqa: BLE001
            result.set_exception(error)
        return result


def _following(real, start):
    def now():
        loop = asyncio._get_running_loop()
        return start + loop.clock.elapsed if isinstance(loop, _Loop) else real()

    return now


def on_jumping_clock(test):
    @functools.wraps(test)
    def run(*arguments, **fixtures):
        clocks = {"monotonic": _following(time.monotonic, UPTIME), "time": _following(time.time, EPOCH)}
        with mock.patch.multiple(time, **clocks), asyncio.Runner(loop_factory=_Loop) as runner:
            runner.run(test(*arguments, **fixtures))

    return run


def elapsed():
    """The seconds since the test began."""
    return round(time.monotonic() - UPTIME, 3)


@asynccontextmanager
async def running(work):
    """Run a coroutine beside the block, and raise its failure."""
    task = asyncio.ensure_future(work)
    try:
        await asyncio.sleep(0.001)
        yield task
    finally:
        task.cancel()
        await asyncio.wait([task])
    if not task.cancelled():
        task.result()

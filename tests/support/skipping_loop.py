"""Runs an asynchronous test in an event loop whose clock jumps to the next timer. The test must use no real I/O."""

from __future__ import annotations

import asyncio
import functools
import selectors
import time
from types import ModuleType, SimpleNamespace
from unittest.mock import patch

START = 1000.0  # The clock's first value. Code may treat 0 as "never".
_TURNS_MAX = 30_000


class _Selector(selectors.SelectSelector):
    now = START
    turns = 0

    def select(self, timeout=None):
        self.turns += 1
        assert timeout is not None, "all tasks wait, and no timer is set"
        assert self.turns < _TURNS_MAX, "the test does not end"
        self.now += timeout
        return []


class _Loop(asyncio.SelectorEventLoop):
    def __init__(self):
        self.clock = _Selector()
        super().__init__(self.clock)

    def time(self):
        return self.clock.now


def elapsed() -> float:
    """The seconds since the test began."""
    return round(asyncio.get_running_loop().time() - START, 6)


def skipping_time(*modules: ModuleType):
    """A decorator. In these modules, `time.monotonic` and `time.perf_counter` follow the loop's clock."""

    def decorate(test):
        @functools.wraps(test)
        def run(*arguments, **options):
            loop = _Loop()
            clock = SimpleNamespace(**vars(time) | {"monotonic": loop.time, "perf_counter": loop.time})
            patches = [patch.object(module, "time", clock) for module in modules]
            for each in patches:
                each.start()
            try:
                with asyncio.Runner(loop_factory=lambda: loop) as runner:
                    runner.run(test(*arguments, **options))
            finally:
                for each in patches:
                    each.stop()

        return run

    return decorate

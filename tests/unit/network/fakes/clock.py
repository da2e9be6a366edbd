"""An event loop whose clock jumps to the next timer, and which runs the work of threads at once."""

import asyncio
import functools
import selectors
import threading
import time
from contextlib import asynccontextmanager, suppress

import pytest

START = 1000.0
ITERATIONS_MAX = 50_000


class _Selector(selectors.SelectSelector):
    def __init__(self):
        super().__init__()
        self.now = START
        self.iterations = 0

    def select(self, timeout=None):
        self.iterations += 1
        assert timeout is not None, "all tasks wait forever"
        assert self.iterations < ITERATIONS_MAX, "the test does not end"
        self.now += timeout
        return []


class VirtualLoop(asyncio.SelectorEventLoop):
    def __init__(self):
        self.clock = _Selector()
        self.errors = []
        super().__init__(self.clock)
        self.set_exception_handler(lambda _, context: self.errors.append(context))

    def time(self):
        return self.clock.now

    def block(self, seconds):
        self.clock.now += seconds

    def run_in_executor(self, _executor, function, *arguments):
        future = self.create_future()
        try:
            self.call_soon(_finish, future, future.set_result, function(*arguments))
        except Exception as error:  # noqa: BLE001 - the caller gets it
            self.call_soon(_finish, future, future.set_exception, error)
        return future

    def add_reader(self, socket, callback, *arguments):
        socket.fileno().watch(functools.partial(callback, *arguments))

    def remove_reader(self, socket):
        socket.fileno().watch(None)


def _finish(future, setter, value):
    if not future.cancelled():
        setter(value)


def _in_this_thread(fake, real):
    thread = threading.get_ident()
    return lambda *arguments: fake(*arguments) if threading.get_ident() == thread else real(*arguments)


def in_virtual_time(test):
    """Run an async test on a VirtualLoop. For the test's thread, the module `time` follows that loop."""

    @functools.wraps(test)
    def run(*arguments, **fixtures):
        loop = VirtualLoop()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(time, "monotonic", _in_this_thread(loop.time, time.monotonic))
            patch.setattr(time, "clock_gettime", _in_this_thread(lambda _: loop.time(), time.clock_gettime))
            patch.setattr(time, "sleep", _in_this_thread(loop.block, time.sleep))
            try:
                loop.run_until_complete(test(*arguments, **fixtures))
                assert not loop.errors
            finally:
                loop.clock.iterations = 0
                for task in (left := asyncio.all_tasks(loop)):
                    task.cancel()
                if left:
                    loop.run_until_complete(asyncio.wait(left))
                loop.run_until_complete(loop.shutdown_asyncgens())
                loop.close()

    return run


@asynccontextmanager
async def running(work):
    """Run a coroutine beside the block, which begins once it has settled. Its error fails the test."""
    task = asyncio.ensure_future(work)
    try:
        await settle()
        yield task
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


async def settle():
    """Long enough for what follows from a change, but shorter than any periodic check."""
    await asyncio.sleep(0.15)

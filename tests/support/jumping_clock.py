"""Runs an async test on a clock that jumps to the next timer whenever all tasks wait, so hours take no real time.

The module `time` follows it in the test's own thread. Work for threads runs at once, in the loop, and the module
`random` has a fixed seed. So the order of events is the same in every run.
The test must not wait for a real thread, process or TCP connection.
"""

import asyncio
import functools
import random
import selectors
import time
from contextlib import asynccontextmanager, contextmanager, suppress
from unittest import mock

EPOCH = 1_800_000_000  # 2027-01-15T08:00:00Z, which `time.time` returns at first
UPTIME = 36_000  # what `time.monotonic` returns at first
ROUNDS_MAX = 200_000
SETTLE_SECONDS = 0.15


class _Selector(selectors.SelectSelector):
    def __init__(self):
        super().__init__()
        self.elapsed = 0.0
        self.rounds = 0

    def select(self, timeout=None):
        self.rounds += 1
        assert timeout is not None, "every task waits for another"
        assert self.rounds < ROUNDS_MAX, "the test does not end"
        self.elapsed += timeout
        return []


class _Loop(asyncio.SelectorEventLoop):
    def __init__(self):
        self.clock = _Selector()
        self._futures = []  # Kept alive, so that the garbage collector does not decide which failures are seen.
        self._callback_errors = []
        super().__init__(self.clock)

    def time(self):
        return UPTIME + self.clock.elapsed

    def block(self, seconds):
        self.clock.elapsed += seconds

    def create_future(self):
        self._futures.append(future := super().create_future())
        return future

    def create_task(self, work, **options):
        self._futures.append(task := super().create_task(work, **options))
        return task

    def default_exception_handler(self, context):
        if "future" not in context:
            self._callback_errors.append(context)

    def unnoticed_errors(self):
        """What callbacks have raised, and the failures of tasks and futures that nobody has looked at."""
        return self._callback_errors + [each for each in self._futures if each._log_traceback]

    def run_in_executor(self, _executor, work, *arguments):
        result = self.create_future()
        try:
            self.call_soon(_finish, result, result.set_result, work(*arguments))
        except Exception as error:  # noqa: BLE001 - the caller gets it
            self.call_soon(_finish, result, result.set_exception, error)
        return result

    def add_reader(self, fake_socket, callback, *arguments):
        fake_socket.fileno().watch(functools.partial(callback, *arguments))

    def remove_reader(self, fake_socket):
        fake_socket.fileno().watch(None)


def _finish(future, setter, value):
    if not future.cancelled():
        setter(value)


def _inside_loop(fake, real):
    def call(*arguments):
        loop = asyncio._get_running_loop()
        return fake(loop, *arguments) if isinstance(loop, _Loop) else real(*arguments)

    return call


_TIME = {
    "monotonic": _inside_loop(_Loop.time, time.monotonic),
    "perf_counter": _inside_loop(_Loop.time, time.perf_counter),
    "clock_gettime": _inside_loop(lambda loop, _clock: loop.time(), time.clock_gettime),
    "time": _inside_loop(lambda loop: EPOCH + loop.clock.elapsed, time.time),
    "thread_time": _inside_loop(lambda _loop: 0.0, time.thread_time),
    "sleep": _inside_loop(_Loop.block, time.sleep),
}


@contextmanager
def _fixed_chance():
    """Back-offs have a random part, which must not decide a test."""
    real_seed = random.Random.seed
    state = random.getstate()

    def seed(generator, value=None):
        real_seed(generator, random.getrandbits(64) if value is None else value)

    random.seed(0)
    try:
        with mock.patch.object(random.Random, "seed", _inside_loop(lambda _loop, *given: seed(*given), real_seed)):
            yield
    finally:
        random.setstate(state)


def run_on_jumping_clock(work):
    """In place of `asyncio.run`. It also fails if a task or a callback has failed unnoticed."""
    with mock.patch.multiple(time, **_TIME), _fixed_chance(), asyncio.Runner(loop_factory=_Loop) as runner:
        loop = runner.get_loop()
        try:
            result = runner.run(work)
        finally:
            loop.clock.rounds = 0  # The tasks that are left need some rounds to end.
        errors = loop.unnoticed_errors()
        assert not errors, errors
        return result


def on_jumping_clock(test):
    @functools.wraps(test)
    def run(*arguments, **fixtures):
        run_on_jumping_clock(test(*arguments, **fixtures))

    return run


def elapsed():
    """The seconds since the test began."""
    return round(asyncio.get_running_loop().time() - UPTIME, 6)


async def settle():
    """Long enough for what follows from a change, but shorter than any periodic check."""
    await asyncio.sleep(SETTLE_SECONDS)


@asynccontextmanager
async def running(work, head_start=0.001):
    """Run a coroutine beside the block, and raise its failure."""
    task = asyncio.ensure_future(work)
    try:
        await asyncio.sleep(head_start)
        yield task
    finally:
        task.cancel()
        await asyncio.wait([task])
    with suppress(asyncio.CancelledError):
        task.result()


def settled(work):
    """Like `running`, but the block begins once the coroutine has settled."""
    return running(work, SETTLE_SECONDS)

"""asyncio helpers: owned and supervised background tasks, a latch that combines wake-ups, back-off."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

log = logging.getLogger(__name__)

RESTART_SECONDS_FIRST, RESTART_SECONDS_LAST = 0.5, 10.0
RECOVERY_SECONDS = 2.0
"""How much longer than its failed run a restarted task must last to count as recovered."""
STABLE_SECONDS = 60.0
"""A run that lasts this long resets the back-off."""


class TaskSet:
    """Background tasks with an owner. Failures are logged; `close` cancels all tasks and waits for them."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._tasks: set[asyncio.Task[Any]] = set()

    def __len__(self) -> int:
        return len(self._tasks)

    def spawn(self, work: Coroutine[Any, Any, Any], name: str = "") -> asyncio.Task[Any]:
        task = asyncio.get_running_loop().create_task(work, name=f"{self._name}/{name}")
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def supervise(
        self,
        name: str,
        run: Callable[[], Awaitable[object]],
        *,
        critical: bool = True,
        health: TaskHealth | None = None,
    ) -> asyncio.Task[None]:
        """Spawn a task that is restarted when it fails; see the function `supervise`."""
        return self.spawn(supervise(name, run, critical=critical, health=health), name)

    def _on_task_done(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            log.error("task failed", extra={"task": task.get_name(), "error": repr(error)}, exc_info=error)

    async def close(self) -> None:
        tasks = [task for task in self._tasks if task is not asyncio.current_task()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


class Latch:
    """An event that wakes one task. Setting the event several times causes only one wake-up."""

    def __init__(self) -> None:
        self._is_set = False
        self._event = asyncio.Event()  # A timeout sets it too.

    def set(self) -> None:
        self._is_set = True
        self._event.set()

    def clear(self) -> None:
        self._is_set = False
        self._event.clear()

    async def wait(self, timeout_seconds: float | None = None) -> bool:
        """Wait until the latch is set, and clear it. Returns False after the timeout. A cancelled wait leaves the latch
        as it is."""
        timer = None
        if timeout_seconds is not None and not self._is_set:
            timer = asyncio.get_running_loop().call_later(max(timeout_seconds, 0.0), self._event.set)
        try:
            await self._event.wait()
        finally:
            if timer is not None:
                timer.cancel()
            if not self._is_set:
                self._event.clear()
        was_set = self._is_set
        self.clear()
        return was_set


@dataclass
class Backoff:
    """Delays that double from `first` to `last` seconds; `reset` starts again at `first`."""

    first: float
    last: float
    _next: float = 0.0

    def next(self) -> float:
        delay = self._next or self.first
        self._next = min(delay * 2, self.last)
        return delay

    def reset(self) -> None:
        self._next = 0.0


@dataclass(frozen=True)
class TaskFailure:
    reason: str
    critical: bool  # The process cannot do its main job without this task.


class TaskHealth:
    """The supervised tasks that are failing now, by name. on_change: called whenever `failures` has changed."""

    def __init__(self, on_change: Callable[[], None] = lambda: None) -> None:
        self.failures: dict[str, TaskFailure] = {}
        self._on_change = on_change
        self._groups: dict[str, dict[object, TaskFailure]] = {}

    def set_member(self, name: str, member: object, failure: TaskFailure | None) -> None:
        """Set the failure of one member of a group. The group shows the failure of its first failing member."""
        group = self._groups.setdefault(name, {})
        if failure is None:
            group.pop(member, None)
        else:
            group[member] = failure
        if not group:
            del self._groups[name]
        self.set(name, next(iter(group.values()), None))

    def set(self, name: str, failure: TaskFailure | None) -> None:
        if self.failures.get(name) == failure:
            return
        if failure is None:
            del self.failures[name]
        else:
            self.failures[name] = failure
        self._on_change()


@dataclass
class _SupervisedTask:
    name: str
    health: TaskHealth
    critical: bool
    recovery: asyncio.TimerHandle | None = None

    def report(self, reason: str | None) -> None:
        if self.recovery is not None:
            self.recovery.cancel()
        self.health.set(self.name, None if reason is None else TaskFailure(reason, self.critical))


_current: ContextVar[_SupervisedTask | None] = ContextVar("supervised", default=None)


async def supervise(
    name: str, run: Callable[[], Awaitable[object]], *, critical: bool = True, health: TaskHealth | None = None
) -> None:
    """Await `run()` until it returns. Whenever it raises, call it again after a back-off.

    A failure stays in `health` until the task calls `report_healthy`, returns, or runs longer than the failed run did.
    health: defaults to the TaskHealth of the calling supervised task. If the caller is not supervised either, failures
    are only logged.
    """
    parent = _current.get()
    task = _SupervisedTask(name, health or (parent.health if parent else TaskHealth()), critical)
    loop, backoff = asyncio.get_running_loop(), Backoff(RESTART_SECONDS_FIRST, RESTART_SECONDS_LAST)
    last_reason = ""
    _current.set(task)
    try:
        while True:
            began = loop.time()
            try:
                # Use a separate task: a failing TaskGroup can leave its own task marked as cancelling.
                await asyncio.ensure_future(run())
                return
            except KeyboardInterrupt, SystemExit, GeneratorExit:
                raise
            except BaseException as error:  # a panic in the Rust core is not an Exception
                # Stop only if this task itself is being cancelled. A CancelledError can also come from awaiting another
                # task that was cancelled, and then counts as a failure.
                if is_cancelling():
                    raise
                reason = describe_error(error)
                log.error("task failed", extra={"task": name, "error": reason}, exc_info=reason != last_reason)
            task.report(last_reason := reason)
            lasted = loop.time() - began
            if lasted > STABLE_SECONDS:
                backoff.reset()
                lasted = 0.0
            await asyncio.sleep(backoff.next())
            task.recovery = loop.call_later(lasted + RECOVERY_SECONDS, task.report, None)
    finally:
        task.report(None)
        _current.set(parent)


def is_cancelling() -> bool:
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0


def report_failure(reason: str) -> None:
    """Mark the calling supervised task as failing until `report_healthy`. For loops that retry by themselves."""
    if (task := _current.get()) is not None:
        task.report(reason)


def report_healthy() -> None:
    """Mark the calling supervised task as working. Cheap enough to call in every round."""
    if (task := _current.get()) is not None:
        task.report(None)


def report_member_health(name: str, member: object, reason: str | None) -> None:
    """Report why a part of the calling supervised task, such as a watch, fails. A reason of None clears the failure."""
    if (task := _current.get()) is not None:
        task.health.set_member(name, member, None if reason is None else TaskFailure(reason, critical=False))


def describe_error(error: BaseException) -> str:
    """Describe an error on one line. An exception group is described by its members."""
    if isinstance(error, BaseExceptionGroup):
        return "; ".join(dict.fromkeys(describe_error(member) for member in error.exceptions))
    text, kind = " ".join(str(error).split()), type(error)
    # The text of a KeyError, for example, means nothing without its type.
    if not text or (kind.__module__ == "builtins" and not isinstance(error, OSError)):
        return f"{kind.__name__}: {text}".removesuffix(": ")
    return text

"""Goal: a supervised task is restarted, and its failure is visible until it works again. Method: tasks that fail on
request; every change of health is recorded."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest
from knarr.kits import tasks
from knarr.kits.tasks import TaskFailure, TaskHealth, TaskSet, report_failure, report_healthy, supervise


@pytest.fixture(autouse=True)
def short_delays(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tasks, "RESTART_SECONDS_FIRST", 0.001)
    monkeypatch.setattr(tasks, "RECOVERY_SECONDS", 0.001)


def recorded() -> tuple[TaskHealth, asyncio.Queue[dict[str, TaskFailure]]]:
    changes: asyncio.Queue[dict[str, TaskFailure]] = asyncio.Queue()
    health: TaskHealth = TaskHealth(lambda: changes.put_nowait(dict(health.failures)))
    return health, changes


async def raises() -> None:
    raise KeyError("spec")


async def panics() -> None:
    raise BaseException("panic")


async def fails_in_a_group() -> None:
    async with asyncio.TaskGroup() as group:
        group.create_task(raises())


async def awaits_a_cancelled_task() -> None:
    other = asyncio.create_task(asyncio.Event().wait())
    other.cancel()
    await other


@pytest.mark.parametrize(
    ("failing", "reason"),
    [
        (panics, "BaseException: panic"),
        (raises, "KeyError: 'spec'"),
        (fails_in_a_group, "KeyError: 'spec'"),
        (awaits_a_cancelled_task, "CancelledError"),
    ],
)
async def test_a_failed_task_is_restarted_and_recovers(failing: Callable[[], Awaitable[None]], reason: str) -> None:
    health, changes = recorded()
    runs = iter((failing, asyncio.Event().wait))
    owner = TaskSet("test")
    task = owner.supervise("t", lambda: next(runs)(), health=health)
    assert await changes.get() == {"t": TaskFailure(reason, critical=True)}
    assert await changes.get() == {}
    await owner.close()
    assert task.cancelled() and next(runs, None) is None


async def test_a_nested_task_reports_under_its_own_name() -> None:
    health, changes = recorded()

    async def inner() -> None:
        report_failure("port in use")
        report_healthy()
        report_failure("again")

    await supervise("outer", lambda: supervise("inner", inner, critical=False), health=health)
    assert [changes.get_nowait() for _ in range(changes.qsize())] == [
        {"inner": TaskFailure("port in use", critical=False)},
        {},
        {"inner": TaskFailure("again", critical=False)},
        {},
    ]

"""Goal: a work queue gives each key to one worker at a time, serves namespaces in turn, and backs off; a backlog is
released in turns. Method: skipped time."""

import asyncio
from types import SimpleNamespace

from knarr.controllers.runtime import backlog
from knarr.controllers.runtime.backlog import Backlog, work_off
from knarr.controllers.runtime.metrics import QueueMetrics
from knarr.controllers.runtime.queue import WorkerPool, WorkQueue
from knarr.kits.shares import TENANT

from tests.support.jumping_clock import elapsed, on_jumping_clock


def filled(*keys, busy=99, metrics=None):
    created = WorkQueue(metrics, lambda key: key[0], busy)
    for key in keys:
        created.add(key)
    return created


async def available(subject):
    """The keys that workers get now."""
    workers = [asyncio.create_task(subject.take()) for _ in range(9)]
    await asyncio.sleep(0.001)
    return [worker.result() for worker in workers if not worker.cancel()]


@on_jumping_clock
async def test_namespaces_take_turns_and_each_key_comes_once():
    waits = []
    metrics = QueueMetrics(waits.append)
    subject = filled("a1", "a2", "a1", "a3", "b1", metrics=metrics)
    assert (len(subject), metrics.adds, metrics.depth, subject.idle()) == (4, 4, 4, False)
    await asyncio.sleep(2)
    assert await available(subject) == ["a1", "b1", "a2", "a3"]
    assert (len(subject), metrics.depth, waits, subject.idle()) == (0, 0, [2] * 4, False)
    subject.add("a1")
    assert await available(subject) == []
    for key in ("a1", "a2", "a3", "b1"):
        subject.done(key)
    assert await available(subject) == ["a1"]
    subject.done("a1")
    assert subject.idle()


@on_jumping_clock
async def test_spare_workers_serve_only_other_namespaces():
    subject = filled("a1", "a2", "a3", "a4", busy=2)
    assert await available(subject) == ["a1", "a2"]
    worker = asyncio.create_task(subject.take())
    await asyncio.sleep(1)
    subject.add("b1")
    assert await worker == "b1"
    worker = asyncio.create_task(subject.take())
    await asyncio.sleep(1)
    subject.done("a1")
    subject.done("a2")
    assert await worker == "a3"


@on_jumping_clock
async def test_one_free_place_wakes_as_many_workers_as_can_work():
    subject = filled("a1", busy=2)
    await subject.take()
    subject._soft_limit = 1
    workers = [asyncio.create_task(subject.take()) for _ in range(2)]
    subject.add("a2")
    subject.add("a3")
    await asyncio.sleep(1)
    subject._soft_limit = 2
    subject.done("a1")
    assert await asyncio.gather(*workers) == ["a2", "a3"]


@on_jumping_clock
async def test_the_earliest_timer_wins_and_closing_cancels_it():
    subject = filled()
    for seconds in (5, 3, 4):
        subject.add_after("a", seconds)
    assert (await subject.take(), elapsed()) == ("a", 3)
    subject.done("a")
    await asyncio.sleep(10)
    assert subject.idle()
    subject.add_after("a", 1)
    assert (await subject.take(), elapsed()) == ("a", 14)
    subject.add_after("b", 1)
    subject.close()
    await asyncio.sleep(10)
    assert len(subject) == 0


@on_jumping_clock
async def test_the_back_off_doubles_up_to_a_minute_until_a_success():
    subject = filled()
    delays = [subject.retry("a") for _ in range(1100)]
    assert (delays[:3], delays[-1]) == ([0.005, 0.01, 0.02], 60)
    assert (await subject.take(), elapsed()) == ("a", 0.005)
    subject.forget("a")
    assert subject.retry("a") == 0.005


@on_jumping_clock
async def test_backlogs_are_released_in_turns_with_pauses_that_grow_with_the_cpu_time(monkeypatch):
    cpu = iter([0, 0, 0.01, 1])
    monkeypatch.setattr(backlog, "time", SimpleNamespace(thread_time=lambda: next(cpu)))
    released, backlogs = [], [Backlog(), Backlog(), Backlog()]
    for each, size in zip(backlogs, (151, 0, 5), strict=True):
        each.add(map(str, range(size)), lambda keys: released.append((elapsed(), len(keys))))
    backlogs[0].discard("7")
    await work_off(backlogs)
    assert released == [(0.005, 100), (0.035, 5), (0.235, 50)]


async def test_a_pool_starts_a_worker_only_when_all_are_busy():
    started = []

    async def work(_pool):
        started.append(TENANT.get())

    async with asyncio.TaskGroup() as group:
        pool = WorkerPool(group, work, size_max=3)
        TENANT.set("of a reconcile")
        for busy_count, size in [(0, 1), (0, 1), (1, 2), (1, 2), (2, 3), (3, 3)]:
            pool.keep_one_free(busy_count)
            await asyncio.sleep(0)
            assert started == [""] * size

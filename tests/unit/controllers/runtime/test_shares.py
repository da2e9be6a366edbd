"""Goal: one namespace cannot keep the controllers from the others. Method: queues and runners with made-up keys."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from typing import Any, cast

import pytest
from knarr._core import View
from knarr.client.errors import ApiError
from knarr.client.http import Step
from knarr.client.resources import PODS
from knarr.controllers import load
from knarr.controllers.runtime.declare import META_PATHS, Controller, Views
from knarr.controllers.runtime.given import given
from knarr.controllers.runtime.metrics import Metrics
from knarr.controllers.runtime.plan import Plan
from knarr.controllers.runtime.queue import WorkQueue
from knarr.controllers.runtime.runner import Runner
from knarr.controllers.runtime.shares import CONTENDED_WRITES, NamespaceThrottle
from knarr.controllers.runtime.sources import Source

NO_CLIENT = cast(Any, None)
FLOOD = [f"a/{number}" for number in range(100)]


def runner_of(controller: Controller, shares: NamespaceThrottle | None = None) -> Runner:
    sources = {each.resource: Source(NO_CLIENT, each.resource, View(list(META_PATHS))) for each in controller.watches}
    return Runner(controller, Views({}), sources, NO_CLIENT, Metrics(), shares=shares)


async def run_ready_tasks() -> None:
    for _ in range(50):
        await asyncio.sleep(0)


@asynccontextmanager
async def flooded(workers: int, shares: NamespaceThrottle | None) -> AsyncIterator[list[str]]:
    """Yields the keys whose reconciles have begun. None of them ends, and namespace b comes late."""
    begun: list[str] = []

    async def reconcile(_views: Views, key: str, _now: datetime) -> Plan:
        begun.append(key)
        await asyncio.Event().wait()
        return Plan()

    runner = runner_of(Controller("c", "c", (), (), reconcile, workers, initial=tuple(FLOOD)), shares)
    task = asyncio.create_task(runner.run())
    try:
        await run_ready_tasks()
        runner.queue.add("b/0")
        await run_ready_tasks()
        yield begun
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


def add_pod(source: Source, revision: int, **metadata: Any) -> None:
    metadata = {"namespace": "a", "name": "p", "uid": "pod", "resourceVersion": str(revision)} | metadata
    source.view.chunk(json.dumps({"type": "ADDED", "object": {"metadata": metadata}}).encode() + b"\n")


async def test_namespaces_take_turns() -> None:
    queue = runner_of(*load(["replicaset"])).queue
    for key in (*FLOOD, "b/0", "b/1"):
        queue.add(key)
    assert [await queue.take() for _ in range(5)] == ["a/0", "b/0", "a/1", "b/1", "a/2"]


async def test_a_namespace_whose_keys_hang_leaves_workers_for_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("time.thread_time", lambda: 0.0)
    async with flooded(3, NamespaceThrottle()) as begun:
        assert begun == [*FLOOD[:3], "b/0"]


@pytest.mark.parametrize(("workers", "built_in"), [(3, False), (1, True)])
async def test_operators_and_serial_controllers_keep_their_concurrency(workers: int, built_in: bool) -> None:
    async with flooded(workers, NamespaceThrottle() if built_in else None) as begun:
        assert begun == FLOOD[:workers]


@pytest.mark.parametrize("is_alone", [False, True])
async def test_a_long_reconcile_pauses_its_namespace_for_others(
    is_alone: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("time.thread_time", iter(range(0, 10**6, 3600)).__next__)
    shares = NamespaceThrottle()
    shares.charge("" if is_alone else "b", 0.0)
    async with flooded(3, shares) as begun:
        assert begun == [*FLOOD[: 3 if is_alone else 1], "b/0"]


async def test_a_pause_ends_for_all_waiting_keys_in_their_order(monkeypatch: pytest.MonkeyPatch) -> None:
    shares, order, now = NamespaceThrottle(), [], 0.0
    monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: now)

    async def reconcile_twice(name: str) -> None:
        for _ in range(2):
            await shares.wait("a")
            order.append(name)
            shares.charge("a", 1.0)

    shares.charge("b", 0.0)
    work = asyncio.gather(*map(reconcile_twice, "xyz"))
    for count in range(1, 7):
        await run_ready_tasks()
        assert "".join(order) == "xxyzyz"[:count]
        now += 1
    await work


@pytest.mark.parametrize(("name", "namespace"), [("pvc_protection", "a"), ("namespace", "a"), ("taint_eviction", "")])
async def test_the_key_of_a_namespace_counts_for_it(name: str, namespace: str) -> None:
    queue = runner_of(*load([name])).queue
    queue.add("/a")
    assert queue.namespace(await queue.take()) == namespace


@pytest.mark.parametrize(("uid", "namespace"), [("pod", "a"), ("deleted", "a"), ("unknown", "")])
async def test_a_uid_counts_for_the_namespace_of_its_object_or_dependents(uid: str, namespace: str) -> None:
    runner, source = runner_of(*load(["garbage_collector"])), Source(NO_CLIENT, PODS, View(list(META_PATHS)))
    add_pod(source, 1, ownerReferences=[{"uid": "deleted"}])
    runner.follow_ownership(source)
    runner.queue.add(uid)
    assert runner.queue.namespace(await runner.queue.take()) == namespace


async def test_the_writes_of_keys_that_never_return_are_forgotten() -> None:
    runner, source = runner_of(*load(["garbage_collector"])), Source(NO_CLIENT, PODS, View(list(META_PATHS)))
    runner._expect_write("unseen", source, 10**6, "")
    for revision in range(1, 3000):
        runner._expect_write(str(revision), source, revision, "")
        add_pod(source, revision)
    assert len(runner._expected) <= 1000
    assert "unseen" in runner._expected


async def test_a_refused_workload_is_retried_within_a_minute() -> None:
    queue = WorkQueue()
    assert max(queue.retry("a/0") for _ in range(40)) == 60
    queue.close()


async def test_a_serial_controller_serves_others_while_a_namespace_pauses() -> None:
    shares = NamespaceThrottle()
    shares.charge("b", 0.0)
    shares.charge("a", 3600.0)
    async with flooded(1, shares) as begun:
        assert begun == ["b/0"]


class CountingClient:
    """Counts concurrent writes, and fails those to the path `bad`."""

    in_flight = peak = 0

    async def execute(self, steps: list[Step]) -> list[Any]:
        self.in_flight += len(steps)
        self.peak = max(self.peak, self.in_flight)
        await asyncio.sleep(0)
        self.in_flight -= len(steps)
        return [ApiError(500, "", "") if step[2] == "bad" else step[2] for step in steps]


def post(group: int, path: str) -> Step:
    return group, "POST", path, None, "", "", ""


@pytest.mark.parametrize(
    ("other", "namespace", "peak"), [("b", "a", CONTENDED_WRITES), ("a", "a", 300), ("b", "", 300)]
)
async def test_large_plans_write_in_small_batches_only_beside_others(other: str, namespace: str, peak: int) -> None:
    shares, client = NamespaceThrottle(), cast(Any, CountingClient())
    shares.charge(other, 0.0)
    steps = [post(0, path) for path in FLOOD]
    assert await asyncio.gather(*(shares.execute(namespace, client, steps) for _ in range(3))) == [FLOOD] * 3
    assert client.peak == peak


async def test_a_failed_batch_completes_its_group_and_skips_later_ones() -> None:
    shares = NamespaceThrottle()
    shares.charge("b", 0.0)
    steps = [post(1, "later"), post(0, "bad"), *(post(0, path) for path in FLOOD)]
    later, bad, *others = await shares.execute("a", cast(Any, CountingClient()), steps)
    assert later is None and isinstance(bad, ApiError) and others == FLOOD


def test_the_namespace_with_the_most_finished_pods_loses_its_oldest() -> None:
    [collector] = load(["pod_garbage_collector"])
    finished = {"apiVersion": "v1", "kind": "Pod", "status": {"phase": "Succeeded"}}
    pods = [
        finished | {"metadata": {"namespace": namespace, "name": str(age), "creationTimestamp": str(age)}}
        for age, namespace in enumerate("baaaa")
    ]
    plan = collector.reconcile(given(collector, pods, {"terminated_pod_gc_threshold": 3}), "/all", datetime.now(UTC))
    assert sorted(write.name for write in plan.writes) == ["1", "2"]

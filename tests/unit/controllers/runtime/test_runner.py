"""Goal: the runner and the event recorder send the right requests, and handle errors correctly. Method: a client
with prepared responses."""

import asyncio
import json
import time
from collections.abc import Callable
from datetime import datetime
from typing import Any, cast

import uvloop
from knarr._core import View
from knarr.client.errors import Conflict, Forbidden, NotFound
from knarr.client.events import Recorder
from knarr.client.http import PATCH_TYPES, HttpClient, Step, Written
from knarr.client.protocol import Resource
from knarr.controllers.runtime.declare import META_PATHS, Controller, Outdated, Views
from knarr.controllers.runtime.metrics import Metrics
from knarr.controllers.runtime.plan import Event, Plan, Write
from knarr.controllers.runtime.queue import WorkQueue
from knarr.controllers.runtime.runner import Runner
from knarr.controllers.runtime.sources import Source

from tests.support.polling import until

PODS = Resource("", "v1", "pods", "Pod")


class Client:
    """Returns the given results for plans, one after the other."""

    def __init__(self, *answers: list[Any]) -> None:
        self.answers = list(answers)
        self.sent: asyncio.Queue[list[Step]] = asyncio.Queue()

    async def execute(self, steps: list[Step]) -> list[Any]:
        self.sent.put_nowait(steps)
        return self.answers.pop(0)


def runner_of(client: Client, reconcile: Callable[[Views, str, datetime], Plan] = lambda *_: Plan()) -> Runner:
    async def connected(_account: str) -> HttpClient:
        return cast(HttpClient, client)

    controller = Controller(name="c", account="c", watches=(), writes=(), reconcile=reconcile)
    return Runner(controller, Views({}), {}, connected, Metrics())


def test_a_timer_that_is_due_at_once_can_be_set_again() -> None:
    """With uvloop, whose handles are different."""

    async def added() -> str:
        queue = WorkQueue()
        for seconds in (0.0, 0.0, 5.0):
            queue.add_after("a", seconds)
        return await queue.take()

    assert uvloop.run(added()) == "a"


async def test_a_reconcile_of_an_outdated_object_ends_without_an_error() -> None:
    def reconcile(_views: Views, _key: str, _now: datetime) -> Plan:
        raise Outdated

    client = Client()
    runner = runner_of(client, reconcile)
    await runner._process_key("n/o")
    assert client.sent.empty() and runner._metrics.errors == 0


async def test_a_plan_is_one_call_and_its_first_failure_is_answered() -> None:
    """With the writes that the plan has for that case. A conflict does not cause them."""
    refused, conflict = Forbidden(403, "Forbidden", "quota exceeded"), Conflict(409, "Conflict", "newer")
    plan = Plan(failed=lambda error: [Write("patch", PODS, "n", "o", {"status": {"why": error}}, "status", uid="u")])
    plan.writes += [Write("create", PODS, "n", body={"kind": "Pod"}, group=group) for group in (0, 1, 1)]
    client = Client([Written("a", "u", 1), refused, None], [Written()], [conflict, None, None])
    runner = runner_of(client)
    assert await runner._execute("n/o", plan) is refused
    assert await runner._execute("n/o", plan) is conflict
    sent = [client.sent.get_nowait() for _ in range(3)]
    assert [len(steps) for steps in sent] == [3, 1, 3]
    told = {"status": {"why": "quota exceeded"}, "metadata": {"uid": "u"}}
    assert sent[1][0][1:5] == ("PATCH", "/api/v1/namespaces/n/pods/o/status", told, PATCH_TYPES["merge"])


async def test_a_write_that_keeps_failing_does_not_postpone_the_plans_deadline() -> None:
    """One pod that cannot be deleted must not keep the others on a lost node for the whole back-off."""
    plan = Plan([Write("delete", PODS, "n", "o")], requeue_after=30)
    runner = runner_of(Client([Forbidden(403, "Forbidden", "denied")]), lambda *_: plan)
    runner.queue._failures["n/o"] = 20
    await runner._process_key("n/o")
    due, _ = runner.queue._timers["n/o"]
    runner.queue.close()
    assert due <= asyncio.get_running_loop().time() + 30


async def test_a_status_is_written_at_most_once_in_a_tenth_of_a_second_and_its_last_state_always() -> None:
    wanted, written = [0], [0]

    def reconcile(_views: Views, _key: str, _now: datetime) -> Plan:
        status = {"status": {"count": wanted[0]}}
        return Plan([Write("patch", PODS, "n", "o", status, "status")] if wanted != written[-1:] else [])

    class Taking(Client):
        async def execute(self, steps: list[Step]) -> list[Any]:
            written.extend(step[3]["status"]["count"] for step in steps)
            return [Written("o", "u", 1)]

    runner = runner_of(Taking(), reconcile)
    running = asyncio.create_task(runner.run())
    began = time.monotonic()
    for count in range(1, 31):
        wanted[0] = count
        runner.queue.add("n/o")
        await asyncio.sleep(0.005)
    await until(lambda: written[-1:] == [30])
    assert len(written) - 1 <= 1 + (time.monotonic() - began) / 0.1
    running.cancel()


async def test_equal_events_are_sent_as_one_and_an_object_that_spams_is_silenced() -> None:
    """client-go's limits: from the tenth event that differs only in its message, they are combined; 25 events for one
    object."""
    client = Client([Written(f"e{n}", "u", 1) for n in range(10)], [Written("other", "u", 1)], [NotFound(404, "", "")])
    client.answers += [[Written("anew", "u", 2)]]
    recorder = Recorder(cast(HttpClient, client), "c")
    regarding = {"kind": "ReplicaSet", "namespace": "n", "name": "r", "uid": "u"}
    for n in range(40):
        recorder.record(Event(regarding, "SuccessfulCreate", f"Created pod: {n}"))
    sending = asyncio.create_task(recorder.run())

    bodies = [step[3] for step in await client.sent.get()]
    assert [body["count"] for body in bodies] == [1] * 9 + [16] and recorder.dropped == 15
    assert bodies[9]["message"] == "(combined from similar events): Created pod: 24"
    for _ in range(2):
        recorder.record(Event(regarding | {"uid": "v"}, "Killing", "Stopping"))
    assert [step[3]["count"] for step in await client.sent.get()] == [2], "two that are equal"
    recorder.record(Event(regarding | {"uid": "v"}, "Killing", "Stopping"))
    [counted] = await client.sent.get()
    assert (counted[1], counted[3]["count"]) == ("PATCH", 3)
    assert (await client.sent.get())[0][3]["count"] == 1, "the one that was counted has expired"
    sending.cancel()


async def test_a_long_queue_of_keys_without_writes_lets_other_tasks_run() -> None:
    done = []

    def reconcile(_views: Views, key: str, _now: datetime) -> Plan:
        time.sleep(0.001)
        done.append(key)
        return Plan()

    runner = runner_of(Client(), reconcile)
    for number in range(1000):
        runner.queue.add(f"n/{number}")
    running = asyncio.create_task(runner.run())
    while not done:  # noqa: ASYNC110 - each turn of the loop counts
        await asyncio.sleep(0)
    assert len(done) < 100
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)


async def test_a_key_waits_until_the_view_has_its_own_write() -> None:
    client = Client([Written("p", "u", 7)])
    runner = runner_of(client, lambda *_: Plan([Write("create", PODS, "n", body={})]))
    source = runner._sources[PODS] = Source(cast(HttpClient, client), PODS, View(list(META_PATHS)))
    await runner._process_key("n/o")
    for revision in (6, 7):
        assert runner._defer_until_observed("n/o") and not len(runner.queue)
        metadata = {"name": f"p{revision}", "uid": f"u{revision}", "resourceVersion": str(revision)}
        source.view.chunk(json.dumps({"type": "ADDED", "object": {"metadata": metadata}}).encode() + b"\n")
        source.dispatch()
    assert len(runner.queue) == 1 and not runner._defer_until_observed("n/o")
    runner.queue.close()

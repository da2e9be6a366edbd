"""Goal: the runner retries, postpones and reports each outcome of a reconcile as its module says. Method: real views
and a scripted client, in skipped time."""

import asyncio
import json
from contextlib import asynccontextmanager
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.client.errors import Conflict, ConnectionFailed, Forbidden, Invalid
from knarr.client.http import Written
from knarr.client.resources import NAMESPACES, PODS, SECRETS
from knarr.controllers.runtime import runner
from knarr.controllers.runtime.declare import Controller, Identity, MetadataList, Question, Watch, bind_views, subscribe
from knarr.controllers.runtime.given import empty_views
from knarr.controllers.runtime.hooks import Hooks
from knarr.controllers.runtime.plan import Delegation, Event, PermanentError, Plan, Postponement, Write
from knarr.controllers.runtime.sources import Source
from knarr.controllers.runtime.wakes import Itself

from tests.support.jumping_clock import elapsed, on_jumping_clock

DENIED, INVALID, CONFLICT = Forbidden(403, "", "denied"), Invalid(422, "", "invalid"), Conflict(409, "", "newer")
CREATE = Write("create", SECRETS, "n", "s", {})
STATUS = Write("patch", SECRETS, "n", "s", {}, "status")
PLAIN = Itself()


class Bench(Hooks):
    """A runner of pods. Its reconcile gives the results in turn, and then empty plans; writes get the outcomes."""

    def __init__(self, *results, outcomes=(), wakes=PLAIN, namespace="", shares=None, **declared):
        super().__init__()
        self.results = list(results)
        self.outcomes = list(outcomes)
        self.reconciled = []
        self.sent = []
        self.events = []
        self.failures = []
        self.holds_lease = True
        self.connect = AsyncMock(return_value=self)
        watches = (Watch(NAMESPACES, Identity), Watch(PODS, Identity, (wakes,)))
        controller = Controller("c", "account", watches, (), self.reconcile, **declared)
        views = empty_views(controller)
        self.sources = {resource: Source(self, resource, view, namespace=namespace) for resource, view in views.items()}
        self.runner = runner.Runner(
            controller,
            bind_views(controller, views),
            self.sources,
            self.connect,
            self.metrics,
            self.may_act,
            shares,
            self,
        )
        for resource, subscription, each in subscribe(controller, views):
            self.runner.connect(self.sources[resource], subscription, each)

    def may_act(self):
        return self.holds_lease

    def reconcile(self, views, key, _now):
        self.reconciled.append((round(elapsed(), 3), key))
        result = self.results.pop(0) if self.results else Plan()
        if isinstance(result, BaseException):
            raise result
        return result(views) if callable(result) else result

    def on_failure(self, _controller, _key, error):
        self.failures.append(error)

    async def execute(self, steps):
        if not steps or "/events" in steps[0][2]:
            self.events += [
                (body["involvedObject"]["kind"], body["reason"], body["message"]) for _, _, _, body, *_ in steps
            ]
            return [None] * len(steps)
        self.sent.append((round(elapsed(), 3), len(steps)))
        return [self.outcomes.pop(0) if self.outcomes else Written() for _ in steps]

    def change(self, name="p", revision=1, kind="ADDED", **metadata):
        metadata |= {"name": name, "namespace": "n", "uid": name, "resourceVersion": str(revision)}
        self.sources[PODS].view.chunk(json.dumps({"type": kind, "object": {"metadata": metadata}}).encode() + b"\n")
        self.sources[PODS].dispatch()

    def times(self, key="n/p"):
        return [at for at, each in self.reconciled if each == key]

    @asynccontextmanager
    async def running(self):
        """The pod p exists from the start. After the block, ten minutes pass."""
        for source in self.sources.values():
            source.informer.synced.set()
        self.change()
        task = asyncio.create_task(self.runner.run())
        yield
        await asyncio.sleep(600)
        assert task.cancel()
        await asyncio.wait([task])
        await asyncio.sleep(0)
        assert asyncio.all_tasks() == {asyncio.current_task()}

    async def run(self):
        async with self.running():
            return self


@pytest.mark.parametrize(
    ("results", "times", "messages"),
    [
        ([KeyError("a"), OSError("b")], [0, 0.005, 0.015], ["KeyError: 'a'", "OSError: b"]),
        ([None], [0, 0.005], ["TypeError: reconcile must return a Plan, not NoneType"]),
        ([PermanentError("never")], [0], ["never"]),
        ([OSError("a"), Plan(requeue_after=1), OSError("b")], [0, 0.005, 1.005, 1.01], ["OSError: a", "OSError: b"]),
    ],
)
@on_jumping_clock
async def test_an_exception_becomes_an_event_and_is_retried_unless_it_is_permanent(results, times, messages):
    bench = await Bench(*results).run()
    assert (bench.times(), bench.events) == (times, [("Pod", "ReconcileFailed", each) for each in messages])
    assert len(bench.failures) == bench.metrics.of("c").errors == len(messages)
    assert bench.connect.call_count == 1


@on_jumping_clock
async def test_a_permanent_error_resets_the_back_off():
    bench = Bench(OSError(), PermanentError(), OSError())
    async with bench.running():
        await asyncio.sleep(1)
        bench.runner.queue.add("n/p")
    assert bench.times() == [0, 0.005, 1, 1.005]


@on_jumping_clock
async def test_a_key_without_an_object_or_without_a_client_gets_no_event():
    assert (await Bench(Plan(), OSError(), initial=("n/gone",)).run()).events == []
    bench = Bench(OSError(), Plan([CREATE]))
    bench.connect.side_effect = ConnectionFailed("down")
    await bench.run()
    assert (bench.events, bench.sent, len(bench.times())) == ([], [], 3)


@pytest.mark.parametrize(
    ("error", "attempts", "on_failure", "reasons"),
    [
        (INVALID, 7, None, set()),
        (INVALID, 8, None, {"ReconcileFailed"}),
        (DENIED, 8, None, set()),
        (INVALID, 8, Event({"kind": "Pod", "name": "p"}, "Own", "m"), {"Own"}),
        (CONFLICT, 1, Event({"kind": "Pod", "name": "p"}, "Own", "m"), set()),
    ],
)
@on_jumping_clock
async def test_a_write_that_stays_rejected_gets_an_event(error, attempts, on_failure, reasons):
    plan = Plan([replace(CREATE, on_failure=on_failure)] * 2)
    bench = await Bench(*[plan] * attempts, outcomes=[error, None] * attempts).run()
    assert (len(bench.times()), bench.failures) == (attempts + 1, [error] * attempts)
    assert {reason for _, reason, _ in bench.events} == reasons


@on_jumping_clock
async def test_events_name_the_outcome_and_the_plan_learns_its_first_failure():
    event, results = Event({"kind": "Pod", "name": "p"}, "A", "{name}: {error}"), []
    write = replace(CREATE, on_success=replace(event, message="made {name}"), on_failure=event)
    plans = [Plan([write] * 4, executed=results.append), Plan(events=[event], executed=results.append)]
    bench = Bench(*plans, outcomes=[Written("x"), Written(), DENIED, INVALID])
    await bench.run()
    assert [message for *_, message in bench.events] == [
        "made x",
        "made s",
        "s: denied",
        "s: invalid",
        "{name}: {error}",
    ]
    assert results == [DENIED, None]


@on_jumping_clock
async def test_a_failed_plan_returns_at_its_deadline_but_not_within_a_second():
    bench = Bench(Plan([CREATE], requeue_after=0), outcomes=[DENIED])
    bench.runner.queue._failures["n/p"] = 20
    assert (await bench.run()).times() == [0, 1]


@on_jumping_clock
async def test_a_postponement_does_not_reset_the_back_off():
    bench = Bench(Plan([CREATE]), Postponement(requeue_after=1), Plan([CREATE]), outcomes=[DENIED, DENIED])
    bench.runner.queue._failures["n/p"] = 20
    assert (await bench.run()).times() == [0, 60, 61, 121]


@pytest.mark.parametrize(
    ("write", "namespace", "arrival", "again_at"),
    [
        (Write("create", PODS, "n", body={}), "", {"name": "q", "revision": 9}, 5),
        (Write("create", PODS, "n", body={}), "n", {"name": "q", "revision": 8}, 300),
        (Write("create", PODS, "other", body={}), "n", {"name": "q"}, 1),
        (Write("deletecollection", PODS, "n"), "", {"name": "q"}, 1),
        (Write("delete", PODS, "n", "p", uid="p"), "", {"kind": "DELETED", "revision": 2}, 5),
        (
            Write("delete", PODS, "n", "p", uid="p"),
            "",
            {"kind": "MODIFIED", "revision": 2, "deletionTimestamp": "t"},
            5,
        ),
        (Write("delete", PODS, "n", "p", uid="p"), "", {"name": "q", "revision": 9}, 300),
        (Write("delete", SECRETS, "n", "p", uid="p"), "", {"name": "q"}, 1),
    ],
)
@on_jumping_clock
async def test_a_key_waits_until_its_view_shows_its_writes(write, namespace, arrival, again_at):
    outcomes = [Written("q", "q", 9), Written("r", "r", 3)]
    bench = Bench(Plan([write] * 2, requeue_after=1), outcomes=outcomes, namespace=namespace)
    async with bench.running():
        await asyncio.sleep(5)
        bench.change(**arrival)
        await asyncio.sleep(295.001)
        bench.runner.queue.add("n/p")
    assert bench.times()[1] == pytest.approx(again_at, abs=0.01)


@pytest.mark.parametrize(("writes", "again_at"), [([], 0.025), ([STATUS], 0.025), ([STATUS, CREATE], 0.001)])
@on_jumping_clock
async def test_a_change_right_after_a_plan_without_real_writes_waits_a_moment(writes, again_at):
    bench = Bench(Plan(writes))
    async with bench.running():
        await asyncio.sleep(0.001)
        bench.change(kind="DELETED", revision=2)
    assert bench.times() == [0, again_at]


@pytest.mark.parametrize(
    ("second", "sent"),
    [
        ([STATUS, STATUS], [(0, 1), (0.1, 2)]),
        ([STATUS, CREATE], [(0, 1), (0.01, 2)]),
        ([CREATE, replace(STATUS, group=1)], [(0, 1), (0.01, 2)]),
        ([STATUS, CREATE, replace(CREATE, group=1)], [(0, 1), (0.01, 3)]),
        ([CREATE, replace(STATUS, group=1), replace(CREATE, group=1)], [(0, 1), (0.01, 3)]),
        ([CREATE], [(0, 1), (0.01, 1)]),
    ],
)
@on_jumping_clock
async def test_a_second_status_waits_unless_its_plan_has_other_writes(second, sent):
    bench = Bench(Plan([STATUS], requeue_after=0.01), Plan(list(second)), Plan(list(second)))
    assert (await bench.run()).sent == sent


@on_jumping_clock
async def test_a_plan_whose_status_waits_is_not_reported_as_executed():
    postponed, repeated = Mock(), Mock()
    plans = [Plan([STATUS], requeue_after=0.01), Plan([STATUS], executed=postponed), Plan([STATUS], executed=repeated)]
    await Bench(*plans).run()
    postponed.assert_not_called()
    repeated.assert_called_once_with(None)


@on_jumping_clock
async def test_a_plan_may_queue_other_keys_and_a_filter_may_skip_them():
    def only_if(_views, key):
        return {"n/p": True, "n/skipped": False}[key]

    bench = Bench(Delegation(keys=["n/delegated"]), wakes=Itself(only_if=only_if))
    async with bench.running():
        bench.change("skipped", 2)
        bench.change("broken", 3)
        await asyncio.sleep(1)
        bench.runner.unsubscribe_all()
        bench.change("later", 4)
    assert sorted(key for _, key in bench.reconciled) == ["n/broken", "n/delegated", "n/p"]


@on_jumping_clock
async def test_nothing_is_decided_or_written_without_the_lease():
    def lose_lease(_views):
        bench.holds_lease = False
        return Plan([CREATE])

    bench = Bench(lose_lease)
    bench.holds_lease = False
    async with bench.running():
        for seconds in (0.95, 1):
            await asyncio.sleep(seconds)
            bench.holds_lease = True
    assert (bench.times(), bench.sent) == ([1], [(2, 1)])


@on_jumping_clock
async def test_workers_start_when_all_kinds_are_listed():
    bench = Bench()
    async with bench.running():
        bench.sources[NAMESPACES].informer.synced.clear()
        await asyncio.sleep(3)
        bench.sources[NAMESPACES].informer.synced.set()
    assert bench.times() == [3]


@pytest.mark.parametrize(("workers", "waits", "throttled"), [(1, 1, 0), (2, 2, 1)])
@on_jumping_clock
async def test_questions_are_answered_and_each_step_is_charged_to_the_namespace(workers, waits, throttled):
    answers = []

    def ask(views):
        answers.extend(views.ask(MetadataList("/list"), Question("/post", "[1]"), Question("/denied")))
        return Plan([CREATE])

    shares = Mock(wait=AsyncMock(), execute=AsyncMock(return_value=[None]))
    bench = Bench(ask, ask, shares=shares, workers=workers)
    bench.request = AsyncMock(return_value='{"items": []}')
    bench.call = AsyncMock(side_effect=[{"a": 1}, DENIED])
    await bench.run()
    assert (answers, bench.failures) == ([{"items": []}, {"a": 1}, DENIED], [DENIED])
    assert [call.args for call in bench.call.call_args_list] == [
        ("POST", "/post", None, [1]),
        ("GET", "/denied", None, None),
    ]
    assert [call.args[0] for call in shares.charge.call_args_list] == ["n", "n"]
    assert (shares.wait.call_count, shares.execute.call_count, len(bench.sent)) == (waits, throttled, 1 - throttled)


@on_jumping_clock
async def test_a_controller_with_one_worker_has_one_key_at_a_time_despite_spare_workers():
    def slow(_views):
        return asyncio.sleep(1, Plan())

    bench = Bench(slow, slow, shares=Mock(wait=AsyncMock()), workers=1, initial=("other/a",))
    assert [at for at, _ in (await bench.run()).reconciled] == [0, 1]


def test_large_tables_lose_only_their_old_times(monkeypatch):
    monkeypatch.setattr(runner, "_PRUNE_THRESHOLD", 2)
    assert runner._prune_timestamps({"a": 1}, 2) == {"a": 1}
    assert runner._prune_timestamps({"a": 1, "b": 3}, 2) == {"b": 3}

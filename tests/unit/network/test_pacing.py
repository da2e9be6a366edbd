"""Goal: a namespace pays for its own time and data, and a bad object costs only itself. Method: pacers and watches
with injected clocks, and a fake API."""

import asyncio
import time

import pytest
from knarr.client.resources import SERVICES
from knarr.kits.tasks import Latch
from knarr.network import copy_limits
from knarr.network.copy_limits import CopyLimit, deny_all, service_fields
from knarr.network.pacing import TURN_SECONDS, Pacer, ResumeTimer, run_cooperatively
from knarr.network.watches import REJECTED_SECONDS_MAX, TOO_LARGE, Watch

from tests.support.jumping_clock import on_jumping_clock, settle, settled
from tests.unit.network.fakes.api import service


def new_pacer():
    """Sleeping counts as computing."""
    return Pacer(time.monotonic, time.monotonic)


@on_jumping_clock
async def test_a_namespace_pays_for_its_blocks_and_steps_but_not_for_the_time_between():
    pacer = new_pacer()
    with pacer.charging("a"):
        time.sleep(1)  # noqa: ASYNC251
    for _ in pacer.charging_steps("a", map(time.sleep, (2, 4))):
        await asyncio.sleep(8)
    assert pacer.charged_seconds == 7 and pacer.delay("a") and not pacer.delay("b")


@on_jumping_clock
async def test_the_timer_fires_once_for_the_first_namespace_that_may_continue():
    pacer, fired, began = new_pacer(), [], time.monotonic()
    timer = ResumeTimer(pacer, lambda: fired.append(round(time.monotonic() - began)))
    for namespace, seconds in (("a", 2.1), ("b", 2.2), ("c", 2.3)):
        pacer.charge(namespace, seconds)
    timer.set("a")
    timer.set("bc")
    await asyncio.sleep(5)
    assert fired == [2]


@on_jumping_clock
async def test_a_long_computation_lets_other_tasks_run_after_each_turn():
    order = []

    def steps():
        for number in range(3):
            order.append(number)
            yield time.sleep(0.6 * TURN_SECONDS)

    asyncio.get_running_loop().call_soon(order.append, "other")
    await run_cooperatively(steps())
    assert order == [0, 1, "other", 2]


class Consumer:
    """Warns of each port, fails for a Service without an address, and ignores one without ports."""

    def __init__(self, api, seconds=0.0, **options):
        self.calls = []
        self.changed = Latch()
        self.seconds = seconds
        self.watch = Watch(api, SERVICES, api.events.append, self.changed, self.put, self.calls.append, **options)

    def put(self, item, warn):
        time.sleep(self.seconds)
        self.calls.append(item["metadata"]["name"])
        for port in item["spec"]["ports"]:
            warn(str(port))
        if not item["spec"]["clusterIP"]:
            raise ValueError("no address")
        return bool(item["spec"]["ports"])


@on_jumping_clock
async def test_each_new_problem_gets_one_event_and_only_changes_wake_the_task(api):
    consumer = Consumer(api)
    async with settled(consumer.watch.informer.run()):
        for address, ports, wakes in (("a", "1234", True), ("b", "1235", True), ("a", "", False), ("", "", True)):
            api.add(service("web", address, ports))
            await settle()
            assert await consumer.changed.wait(0) == wakes
        for _ in range(2):
            consumer.watch.report_conflicts({("default", "web"): "taken", ("default", "deleted"): "taken"})
    assert [each.message for each in api.events] == [
        "1; 2; 3",
        "this version is ignored: ValueError: no address",
        "taken",
    ]
    reference = {"apiVersion": "v1", "kind": "Service", "namespace": "default", "name": "web", "uid": "uid-web"}
    assert api.events[0].regarding == reference


@on_jumping_clock
async def test_an_object_beyond_its_namespaces_share_is_dropped_and_frees_its_room(api, monkeypatch):
    monkeypatch.setattr(copy_limits, "NAMESPACE_BYTES_MAX", 1000)
    monkeypatch.setattr(copy_limits, "NAMESPACE_BYTES_MIN", 0)
    consumer = Consumer(api, limit=CopyLimit(service_fields))
    async with settled(consumer.watch.informer.run()):
        api.add(service("a", "x" * 600, ()), service("a", "x" * 1200, ()), service("b", "x" * 600, ()))
        api.remove(SERVICES, "b", "default")
        await settle()
    assert consumer.calls == ["a", ("default", "a"), "b", ("default", "b")] and api.messages == [("a", TOO_LARGE)]


@pytest.mark.parametrize(("size", "is_kept"), [(10, True), (2000, False)])
def test_a_policy_without_its_rules_keeps_only_a_small_selector(size, is_kept):
    selector = {"matchLabels": {"app": "x" * size}}
    assert deny_all({"spec": {"podSelector": selector}})["spec"]["podSelector"] == (selector if is_kept else {})


@on_jumping_clock
async def test_a_namespace_in_debt_gets_its_objects_later_with_deletions_last(api):
    pacer, key = new_pacer(), ("default", "new")
    consumer = Consumer(api, seconds=0.5, pacer=pacer)
    async with settled(consumer.watch.informer.run()):
        api.add(service("new", "a", ()))
        await settle()
        assert pacer.charged_seconds == 0.5 and consumer.watch.has_handled(key, "1")
        pacer.charge("default", 2)
        api.add(service("old", "a", ()), service("new", "b", ()), service("other/free", "a", ()))
        api.remove(SERVICES, "old", "default")
        await settle()
        assert consumer.calls == ["new", "free"] and not consumer.watch.has_handled(key, "1")
        await asyncio.sleep(5)
        assert consumer.calls[2:] == ["new"]
        await asyncio.sleep(5)
        assert consumer.calls[3:] == [("default", "old")]


@on_jumping_clock
async def test_the_first_list_is_handled_whole_despite_debts(api):
    api.add(service("a", "a", ()), service("b", "a", ()))
    (pacer := new_pacer()).charge("default", 100)
    consumer = Consumer(api, pacer=pacer)
    async with settled(consumer.watch.informer.run()):
        await consumer.watch.wait_listed()
        assert consumer.calls == ["a", "b"]


@on_jumping_clock
async def test_a_watch_is_lost_after_repeated_rejections_for_some_time_and_until_it_works(api):
    watch = Consumer(api).watch
    steps = [(403, 1, 0, False), (403, 2, 1, False), (503, 3, 60, False), (403, 4, 0, False), (403, 4, 60, False)]
    steps += [(403, 5, 0, True), (503, 6, REJECTED_SECONDS_MAX, True), (None, 6, 0, False)]
    for code, failures, seconds, is_lost in steps:
        api.fail("services", code or 0)
        watch.informer.error = code and api.failing["services"]
        watch.informer.failures = failures
        await asyncio.sleep(seconds)
        assert watch.is_lost() == is_lost

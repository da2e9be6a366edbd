"""Goal: Events are counted, combined, throttled and dropped as the module says. Method: a server in memory."""

import asyncio

import pytest
from knarr.client import events
from knarr.client.errors import ApiError, Forbidden, NotFound
from knarr.client.events import Correlator, Event, Recorder
from knarr.client.http import Written
from knarr.client.resources import EVENTS

from tests.support.jumping_clock import on_jumping_clock
from tests.support.memory_api import MemoryApi


def event(name="p", namespace="n", message="m", reason="Why"):
    return Event({"kind": "Pod", "namespace": namespace, "name": name}, reason, message)


class Server(MemoryApi):
    """Counts the calls of `execute`. A refusal replaces the outcome of the next step."""

    def __init__(self):
        super().__init__()
        self.refusals = []
        self.calls = 0

    async def execute(self, steps):
        self.calls += 1
        return [self.refusals.pop() if self.refusals else await self._execute(*step[1:4]) for step in steps]

    async def _execute(self, method, path, body):
        try:
            stored = await self.call(method, path, body=body)
        except ApiError as error:
            return error
        return Written(stored["metadata"]["name"])

    def counts(self):
        return [(each["involvedObject"]["name"], each["count"]) for each in self.objects.values()]


async def send(recorder, *given):
    for each in given:
        recorder.record(each)
    await recorder.flush()


@pytest.mark.parametrize(("host", "namespace", "stored_in"), [("node-1", "", "default"), ("", "n", "n")])
async def test_an_event_names_its_source(host, namespace, stored_in):
    server = Server()
    await send(Recorder(server, "kubelet", host), event(namespace=namespace))
    [stored] = server.all(EVENTS)
    assert server.requests == [f"POST /api/v1/namespaces/{stored_in}/events"]
    assert stored["reportingComponent"] == stored["source"]["component"] == "kubelet"
    assert stored.get("reportingInstance") == stored["source"].get("host") == (host or None)


async def test_a_repeated_event_is_counted_and_created_again_once_it_has_expired():
    server = Server()
    recorder = Recorder(server, "c")
    await send(recorder, event(), event())
    await send(recorder, event(), event("other"))
    assert (server.counts(), server.calls) == ([("p", 3), ("other", 1)], 2)
    server.objects.clear()
    await send(recorder, event())
    assert (server.counts(), recorder.dropped) == ([("p", 1)], 0)


@pytest.mark.parametrize(
    ("is_known", "refusal", "dropped"),
    [(False, NotFound(404, "", ""), 2), (True, Forbidden(403, "", ""), 2), (False, None, 0)],
    ids=["no namespace", "forbidden", "namespace in deletion"],
)
async def test_a_refused_event_is_not_sent_again(is_known, refusal, dropped):
    server = Server()
    recorder = Recorder(server, "c")
    await send(recorder, *[event()] * is_known)
    server.refusals.append(refusal)
    await send(recorder, event(), event())
    assert (server.calls, recorder.dropped) == (2, dropped)


@pytest.mark.parametrize(
    ("given", "sent"),
    [
        ([event("a"), event("a"), event("b"), event("c"), event("q", "quiet")], [("q", 1), ("a", 2), ("b", 1)]),
        ([event(name, name) for name in "abcd"], [("b", 1), ("c", 1), ("d", 1)]),
    ],
)
async def test_the_busiest_namespace_loses_its_newest_event_when_too_many_wait(monkeypatch, given, sent):
    monkeypatch.setattr(events, "_PENDING_MAX", 3)
    server = Server()
    recorder = Recorder(server, "c")
    await send(recorder, *given)
    assert (server.counts(), recorder.dropped) == (sent, 1)


@on_jumping_clock
async def test_the_recorder_sends_once_for_each_burst():
    server = Server()
    recorder = Recorder(server, "c")
    task = asyncio.create_task(recorder.run())
    for name in "ab":
        await asyncio.sleep(1)
        recorder.record(event(name))
        recorder.record(event(name))
    await asyncio.sleep(1)
    task.cancel()
    assert (server.counts(), server.calls) == ([("a", 2), ("b", 2)], 2)


def test_an_object_gets_a_burst_and_then_one_event_in_five_minutes():
    correlator = Correlator()

    def passed(now):
        return sum(correlator.correlate(event(), now) is not None for _ in range(40))

    assert [passed(now) for now in (0, 150, 300, 900, 1e6)] == [25, 0, 1, 2, 25]


def test_similar_events_are_combined_until_they_pause_for_ten_minutes():
    correlator = Correlator()
    messages = [correlator.correlate(event(message=str(number)), number)[1] for number in range(11)]
    assert messages[8:] == ["8", "(combined from similar events): 9", "(combined from similar events): 10"]
    assert correlator.correlate(event(reason="Other"), 11)[1] == "m"
    assert len(correlator.correlate(event(message="x" * 2000), 12)[1]) == 1024
    assert correlator.correlate(event(), 613)[1] == "m"


def test_only_the_objects_with_the_oldest_events_are_forgotten(monkeypatch):
    monkeypatch.setattr(events, "_CACHE_ENTRIES_MAX", 2)
    monkeypatch.setattr(events, "_BURST", 1)
    correlator = Correlator()
    passed = [correlator.correlate(event(name), 0) is not None for name in "abacab"]
    assert passed == [True, True, False, True, False, True]

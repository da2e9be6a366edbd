"""Goal: a watch misses nothing across broken connections, and gives up in time. Method: a scripted server, in skipped
time."""

import asyncio

import pytest
from knarr.client import watch, workloads
from knarr.client.errors import ApiError, ConnectionFailed, Expired, Forbidden, NotFound
from knarr.client.protocol import WatchEvent
from knarr.client.resources import PODS
from knarr.client.workload_resources import workload_resources

from tests.support.jumping_clock import UPTIME, elapsed, on_jumping_clock

DOWN = ConnectionFailed("down")
(JOBS,) = workload_resources(["Job"])
JOB = {"kind": "Job", "metadata": {"namespace": "n", "name": "j"}, "spec": {"selector": {"matchLabels": {"a": "b"}}}}


def pod(revision):
    return {"metadata": {"resourceVersion": str(revision), "uid": "u"}}


def change(kind, revision):
    return WatchEvent(kind, pod(revision))


class Server:
    """Each watch is a list of events, errors and seconds of silence. Further watches are silent until they end."""

    wire = asyncio
    job = JOB

    def __init__(self, *watches, listed=()):
        self.watches = list(watches)
        self.listed = list(listed)
        self.requests = []

    async def get(self, resource, *_):
        if resource == JOBS:
            return self.job
        raise NotFound(404, "NotFound", "missing")

    async def list(self, *_, **__):
        return {"metadata": {"resourceVersion": "50"}, "items": self.listed}

    async def watch(self, *_, resource_version, timeout_seconds, on_open, **__):
        self.requests.append((resource_version, timeout_seconds))
        if not self.watches:
            await asyncio.sleep(timeout_seconds)
            return
        for step in self.watches.pop(0):
            if isinstance(step, Exception):
                raise step
            if isinstance(step, int):
                on_open()
                await asyncio.sleep(step)
            else:
                yield step


@on_jumping_clock
async def test_a_broken_watch_resumes_after_the_last_event_or_bookmark_until_the_deadline():
    server = Server([change("ADDED", 2), DOWN], [change("BOOKMARK", 3)])
    changes = [each async for each in watch.watch_changes(server, PODS, "", "1", deadline=UPTIME + 10)]
    assert (changes, elapsed()) == ([change("ADDED", 2)], 10)
    assert server.requests == [("1", 10), ("2", 9.5), ("3", 9.5)]


@on_jumping_clock
async def test_a_watch_gives_up_half_a_minute_after_its_last_event():
    server = Server(*[[DOWN]] * 40, [change("BOOKMARK", 2), DOWN], *[[DOWN]] * 100)
    with pytest.raises(ConnectionFailed):
        await anext(watch.watch_changes(server, PODS, "", "1"))
    assert (elapsed(), server.requests[-1]) == (20 + 30.5, ("2", None))


@pytest.mark.parametrize("error", [DOWN, ApiError(429, "", "busy"), ApiError(503, "", "starting")])
@on_jumping_clock
async def test_a_quiet_watch_survives_outages_that_are_far_apart(error):
    server = Server(*[[error]] * 40, [40, error], *[[error]] * 40, [change("ADDED", 2)])
    assert await anext(watch.watch_changes(server, PODS, "", "1")) == change("ADDED", 2)


@pytest.mark.parametrize(("error", "seconds"), [(Forbidden(403, "", "no"), 0), (ApiError(500, "", "broken"), 5)])
@on_jumping_clock
async def test_the_servers_own_error_is_not_hidden_by_the_deadline(error, seconds):
    with pytest.raises(type(error)):
        await anext(watch.watch_changes(Server(*[[error]] * 100), PODS, "", "1", deadline=UPTIME + 5))
    assert elapsed() == seconds


@on_jumping_clock
async def test_a_wait_that_begins_during_an_outage_survives_it():
    class Restarting(Server):
        async def get(self, *_):
            return (await self.list())["items"][0]

        async def list(self, *_, **__):
            if elapsed() % 100 < 20:
                raise DOWN
            return await super().list()

    server = Restarting(listed=[pod(2)])
    assert await anext(watch.watch_object(server, PODS, "n", "a")) == pod(2)
    await asyncio.sleep(80)
    assert await workloads.pods_of_owner(server, JOBS, JOB, len, 60) == [pod(2)]


@on_jumping_clock
async def test_an_expired_watch_names_its_revision():
    with pytest.raises(Expired, match="changes of pods since 1 are no longer available"):
        await anext(watch.watch_changes(Server([Expired(410, "", "")]), PODS, "", "1"))


@pytest.mark.parametrize(
    ("watches", "listed", "expected"),
    [
        ([[change("ADDED", 2), change("DELETED", 3)]], [], [None, pod(2), None]),
        ([[Expired(410, "", "")]], [], [None]),
        ([[Expired(410, "", "")]], [pod(2)], [None, pod(2) | {"apiVersion": "v1", "kind": "Pod"}]),
    ],
)
@on_jumping_clock
async def test_a_missing_object_is_watched_until_the_time_is_up(watches, listed, expected):
    states = watch.watch_object(Server(*watches, listed=listed), PODS, "n", "a", 5)
    assert ([each async for each in states], elapsed()) == (expected, 5)


@pytest.mark.parametrize(
    ("server", "expected"),
    [
        (lambda: Server(listed=[pod(2), pod(1)]), ([pod(1), pod(2)], 0)),
        (lambda: Server([change("DELETED", 51), change("ADDED", 52)]), ([pod(52)], 0)),
        (lambda: Server([Expired(410, "", "")], [change("ADDED", 52)]), ([pod(52)], 0.5)),
        (Server, ([], 5)),
    ],
)
@on_jumping_clock
async def test_a_workloads_pods_are_sorted_or_awaited(server, expected):
    pods = await workloads.pods_of_owner(server(), JOBS, JOB, lambda each: each["metadata"]["resourceVersion"], 5)
    assert (pods, elapsed()) == expected


@on_jumping_clock
async def test_the_wait_for_a_pod_ends_when_none_can_come_any_more():
    server = Server()
    server.job = JOB | {"status": {"conditions": [{"type": "Failed", "status": "True", "reason": "DeadlineExceeded"}]}}
    with pytest.raises(workloads.NoPod, match="has failed: DeadlineExceeded"):
        await workloads.pods_of_owner(server, JOBS, JOB, len, 60)
    assert elapsed() == 2

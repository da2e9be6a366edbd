"""Goal: a pod's status, deletion and claims are right when the API fails or others interfere. Method: a scripted
client in skipping time."""

import asyncio
from asyncio import sleep
from contextlib import asynccontextmanager
from unittest.mock import AsyncMock

import pytest
from knarr.agent.pods import status_reporter
from knarr.agent.pods.env import ConfigError, Sources
from knarr.agent.pods.env_digests import changed_sources, env_annotation
from knarr.agent.pods.referenced_objects import CLAIM_PROTECTION, check_node_affinity, volume_of
from knarr.agent.volumes import VolumeError
from knarr.client import ApiError, Conflict, NotFound

from tests.support.jumping_clock import elapsed, on_jumping_clock

METADATA = {"name": "p", "namespace": "ns", "uid": "u"}
BUSY, MISSING, REPLACED = ApiError(503, "Busy", "busy"), NotFound(404, "NotFound", "no"), Conflict(409, "Conflict", "")
RUNNING = {"phase": "Running"}


class Client:
    """Its calls have the `outcomes` in turn, and then succeed."""

    def __init__(self, *outcomes):
        self.outcomes = iter(outcomes)
        self.calls = []

    async def _respond(self, request):
        self.calls.append((round(elapsed(), 2), request))
        await sleep(1)
        if isinstance(outcome := next(self.outcomes, {}), Exception):
            raise outcome
        return outcome

    async def patch(self, _resource, _name, body, *_, **__):
        return await self._respond(body["status"])

    async def delete(self, *_, preconditions, **__):
        await self._respond(preconditions.uid)


@asynccontextmanager
async def reporting(client):
    reporter = status_reporter.Reporter(client, {"metadata": METADATA})
    task = asyncio.create_task(reporter.run())
    yield reporter
    task.cancel()


@on_jumping_clock
async def test_a_failed_write_is_repeated_with_the_newest_status():
    client = Client(BUSY, BUSY, {}, BUSY)
    async with reporting(client) as reporter:
        reporter.offer(RUNNING)
        await sleep(1.5)
        reporter.offer(RUNNING | {"podIP": "a"})
        await reporter.flush()
        assert reporter.is_idle
        reporter.offer(RUNNING | {"podIP": "b"})
        await sleep(9)
    assert [time for time, _ in client.calls] == [0, 1.1, 2.3, 3.8, 4.9]
    assert [patch for _, patch in client.calls[1:4]] == [RUNNING, RUNNING | {"podIP": "a"}, {"podIP": "b"}]


@on_jumping_clock
async def test_a_flush_does_not_wait_for_a_newer_status():
    client = Client()
    async with reporting(client) as reporter:
        reporter.offer({"phase": "Pending"})
        await sleep(0.2)
        await reporter.flush()
    assert client.calls == [(0.2, {"phase": "Pending"})]


@pytest.mark.parametrize("error", [MISSING, REPLACED])
@on_jumping_clock
async def test_nothing_more_is_sent_about_a_pod_that_is_gone(error):
    client = Client(error, BUSY, BUSY, error)
    async with reporting(client) as reporter:
        for status in (RUNNING, {"phase": "Failed"}):
            reporter.offer(status)
            await reporter.flush()
        await reporter.delete()
    assert client.calls == [(0, RUNNING), (1, "u"), (2.1, "u"), (3.3, "u")]


@pytest.mark.parametrize(("stored", "writes"), [({"phase": "Running", "podIP": "x"}, 2), ({"phase": "Failed"}, 1)])
@on_jumping_clock
async def test_a_change_during_a_write_is_taken_back_unless_it_ends_the_pod(stored, writes):
    client = Client({"metadata": {"resourceVersion": "5"}, "status": stored})
    async with reporting(client) as reporter:
        reporter.offer(RUNNING)
        reporter.on_update({"metadata": {"resourceVersion": "4"}})
        await sleep(9)
        reporter.on_update({"metadata": {"resourceVersion": "3"}, "status": {"phase": "Pending"}})
        await sleep(9)
    assert [patch for _, patch in client.calls] == [RUNNING, {"podIP": None}][:writes]


@pytest.mark.parametrize(
    ("name", "metadata", "phase", "problem"),
    [
        ("data", {}, "Bound", ""),
        ("data", {}, "Pending", "it is not bound"),
        ("data", {"uid": "recreated"}, "Bound", "is another claim's"),
        ("data", {"deletionTimestamp": "now"}, "Bound", "being deleted"),
        ("data", {"deletionTimestamp": "now", "finalizers": [CLAIM_PROTECTION]}, "Bound", ""),
        ("p-tmp", {"ownerReferences": [{"uid": "x"}, {"uid": "u", "controller": True}]}, "Bound", ""),
        ("p-tmp", {"ownerReferences": [{"uid": "u"}, {"uid": "x", "controller": True}]}, "Bound", "pod is not owner"),
    ],
)
async def test_a_pod_gets_only_the_volume_of_its_own_bound_claim(name, metadata, phase, problem):
    pod = {"metadata": METADATA, "spec": {"volumes": [{"name": "tmp", "ephemeral": {}}]}}
    claim = {"metadata": {"uid": "c", **metadata}, "spec": {"volumeName": "v"}, "status": {"phase": phase}}
    volume = {"metadata": {"name": "v"}, "spec": {"claimRef": {"uid": "c"}}}
    client = AsyncMock(get=AsyncMock(side_effect=[claim, volume]))
    if problem:
        with pytest.raises(VolumeError, match=problem):
            await volume_of(client, pod, name)
    else:
        assert await volume_of(client, pod, name) == volume


async def test_a_volume_is_not_used_while_its_claim_or_the_node_cannot_be_read():
    client = AsyncMock(get=AsyncMock(side_effect=BUSY))
    with pytest.raises(VolumeError, match="error processing PVC ns/data"):
        await volume_of(client, {"metadata": METADATA, "spec": {"volumes": []}}, "data")
    await check_node_affinity(client, {"spec": {}}, "n")
    pinned = {"metadata": {"name": "v"}, "spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": []}}}}
    with pytest.raises(VolumeError, match=r"NodeAffinity check failed.*busy"):
        await check_node_affinity(client, pinned, "n")


def test_variables_are_outdated_only_if_a_key_that_they_use_has_changed():
    keys = [{"configMapKeyRef": {"name": "one", "key": "a"}}, {"secretKeyRef": {"name": "unread", "key": "a"}}]
    container = {
        "envFrom": [{"configMapRef": {"name": "whole"}}, {"secretRef": {"name": "late"}}],
        "env": [{"name": "V", "valueFrom": each} for each in keys],
    }
    old = {"data": {"a": "1", "b": "1"}}
    annotations = env_annotation(container, Sources({"whole": old, "one": old}, {"unread": old}))

    def lookup(_kind, name):
        if name == "unread":
            raise ConfigError("it has not been read yet")
        return {"data": {"a": "1", "b": "2"}}

    expected = {"ConfigMap/whole": True, "Secret/late": True, "ConfigMap/one": False}
    assert changed_sources(container, annotations, lookup) == expected
    assert changed_sources(container, {}, lookup) == env_annotation({}, Sources()) == {}

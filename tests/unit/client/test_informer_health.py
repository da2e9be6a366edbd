"""Goal: a watch that keeps failing shows in its task's health. Method: a server that lists, but refuses watches."""

import asyncio

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from knarr.client import Connection, Forbidden, HttpClient, Informer, Resource
from knarr.client.informer import ObjectSink
from knarr.kits.tasks import TaskHealth, TaskSet

from tests.support.polling import until


async def test_refused_watches_are_reported_until_the_last_works_or_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("_REPORT_FAILURE_SECONDS", "_RECOVERY_SECONDS", "_BACKOFF_FIRST", "_BACKOFF_MAX"):
        monkeypatch.setattr(f"knarr.client.informer.{name}", 0.02)
    refused, done = {"a", "b"}, asyncio.Event()

    async def respond(request: web.BaseRequest) -> web.StreamResponse:
        if "watch" not in request.query:
            return web.json_response({"metadata": {"resourceVersion": "1"}})
        if request.query["labelSelector"] in refused:
            return web.Response(status=403)
        silent = web.StreamResponse()
        await silent.prepare(request)
        await done.wait()
        return silent

    health, tasks, pods = TaskHealth(), TaskSet("test"), Resource("", "v1", "pods", "Pod")
    async with RawTestServer(respond) as server, HttpClient(Connection((f"http://127.0.0.1:{server.port}",))) as client:
        first, second = (Informer(client, pods, ObjectSink(), label_selector=label) for label in "ab")
        for informer in (first, second):
            tasks.supervise("peers", informer.run, health=health)
        await until(lambda: isinstance(first.error, Forbidden) and second.error)
        refused.remove("a")
        await until(lambda: first.error is None)
        assert list(health.failures) == ["watch/pods"]
        await tasks.close()
        assert health.failures == {}
        done.set()

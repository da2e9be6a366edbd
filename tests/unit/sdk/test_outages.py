"""Goal: calls that wait or follow outlast an outage, others report it, and a broken list is an error. Method: a
scripted server on loopback."""

import json
from contextlib import asynccontextmanager

import pytest
from aiohttp import web
from knarr import Client
from knarr.client import ConnectionFailed, ServiceUnavailable, outages
from knarr.client.kubeconfig import Connection
from knarr.sdk.objects import Object

from tests.unit.sdk.test_failures import DISCOVERY

AWAY = (503, "starting")
POD = {"metadata": {"name": "a", "resourceVersion": "1"}}


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch):
    monkeypatch.setattr(outages, "RETRY_SECONDS", 0.001)


@asynccontextmanager
async def serving(*responses):
    """A client whose requests get these responses in turn: a text, or a code with a text. Also yields their queries."""
    left, queries = list(responses), []

    async def handler(request):
        if request.path in ("/api", "/apis"):
            return web.json_response(DISCOVERY if request.path == "/api" else {"items": []})
        queries.append(dict(request.query))
        response = left.pop(0)
        code, text = response if isinstance(response, tuple) else (200, response)
        return web.Response(status=code, text=text)

    app = web.Application()
    app.router.add_route("*", "/{tail:.*}", handler)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    try:
        async with Client(Connection((f"http://127.0.0.1:{runner.addresses[0][1]}",))) as client:
            yield client, queries
    finally:
        await runner.cleanup()


async def test_only_calls_that_wait_repeat_their_first_read():
    listed = json.dumps({"metadata": {"resourceVersion": "1"}, "items": [POD]})
    async with serving(AWAY, AWAY, json.dumps(POD), AWAY, listed, AWAY) as (client, _):
        assert await client.wait("pod/a", "create") == POD
        assert (await anext(client.watch("pods"))).object.metadata.name == "a"
        with pytest.raises(ServiceUnavailable):
            await client.get("pod/a")


async def test_a_patient_client_never_repeats_a_write():
    async with serving(AWAY) as (client, _):
        with pytest.raises(ServiceUnavailable):
            await client.http._patient().call("POST", "/api/v1/pods", None, POD)


async def test_a_followed_search_continues_without_repeating_a_line():
    def records(*messages):
        lines = ({"time": "2027-01-01T00:01:00.000000000Z", "node": "n", "message": each} for each in messages)
        return "".join(json.dumps(each, separators=(",", ":")) + "\n" for each in lines)

    async with serving(AWAY, records("a", "a"), AWAY, records("a", "a", "a", "b", "c")) as (client, queries):
        found = [line.message async for line in client.search_logs(follow=True, tail=2, limit=4)]
    assert found == ["a", "a", "a", "b"]
    assert [("tail" in each, "since" in each) for each in queries] == [(True, False)] * 2 + [(False, True)] * 2


@pytest.mark.parametrize("indent", [None, 2])
@pytest.mark.parametrize("order", [("metadata", "items"), ("items", "metadata")])
async def test_a_list_has_the_objects_of_its_json(order, indent):
    values = [0, -1.5, 1e30, 2**63 - 1, True, None, "", 'é"\\\n😀', "x" * 100, [], {}, [{"items": [{}]}]]
    similar = {f"12345678{n}12345678": f"12345678{n}12345678" for n in range(10)}
    item = {"apiVersion": "v1", "kind": "Pod", "values": values, "é\n": similar}
    pages = [
        {"metadata": {"continue": "next"}, "items": [item, item]},
        {"metadata": {"continue": "last"}, "items": []},
        {"metadata": {}, "items": None},
    ]
    texts = [json.dumps({key: page[key] for key in order}, indent=indent) for page in pages]
    async with serving(*texts) as (client, queries):
        first, second = await client.list("pods")
    assert first == second == item and type(first["values"][-1][0]) is Object
    assert first["values"] is not second["values"]
    assert [each.get("continue") for each in queries] == [None, "next", "last"]


@pytest.mark.parametrize("text", ["<html>", '{"metadata":{},"items":[{}', '{"metadata":{},"items":[{"a":tru}]}'])
async def test_a_broken_list_is_an_error(text):
    async with serving(text) as (client, _):
        with pytest.raises(ConnectionFailed, match="the server's response"):
            await client.list("pods")

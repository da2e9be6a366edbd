"""Goal: the watch of pods resumes before the others, one namespace cannot take all requests, and the Lease has a
connection to itself. Method: the agent's clients on an HTTP client whose streams and calls the test ends."""

import asyncio
import json
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent import connections as module
from knarr.agent.connections import Connections
from knarr.agent.parts.pods import _pod_watch
from knarr.client import Connection, HttpClient
from knarr.client.errors import ConnectionFailed, Forbidden
from knarr.kits.shares import TENANT

SERVER = Connection(("http://127.0.0.1:1",))


async def settle():
    for _ in range(20):
        await asyncio.sleep(0)


@pytest.fixture
def opened(monkeypatch):
    """The streams that were opened. One with the path `lost` fails."""
    streams = []

    async def stream(_client, path, *, params, accept, on_open):
        if path == "lost":
            raise ConnectionFailed("no master")
        streams.append((path, params))
        on_open()
        yield b"chunk"

    monkeypatch.setattr(HttpClient, "stream", stream)
    monkeypatch.setattr(module, "PODS_WAIT_SECONDS_MAX", 1e6)
    return streams


async def read(client, path, **options):
    return [chunk async for chunk in client.stream(path, **options)]


async def test_other_watches_wait_until_the_watch_of_pods_has_resumed(opened):
    connections = Connections(SERVER, None)
    with pytest.raises(ConnectionFailed):
        await read(connections.pods, "lost")
    nodes = asyncio.create_task(read(connections.own, "nodes"))
    await settle()
    assert not opened
    await read(connections.pods, "pods")
    await settle()
    assert nodes.result() == [b"chunk"] and [path for path, _ in opened] == ["pods", "nodes"]


@pytest.mark.parametrize(
    ("nodes", "took", "longest"), [(10_000, 0.01, 0.2), (10_000, 1, 20), (10_000, 9, 30), (1500, 9, 5), (3, 9, 0.01)]
)
async def test_other_watches_wait_longer_at_a_slow_master_of_many_nodes(opened, monkeypatch, nodes, took, longest):
    pauses, times = [], iter([0, 0, took])
    monkeypatch.setattr(module, "PODS_WAIT_SECONDS_MAX", 30)
    monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: next(times)))
    monkeypatch.setattr(module, "random", SimpleNamespace(uniform=lambda *bounds: pauses.append(bounds) or 1e6))
    connections = Connections(SERVER, None)
    connections.pods.count_nodes = lambda: nodes
    with pytest.raises(ConnectionFailed):
        await read(connections.pods, "lost")
    await read(connections.pods, "pods")
    other = asyncio.create_task(read(connections.own, "nodes"))
    await settle()
    assert pauses == [(0, longest)] and [path for path, _ in opened] == ["pods"]
    other.cancel()


@pytest.mark.parametrize(
    ("status", "ends_pause"), [({"phase": "Pending"}, True), ({"startTime": "2026-01-31T10:00:00Z"}, False)]
)
async def test_a_new_pod_ends_the_pause_of_the_other_watches(opened, monkeypatch, status, ends_pause):
    monkeypatch.setattr(module, "random", SimpleNamespace(uniform=lambda *_bounds: 1e6))
    connections, manager = Connections(SERVER, None), Mock()
    watch = _pod_watch(Mock(connections=connections), manager)
    with pytest.raises(ConnectionFailed):
        await read(connections.pods, "lost")
    await read(connections.pods, "pods")
    secret = asyncio.create_task(read(connections.objects, "secret"))
    pod = {"metadata": {"namespace": "shop", "name": "web", "uid": "1", "resourceVersion": "5"}, "status": status}
    watch._sink.page(json.dumps({"items": [pod]}).encode())
    await settle()
    assert manager.on_change.called and secret.done() == ends_pause
    secret.cancel()


async def test_other_watches_do_not_wait_for_ever(opened, monkeypatch):
    monkeypatch.setattr(module, "PODS_WAIT_SECONDS_MAX", 0)
    connections = Connections(SERVER, None)
    with pytest.raises(ConnectionFailed):
        await read(connections.pods, "lost")
    assert await read(connections.own, "nodes") == [b"chunk"]


async def test_a_watch_leaves_its_duration_to_the_server_and_its_loss_delays_no_other(opened):
    connections = Connections(SERVER, None)
    with pytest.raises(ConnectionFailed):
        await read(connections.objects, "lost")
    params = {"watch": "1", "timeoutSeconds": "5"}
    nodes = asyncio.create_task(read(connections.own, "nodes", params=params, on_open=lambda: opened.append("told")))
    await settle()
    assert nodes.done() and opened == [("nodes", {"watch": "1"}), "told"]


@pytest.mark.parametrize("method", ["call", "request"])
async def test_a_namespace_has_a_share_of_the_reads(monkeypatch, method):
    sent, answered = [], asyncio.Event()

    async def send(_client, _method, path):
        sent.append(path)
        await answered.wait()
        return path

    async def get(namespace):
        TENANT.set(namespace)
        return await getattr(connections.objects, method)("GET", namespace)

    monkeypatch.setattr(HttpClient, method, send)
    connections = Connections(SERVER, None)
    reads = asyncio.gather(*map(get, "a" * 20 + "b"))
    await settle()
    assert "".join(sent) == "a" * 8 + "b"
    answered.set()
    assert "".join(await reads) == "a" * 20 + "b"


@pytest.mark.parametrize(("kubeconfig", "transports"), [(None, 2), (Path("proxy.conf"), 3)])
async def test_the_proxy_has_its_own_connection_only_with_its_own_credentials(monkeypatch, kubeconfig, transports):
    monkeypatch.setattr(module, "load_kubeconfig", lambda _path: SERVER)
    monkeypatch.setattr(HttpClient, "close", close := AsyncMock())
    connections = Connections(SERVER, kubeconfig)
    assert connections.proxy() is connections.proxy()
    assert (connections.proxy() is connections.requests) == (kubeconfig is None)
    await connections.close()
    assert close.await_count == transports


def test_only_the_probes_share_the_connection_of_the_lease():
    forwarder = Mock()
    connections = Connections(SERVER, None, forwarder)
    others = {each.transport for each in (connections.own, connections.pods, connections.objects, connections.requests)}
    assert len(others) == 1 and connections.lease.transport not in others
    forwarder.share_connection.assert_called_once_with(connections.lease.transport)


@pytest.mark.parametrize("method", ["call", "request", "stream"])
@pytest.mark.parametrize("refusals", [0, 1, 3])
async def test_the_proxy_uses_its_own_credentials_once_impersonation_is_refused(monkeypatch, method, refusals):
    used = []

    async def send(client, *_arguments, **_options):
        used.append(client.transport)
        if len(used) <= refusals:
            raise Forbidden(403, "Forbidden", "no")

    async def stream(client, *_arguments, **_options):
        yield await send(client)

    async def is_allowed():
        with suppress(Forbidden):
            await (read(proxy, "/") if method == "stream" else getattr(proxy, method)("GET", "/"))
            return True
        return False

    monkeypatch.setattr(HttpClient, "stream", stream)
    monkeypatch.setattr(HttpClient, "_send", send)
    monkeypatch.setattr(module, "load_kubeconfig", lambda _path: SERVER)
    proxy = Connections(SERVER, Path("proxy.conf"), Mock()).proxy()
    impersonating = proxy.transport
    assert [await is_allowed(), await is_allowed()] == [refusals < 3] * 2
    assert [each is impersonating for each in used] == ([True, False, False] if refusals else [True, True])

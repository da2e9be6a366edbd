"""Goal: one namespace cannot take all requests, the Lease has a connection to itself, and all watches share one feed.
Method: the agent's clients on an HTTP client whose calls the test ends."""

import asyncio
from contextlib import suppress
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent import connections as module
from knarr.agent.connections import Connections
from knarr.client import Connection, HttpClient
from knarr.client.errors import Forbidden
from knarr.kits.shares import TENANT

SERVER = Connection(("http://127.0.0.1:1",))
FORWARDER = Mock(lease=lambda like: like, requests=lambda like: like)


async def settle():
    for _ in range(20):
        await asyncio.sleep(0)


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


def test_the_forwarder_chooses_the_masters_of_the_lease_and_of_all_else():
    lease, requests = HttpClient(SERVER).transport, HttpClient(SERVER).transport
    connections = Connections(SERVER, None, Mock(lease=lambda _: lease, requests=lambda _: requests))
    others = {each.transport for each in (connections.own, connections.objects, connections.requests)}
    assert others == {requests} and connections.lease.transport is lease


def test_all_watches_share_one_feed(monkeypatch):
    monkeypatch.setattr(module, "load_kubeconfig", lambda _path: SERVER)
    connections = Connections(SERVER, Path("proxy.conf"), FORWARDER)
    clients = (connections.own, connections.objects, connections.requests, connections.proxy())
    assert len({each.feed for each in clients}) == 1


@pytest.mark.parametrize("method", ["call", "request"])
@pytest.mark.parametrize("refusals", [0, 1, 3])
async def test_the_proxy_uses_its_own_credentials_once_impersonation_is_refused(monkeypatch, method, refusals):
    used = []

    async def send(client, *_arguments, **_options):
        used.append(client.transport)
        if len(used) <= refusals:
            raise Forbidden(403, "Forbidden", "no")

    async def is_allowed():
        with suppress(Forbidden):
            await getattr(proxy, method)("GET", "/")
            return True
        return False

    monkeypatch.setattr(HttpClient, "_send", send)
    monkeypatch.setattr(module, "load_kubeconfig", lambda _path: SERVER)
    proxy = Connections(SERVER, Path("proxy.conf"), FORWARDER).proxy()
    impersonating = proxy.transport
    assert [await is_allowed(), await is_allowed()] == [refusals < 3] * 2
    assert [each is impersonating for each in used] == ([True, False, False] if refusals else [True, True])

"""Goal: a node that moves to another master resumes its watches without a list, its pods first, and a hollow node has
the agent's number of connections. Method: fake masters that record watches; a relay that counts connections."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import closing, suppress
from typing import Any
from unittest.mock import patch
from urllib.parse import urlsplit

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from knarr import Cluster
from knarr.agent.connections import Connections
from knarr.client import Connection, HttpClient, Informer, load_kubeconfig
from knarr.client.informer import ObjectSink
from knarr.client.resources import NODES, PODS, SERVICES
from knarr.load.nodes import AGENT_CONNECTIONS, AGENT_WATCHES, HollowNodes

from tests.support.polling import until

WATCHES = len(AGENT_WATCHES) + 1
BOOKMARK = b'{"type":"BOOKMARK","object":{"metadata":{"resourceVersion":"7"}}}\n'


class Master:
    def __init__(self) -> None:
        self.server = RawTestServer(self.respond)
        self.watches: list[web.BaseRequest] = []
        self.streams: list[web.StreamResponse] = []
        self.headers: dict[str, str] = {}
        self.announcement: dict[str, str] = {}
        self.lease_durations: list[int] = []
        self.stopped = asyncio.Event()

    async def respond(self, request: web.BaseRequest) -> web.StreamResponse:
        if request.method == "PUT":
            self.lease_durations.append((await request.json())["spec"]["leaseDurationSeconds"])
        if "watch" not in request.query:
            status = 500 if self.headers and request.path == "/readyz" else 200
            headers = self.headers | self.announcement
            return web.Response(status=status, body=b'{"metadata":{"resourceVersion":"5"}}', headers=headers)
        await (stream := web.StreamResponse()).prepare(request)
        self.watches.append(request)
        self.streams.append(stream)
        await stream.write(BOOKMARK)
        await self.stopped.wait()
        return stream

    def cut(self) -> None:
        watches, self.watches, self.streams = self.watches, [], []
        for request in watches:
            assert request.transport is not None
            request.transport.close()

    async def check_resumed(self, count: int) -> None:
        await until(lambda: len(self.watches) == count)
        assert self.watches[0].path == "/api/v1/pods"
        assert {each.query["resourceVersion"] for each in self.watches} == {"7"}
        assert not any("timeoutSeconds" in each.query for each in self.watches)


@pytest.fixture
async def masters() -> AsyncIterator[tuple[Master, Master, Connection]]:
    first, second = Master(), Master()
    async with first.server, second.server:
        yield first, second, Connection(tuple(f"http://127.0.0.1:{each.server.port}" for each in (first, second)))
        first.stopped.set()
        second.stopped.set()


async def test_the_agent_resumes_its_pods_first(
    masters: tuple[Master, Master, Connection], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("knarr.agent.connections.PODS_WAIT_SECONDS_MAX", 600)
    master, clients = masters[0], Connections(masters[2], None)
    kinds = ((clients.pods, PODS), (clients.own, NODES), (clients.requests, SERVICES))
    informers = [Informer(client, resource, ObjectSink()) for client, resource in kinds]
    informers[0]._backoff = 1.7  # Left to their back-offs, the others would be first.
    tasks = [asyncio.create_task(each.run()) for each in informers]
    try:
        await until(lambda: all(each._revision == "7" for each in informers))
        master.cut()
        await master.check_resumed(len(kinds))
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


@pytest.mark.parametrize(("status", "longest"), [(503, 2.0), (403, 30.0)])
async def test_an_urgent_informer_retries_soon_only_while_no_server_is_available(status: int, longest: float) -> None:
    async def refuse(_request: web.BaseRequest) -> web.Response:
        return web.Response(status=status)

    async with RawTestServer(refuse) as server, HttpClient(Connection((f"http://127.0.0.1:{server.port}",))) as client:
        informer = Informer(client, PODS, ObjectSink(), urgent=True)
        informer._backoff = 30.0
        with patch.object(informer, "_back_off"):
            await informer._list_and_watch()
    assert informer._backoff == longest


async def test_a_hollow_node_leaves_a_stopping_master_and_lists_only_after_an_expiry(
    masters: tuple[Master, Master, Connection],
) -> None:
    first, second, connection = masters
    nodes = HollowNodes(HttpClient(connection), renewal=0.1, agent=True)
    await nodes.start()
    try:
        await nodes.add(1)
        await until(lambda: nodes.running.changes == WATCHES)
        first.headers["knarr-leaving"] = "1"
        await second.check_resumed(WATCHES)
        await until(lambda: all(each.transport is None for each in first.watches))
        second.cut()
        await second.check_resumed(WATCHES)
        await second.streams[-1].write(b'{"type":"ERROR","object":{"code":410}}\n')
        await until(lambda: len(second.watches) > WATCHES)
        assert second.watches[-1].query["resourceVersion"] == "0"
    finally:
        nodes.stop()


@pytest.mark.parametrize(
    ("options", "duration"), [({"agent": True}, 240), ({"agent": True, "renewal": 1}, 4), ({"agent": False}, 40)]
)
async def test_a_hollow_agent_follows_the_masters_interval_unless_it_has_its_own(
    masters: tuple[Master, Master, Connection], options: dict[str, Any], duration: int
) -> None:
    master = masters[0]
    master.announcement["knarr-lease-interval"] = "60"
    nodes = HollowNodes(HttpClient(masters[2].with_servers(masters[2].servers[0])), connections=2, **options)
    await nodes.start()
    try:
        await nodes.add(20)  # The first renewal of each comes within 10 s.
        await until(lambda: duration in master.lease_durations)
        assert max(master.lease_durations) == duration
    finally:
        nodes.stop()


def test_hollow_nodes_hold_the_connections_of_the_profile() -> None:
    async def check(direct: Connection) -> None:
        server, accepted = urlsplit(direct.servers[0]), list[asyncio.StreamWriter]()

        async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with closing(writer), suppress(OSError):
                while data := await reader.read(1 << 16):
                    writer.write(data)

        async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            accepted.append(writer)
            far_reader, far_writer = await asyncio.open_connection(server.hostname, server.port)
            await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))

        with closing(await asyncio.start_server(relay, server.hostname)) as listener:
            url = f"https://{server.hostname}:{listener.sockets[0].getsockname()[1]}"
            nodes = HollowNodes(HttpClient(direct.with_servers(url)), prefix="moving-", agent=True, connections=100)
            await nodes.start()
            try:
                await nodes.add(3)
                for _ in ("at the start", "after a move"):
                    await until(
                        lambda: len(accepted) >= 3 * AGENT_CONNECTIONS and nodes.running.watching == 3 * WATCHES
                    )
                    assert len(accepted) == 3 * AGENT_CONNECTIONS
                    while accepted:
                        accepted.pop().transport.abort()
            finally:
                nodes.stop()

    with Cluster(controllers=()) as cluster:
        asyncio.run(check(load_kubeconfig(cluster.kubeconfig)))

"""Goal: a hollow agent has two connections unless it shares them, and goes on after it has lost them, with a feed or
without. Method: a relay that counts and cuts connections."""

import asyncio
from contextlib import closing, suppress
from unittest.mock import patch
from urllib.parse import urlsplit

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from knarr import Cluster
from knarr.client import Connection, HttpClient, Informer, load_kubeconfig
from knarr.client.informer import ObjectSink
from knarr.client.resources import PODS, SERVICES
from knarr.kits.objects import resource_version_of
from knarr.load import workloads
from knarr.load.agents import AGENT_CONNECTIONS, AgentOptions, has_feed
from knarr.load.nodes import HollowNodes

from tests.support.polling import until
from tests.unit.load.command import pod

NODES, OWN, GROUP_SIZE = 5, 1, 2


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


@pytest.mark.parametrize("uses_feed", [True, False])
def test_agents_go_on_after_their_connections_were_cut(uses_feed):
    async def check(cluster, direct):
        server, accepted = urlsplit(direct.servers[0]), []

        async def copy(reader, writer):
            with closing(writer), suppress(OSError):
                while data := await reader.read(1 << 16):
                    writer.write(data)

        async def relay(reader, writer):
            accepted.append(writer)
            far_reader, far_writer = await asyncio.open_connection(server.hostname, server.port)
            await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))

        with closing(await asyncio.start_server(relay, server.hostname)) as listener:
            address = f"{server.hostname}:{listener.sockets[0].getsockname()[1]}"
            options = AgentOptions(uses_feed, GROUP_SIZE)
            nodes = HollowNodes(HttpClient(direct.with_servers(f"https://{address}")), agent=options, connections=OWN)
            await nodes.start()
            try:
                async with HttpClient(direct) as admin, cluster.connect() as client:
                    assert await has_feed(admin)
                    names = await nodes.add(NODES)
                    await until(lambda: nodes.running.placement()[0] == [(address, NODES)])
                    assert len(accepted) == 1 + AGENT_CONNECTIONS * 3  # the run's, one node's, and two groups'
                    for each in accepted:
                        each.transport.abort()
                    service = await admin.create(SERVICES, workloads.service("web"), "default")
                    await until(lambda: nodes.running.service_revisions[0] >= resource_version_of(service))
                    await client.wait(await client.create(pod("late", nodeName=names[-1])))
            finally:
                nodes.stop()

    with Cluster() as cluster:
        asyncio.run(check(cluster, load_kubeconfig(cluster.kubeconfig)))

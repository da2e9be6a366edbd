"""Goal: informers on a feed get what they would get from watches, and learn of lasting failures. Method: a server in
this process, behind a relay that the test cuts. rust/knarr-gateway/tests has the protocol's own tests."""

import asyncio
import re
from contextlib import asynccontextmanager, closing, suppress
from unittest.mock import Mock
from urllib.parse import urlsplit

import pytest
from knarr import Cluster
from knarr.agent.connections import PROXY_USER, Connections
from knarr.agent.pods.referenced_objects import ObjectCache
from knarr.agent.pools import Pools
from knarr.client import HttpClient, Informer, load_kubeconfig
from knarr.client.errors import ConnectionFailed, Forbidden, Unauthorized
from knarr.client.feed import FeedClient
from knarr.client.informer import ObjectSink
from knarr.client.resources import CONFIG_MAPS, NODES, PODS, SECRETS, SERVICE_ACCOUNTS, SERVICES
from knarr.kits.tasks import Latch
from knarr.network.copy_limits import CopyLimit, service_fields
from knarr.network.watches import TOO_LARGE, Watch

from tests.support.polling import until

RBAC = "/apis/rbac.authorization.k8s.io/v1"


@pytest.fixture(scope="module")
def cluster():
    with Cluster(controllers=()) as started:
        yield started


@pytest.fixture
async def admin(cluster):
    async with HttpClient(load_kubeconfig(cluster.kubeconfig)) as client:
        yield client


class Relay:
    """Forwards connections to the server while it `is_up`."""

    def __init__(self, direct):
        self._server = urlsplit(direct.servers[0])
        self._writers = []
        self.is_up = True

    async def _copy(self, reader, writer):
        with closing(writer), suppress(OSError):
            while data := await reader.read(1 << 16):
                writer.write(data)

    async def accept(self, reader, writer):
        if not self.is_up:
            writer.transport.abort()
            return
        self._writers.append(writer)
        far_reader, far_writer = await asyncio.open_connection(self._server.hostname, self._server.port)
        await asyncio.gather(self._copy(reader, far_writer), self._copy(far_reader, writer))

    def cut(self):
        self.is_up = False
        while self._writers:
            self._writers.pop().transport.abort()


@asynccontextmanager
async def running(*informers):
    tasks = [asyncio.create_task(each.run()) for each in informers]
    try:
        await until(lambda: all(each.synced.is_set() for each in informers))
        yield
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def recording(client, resource, **options):
    """An informer, and the list of its events about objects whose names begin with `test-`."""
    events = []

    def record(event, item, _before):
        if (name := item["metadata"]["name"]).startswith("test-"):
            events.append(f"{event} {name.removeprefix('test-')}")

    return Informer(client, resource, ObjectSink(record), **options), events


async def create(admin, resource, name, **fields):
    await admin.create(
        resource, {"metadata": {"name": f"test-{name}"}, **fields}, "" if resource is NODES else "default"
    )


async def allow(admin, user, resource):
    rules = [{"verbs": ["list", "watch"], "apiGroups": [""], "resources": [resource.plural]}]
    metadata = {"name": f"test-{resource.plural}"}
    await admin.call("POST", f"{RBAC}/clusterroles", body={"metadata": metadata, "rules": rules})
    binding = {"roleRef": {"kind": "ClusterRole", **metadata}, "subjects": [{"kind": "User", "name": user}]}
    await admin.call("POST", f"{RBAC}/clusterrolebindings", body={"metadata": metadata, **binding})


async def count_requests(admin, verb, resource):
    metrics = (await admin.request("GET", "/metrics")).decode().splitlines()
    own = [line for line in metrics if line.startswith("apiserver_request_total{") and f'verb="{verb}"' in line]
    return sum(int(line.rpartition(" ")[2]) for line in own if re.search(rf'\bresource="{resource.plural}"', line))


async def test_informers_resume_without_a_list_and_report_a_lasting_outage(admin, monkeypatch):
    monkeypatch.setattr("knarr.client.informer._REPORT_FAILURE_SECONDS", 0)
    relay = Relay(admin.connection)
    with closing(await asyncio.start_server(relay.accept, "127.0.0.1")) as listener:
        client = FeedClient(admin.connection.with_servers(f"https://127.0.0.1:{listener.sockets[0].getsockname()[1]}"))
        maps, map_events = recording(client, CONFIG_MAPS, namespace="default")
        nodes, node_events = recording(client, NODES, differences=True)
        await create(admin, NODES, "old")
        async with running(maps, nodes):
            await create(admin, CONFIG_MAPS, "before")
            await until(lambda: map_events)
            lists = await count_requests(admin, "LIST", CONFIG_MAPS)
            relay.cut()
            await create(admin, CONFIG_MAPS, "during")
            await create(admin, NODES, "new")
            await admin.delete(NODES, "test-old")
            await until(lambda: all(isinstance(each.error, ConnectionFailed) for each in (maps, nodes)))
            relay.is_up = True
            await until(lambda: maps.error is nodes.error is None and len(map_events + node_events) >= 5)
            assert map_events == ["ADDED before", "ADDED during"]
            assert node_events == ["ADDED old", "ADDED new", "DELETED old"]
            assert await count_requests(admin, "LIST", CONFIG_MAPS) == lists > 0
            assert await count_requests(admin, "LIST", NODES) == 0
        relay.cut()


async def test_a_withdrawn_right_is_the_informers_error(admin, monkeypatch):
    monkeypatch.setattr("knarr.client.informer._REPORT_FAILURE_SECONDS", 0)
    await allow(admin, PROXY_USER, SECRETS)
    client = FeedClient(admin.connection)
    client.share(FeedClient(admin.connection), [("Impersonate-User", PROXY_USER)])
    informer, events = recording(client, SECRETS)
    async with running(informer):
        await admin.call("DELETE", f"{RBAC}/clusterrolebindings/test-secrets")
        await create(admin, SECRETS, "hidden")
        await until(lambda: isinstance(informer.error, Forbidden))
    assert not events


async def test_a_feed_ends_at_the_heartbeat_after_its_token_is_revoked(admin, monkeypatch):
    monkeypatch.setattr("knarr.client.informer._REPORT_FAILURE_SECONDS", 0)
    await create(admin, SERVICE_ACCOUNTS, "reader")
    await allow(admin, "system:serviceaccount:default:test-reader", PODS)
    issued = await admin.create(SERVICE_ACCOUNTS, {"spec": {}}, "default", name="test-reader", subresource="token")
    connection = admin.connection.with_token(issued["status"]["token"])
    informer = Informer(FeedClient(connection), PODS, sink := ObjectSink())
    async with running(informer):
        await create(
            admin, PODS, "seen", spec={"containers": [{"name": "c", "image": "x"}], "serviceAccountName": "test-reader"}
        )
        await until(lambda: sink.objects)
        await admin.delete(SERVICE_ACCOUNTS, "test-reader", "default")
        await until(lambda: isinstance(informer.error, Unauthorized))


async def test_a_new_pod_does_not_get_what_the_node_cached_before_it_lost_its_right(admin):
    await create(admin, SERVICE_ACCOUNTS, "owner")
    await create(admin, CONFIG_MAPS, "used", data={"a": "1"})
    container = {"name": "c", "image": "x", "envFrom": [{"configMapRef": {"name": "test-used"}}]}
    spec = {"nodeName": "a", "containers": [container], "serviceAccountName": "test-owner"}
    await create(admin, PODS, "old", spec=spec)
    node = FeedClient(admin.connection)
    node.share(
        FeedClient(admin.connection), [("Impersonate-User", "system:node:a"), ("Impersonate-Group", "system:nodes")]
    )
    cache = ObjectCache(node, Mock(), Pools())

    async def data_for(uid):
        cache.use(uid, "default", {("ConfigMap", "test-used")})
        await cache.synced(uid)
        return cache.get(uid, "ConfigMap", "default", "test-used")["data"]["a"]

    assert await data_for("old") == "1"
    await admin.patch(CONFIG_MAPS, "test-used", {"data": {"a": "2"}}, "default")
    await until(lambda: cache.get("old", "ConfigMap", "default", "test-used")["data"]["a"] == "2")
    await admin.delete(PODS, "test-old", "default", grace_period=0)
    await admin.patch(CONFIG_MAPS, "test-used", {"data": {"a": "3"}}, "default")
    await until(lambda: any(each.informer.is_forbidden for each in cache._watched.values()))
    await create(admin, PODS, "new", spec=spec)
    assert await data_for("new") == "3"
    await cache.close()


async def test_the_proxy_continues_with_its_own_credentials_where_impersonation_has_ended(cluster, admin):
    await allow(admin, PROXY_USER, CONFIG_MAPS)
    connections = Connections(
        admin.connection, cluster.kubeconfig, Mock(lease=lambda same: same, requests=lambda same: same)
    )
    proxy = connections.proxy()
    informer, events = recording(proxy, CONFIG_MAPS, field_selector="metadata.name=test-shared")
    async with running(informer):
        await create(admin, CONFIG_MAPS, "shared")
        await admin.patch(CONFIG_MAPS, "test-shared", {"data": {"a": "1"}}, "default")
        await until(lambda: len(events) == 2)
        assert proxy.feed is connections.requests.feed
        await admin.call("DELETE", f"{RBAC}/clusterrolebindings/test-configmaps")
        await admin.delete(CONFIG_MAPS, "test-shared", "default")
        await until(lambda: len(events) >= 3)
    assert events == ["ADDED shared", "MODIFIED shared", "DELETED shared"] and not informer.failures
    assert proxy.feed is not connections.requests.feed
    await connections.close()


async def test_a_table_that_takes_several_pages_is_synced_only_when_it_is_whole(admin):
    names = {f"large-{number}" for number in range(3)}
    spec = {"clusterIP": "None", "ports": [{"name": f"p{port}", "port": port} for port in range(1, 700)]}
    for name in names:
        await create(admin, SERVICES, name, spec=spec)
    informer, events = recording(FeedClient(admin.connection), SERVICES, differences=True, paced=True)
    task = asyncio.create_task(informer.run())
    await informer.synced.wait()
    task.cancel()
    assert set(events) == {f"ADDED {name}" for name in names}


def test_an_object_that_the_master_has_omitted_is_removed_and_gets_an_event():
    record, put, remove = Mock(), Mock(), Mock()
    watch = Watch(Mock(), SERVICES, record, Latch(), put, remove, limit=CopyLimit(service_fields))
    metadata = b'{"name":"web","namespace":"shop","uid":"1","resourceVersion":"5"}'
    watch.sink.page(b'{"items":[{"metadata":%b,"spec":{},"omitted":true}]}' % metadata)
    remove.assert_called_once_with(("shop", "web"))
    assert record.call_args.args[0].message == TOO_LARGE and not put.called

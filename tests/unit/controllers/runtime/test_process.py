"""Goal: the controllers' process keeps its tokens valid, serves its metrics, and finds the server's kinds. Method:
fakes of the server, in skipped time."""

import asyncio
from datetime import UTC, datetime, timedelta
from unittest.mock import AsyncMock, Mock

import pytest
from knarr._core import View
from knarr.client.errors import ConnectionFailed, Forbidden, NotFound
from knarr.client.kubeconfig import Connection
from knarr.client.resources import NAMESPACES, PODS, SERVICE_ACCOUNTS
from knarr.controllers.runtime import credentials, main
from knarr.controllers.runtime.credentials import Credentials
from knarr.controllers.runtime.declare import META_PATHS
from knarr.controllers.runtime.metrics import Metrics, Responder, serve_socket
from knarr.controllers.runtime.plan import Write
from knarr.controllers.runtime.sources import CatalogSources, Source
from knarr.controllers.runtime.steps import write_to_step

from tests.support.jumping_clock import elapsed, on_jumping_clock
from tests.support.memory_api import MemoryApi

MISSING = NotFound(404, "NotFound", "missing")
NOW = datetime(2026, 1, 1, tzinfo=UTC)


class Accounts(MemoryApi):
    """Issues tokens for the ServiceAccounts that exist. An account cannot be created before its namespace."""

    def __init__(self, namespace="", *accounts):
        super().__init__()
        self.issued = []
        if namespace:
            self.put(NAMESPACES, namespace)
        for name in accounts:
            self.put(SERVICE_ACCOUNTS, name, namespace)

    async def create(self, resource, body, namespace="", *, name="", subresource=""):
        if namespace:
            await self.get(NAMESPACES, namespace)
        if subresource != "token":
            return await super().create(resource, body, namespace)
        await self.get(resource, name, namespace)
        self.issued.append(round(elapsed(), -1))
        return {"status": {"token": f"t{len(self.issued)}", "expirationTimestamp": "in an hour"}}


@pytest.fixture
def informer(monkeypatch):
    informer = Mock(return_value=Mock(run=lambda: asyncio.sleep(1e6)))
    monkeypatch.setattr(credentials, "Informer", informer)
    monkeypatch.setattr(credentials, "datetime", Mock(now=lambda _zone: NOW))
    monkeypatch.setattr(credentials, "parse_time", lambda _text: NOW + timedelta(hours=1))
    monkeypatch.setattr(credentials, "HttpClient", lambda given, **_: Mock(connection=given, close=AsyncMock()))
    return informer


@pytest.mark.parametrize("existing", [(), ("kube-system",), ("kube-system", "a")])
@on_jumping_clock
async def test_an_account_gets_one_client_and_is_created_if_it_is_missing(informer, existing):
    server = Accounts(*existing)
    subject = Credentials(Connection(("s",), headers=(("Impersonate-User", "admin"),)), server)
    client = await subject.client("a")
    assert await subject.client("a") is client and (client.connection.token, client.connection.headers) == ("t1", ())
    first, second = await asyncio.gather(subject.client("b"), subject.client("b"))
    assert first is second and (informer.call_count, len(server.issued)) == (1, 3)
    await subject.close()
    await asyncio.sleep(1)
    assert client.close.called and asyncio.all_tasks() == {asyncio.current_task()}
    assert await Credentials(Connection(("s",)), server, own_accounts=False).client("a") is server


@on_jumping_clock
async def test_a_token_is_renewed_before_it_expires_and_at_once_after_its_account_was_deleted(informer):
    server = Accounts("kube-system")
    subject = Credentials(Connection(("s",)), server)
    client = await subject.client("a")
    await asyncio.sleep(1000)
    subject._on_account(("kube-system", "a"), {})
    subject._on_account(("kube-system", "other"), None)
    await asyncio.sleep(2000)
    server.remove(SERVICE_ACCOUNTS, "a", "kube-system")
    server.failures[".*"] = ConnectionFailed("down")
    subject._on_account(("kube-system", "a"), None)
    await asyncio.sleep(18)
    server.failures.clear()
    await asyncio.sleep(100)
    assert (server.issued, client.set_token.call_args.args) == ([0, 2880, 3020], ("t3",))


@pytest.mark.parametrize(
    ("path", "cause", "status", "text"),
    [
        ("/healthz", "down", 200, "\r\n\r\nok"),
        ("/readyz", "down", 503, "\r\n\r\ndown"),
        ("/readyz", "", 200, "\r\n\r\nok"),
        ("/readyz", None, 200, 'workqueue_depth{name="c"} 0'),
        ("/metrics", "down", 200, 'knarr_controller_writes_total{controller="c"} 2'),
        ("/metrics", "", 200, 'workqueue_queue_duration_seconds_count{name="c"} 0'),
    ],
)
@on_jumping_clock
async def test_each_path_has_its_response(path, cause, status, text):
    metrics, writer = Metrics(), Mock(drain=AsyncMock())
    metrics.queue("c")
    metrics.of("c").writes = 2
    reader = Mock(readline=AsyncMock(return_value=f"GET {path} HTTP/1.1".encode()))
    await Responder(metrics, "p_", None if cause is None else AsyncMock(return_value=cause))(reader, writer)
    response = writer.write.call_args.args[0].decode()
    assert response.startswith(f"HTTP/1.1 {status} ") and text in response
    assert [call[0] for call in writer.mock_calls] == ["write", "drain", "close"]


async def test_the_socket_of_the_metrics_replaces_an_old_one_and_is_private(tmp_path, monkeypatch):
    server, path = AsyncMock(), tmp_path / "metrics"
    monkeypatch.setattr(asyncio, "start_unix_server", AsyncMock(return_value=server))
    await serve_socket(Metrics(), tmp_path / "absent/metrics")
    assert not server.mock_calls
    path.touch()
    await serve_socket(Metrics(), path)
    assert path.is_socket() and path.stat().st_mode & 0o777 == 0o600
    assert server.__aenter__.return_value.serve_forever.called


def test_the_controllers_start_again_with_each_new_configuration(monkeypatch):
    stop, served = asyncio.Event(), []

    async def serve(config, _stop):
        served.append(config)
        if len(served) == 3:
            stop.set()

    monkeypatch.setattr(main, "stop_on_signals", lambda: stop)
    monkeypatch.setattr(main, "serve", serve)
    main.run_until_outdated(lambda: (len(served), asyncio.sleep(0)))
    assert served == [0, 1, 2]


@pytest.mark.parametrize(
    ("write", "expected"),
    [
        (Write("create", PODS, "n", "p", {}, exists_ok=True), ("POST", "?fieldValidation=Strict", {}, "exists")),
        (Write("update", PODS, "n", "p", {}, exists_ok=True), ("PUT", "/p?fieldValidation=Strict", {}, "")),
        (Write("patch", PODS, "n", "p", b"", uid="u"), ("PATCH", "/p?fieldValidation=Strict", b"", "")),
        (
            Write("patch", PODS, "n", "p", {}, revision=2),
            ("PATCH", "/p?fieldValidation=Strict", {"metadata": {"resourceVersion": "2"}}, ""),
        ),
        (Write("absent", PODS, "n", "p", uid="u"), ("GET", "/p", None, "")),
        (Write("deletecollection", PODS, "n", missing_ok=True), ("DELETE", "", None, "missing")),
    ],
)
def test_a_write_becomes_one_request(write, expected):
    _, method, path, body, _, tolerated, _ = write_to_step(write, "c", is_strict=True)
    assert (method, path.removeprefix("/api/v1/namespaces/n/pods"), body, tolerated) == expected
    assert "?" not in write_to_step(write, "c", is_strict=False)[2]


@pytest.mark.parametrize("last", [b"", Forbidden(403, "", "")])
@on_jumping_clock
async def test_a_deferred_kind_is_watched_once_the_server_has_it(last):
    source = Source(Mock(request=AsyncMock(side_effect=[MISSING, MISSING, last])), PODS, View(list(META_PATHS)))
    source.informer = AsyncMock()
    await source.run_once_served()
    assert (elapsed(), source.informer.run.call_count) == (4, 1)


class Kinds(MemoryApi):
    """A server with the given verbs for each kind, and a catalog of it."""

    def __init__(self, **verbs):
        super().__init__()
        self.verbs = verbs
        self.unlistable = set()
        self.catalog_changes = []
        self.tasks = {}
        self.sources = CatalogSources(self, {}, self.on_new, self.on_gone, self.spawn, AsyncMock())

    def _discovery(self, is_core):
        entries = [
            {"resource": name, "responseKind": {"kind": name}, "verbs": v.split()} for name, v in self.verbs.items()
        ]
        return {"items": [{"versions": [{"version": "v1", "resources": entries}]}] if is_core else []}

    def on_new(self, source):
        self.catalog_changes.append((elapsed(), f"+{source.resource.plural}"))

    def on_gone(self, resource):
        self.catalog_changes.append((elapsed(), f"-{resource.plural}"))

    def spawn(self, source):
        what = "failed" if source.resource.plural in self.unlistable else "synced"
        asyncio.get_running_loop().call_later(1, source.informer._on_notification, what, "why")
        return self.tasks.setdefault(source.resource.plural, Mock(source=source))


@on_jumping_clock
async def test_the_catalog_follows_the_servers_kinds():
    all_verbs = "list watch delete deletecollection"
    server = Kinds(a=all_verbs, b="list watch delete", events=all_verbs, fixed="list watch", posted="create")
    server.failures[".*"] = ConnectionFailed("down")
    server.unlistable = {"b"}
    catalog, task = server.sources.catalog, asyncio.create_task(server.sources.run())
    await asyncio.sleep(0.5)
    assert (catalog.complete, len(catalog.failures), server.sources.synced.is_set()) == (False, 1, False)
    server.failures.clear()
    await server.sources.synced.wait()
    assert (catalog.complete, catalog.unlisted) == (False, ["b cannot be listed: why"])
    assert [each.plural for each in catalog.unseen] == ["events"]
    assert {each.plural for each in catalog.singly_deleted} == {"b", "fixed", "posted"}
    server.tasks["b"].source.informer.synced.set()
    await asyncio.sleep(10)
    del server.verbs["a"]
    await asyncio.sleep(100)
    assert (catalog.complete, list(catalog.former)) == (True, [("", "a")])
    await asyncio.sleep(600)
    task.cancel()
    assert (server.catalog_changes, catalog.former) == ([(2, "+a"), (4, "+b"), (34, "-a")], {})
    assert {name: each.cancel.called for name, each in server.tasks.items()} == {"a": True, "b": False}

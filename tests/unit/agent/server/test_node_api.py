"""Goal: the node listens where it is configured to, and follows its certificate. Method: the real `NodeApi` with
servers that open no socket."""

import asyncio
import os
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest
from knarr.agent import AgentConfig, AgentError
from knarr.agent.server import dispatch
from knarr.agent.server.dispatch import Bridge, NodeApi
from knarr.agent.server.handlers import Response, StreamResponse
from knarr.kits.shares import TENANT
from knarr.kits.tasks import TaskHealth

from tests.support.polling import until
from tests.unit.agent.server.test_serve import Call


async def settle():
    for _ in range(30):
        await asyncio.sleep(0)


class Host:
    def __init__(self, directory, monkeypatch):
        self.directory = directory
        self.servers, self.taken = {}, set()
        self.access, self.health = Mock(), TaskHealth(lambda: None)
        self.health_ports = SimpleNamespace(servers={}, apply=AsyncMock())
        self.open_health_ports = MagicMock()
        self.open_health_ports.return_value.__aenter__.return_value = self.health_ports
        self.api = None
        monkeypatch.setattr("knarr._core.NodeServer", self._server)
        monkeypatch.setattr("knarr.network.service_proxy.health.HealthPorts", self.open_health_ports)
        monkeypatch.setattr(dispatch, "PORT_RETRY_SECONDS", 0)
        monkeypatch.setattr(dispatch, "until_tick", lambda _seconds: 0)

    def _server(self, address, port, *_):
        def start():
            if address in self.taken:
                raise OSError("address in use")
            server.port = port

        server = self.servers[address] = Mock(port=0, start=Mock(side_effect=start))
        return server

    async def start(self, **settings):
        files = {name: self.directory / name for name in ("kubeconfig", "tls_cert", "tls_key", "client_ca")}
        config = AgentConfig(node_name="n", node_ip="", data_dir=self.directory, **files | settings)
        self.api = NodeApi(config, Mock(), self.access)
        self.api.start(self.health)
        await settle()

    def listening(self):
        return [address for address, server in self.servers.items() if server.port]


@pytest.fixture
async def host(tmp_path, monkeypatch):
    made = Host(tmp_path, monkeypatch)
    yield made
    await made.api.close()


@pytest.mark.parametrize(
    ("settings", "addresses"),
    [
        *(({name: None}, []) for name in ("tls_cert", "tls_key", "client_ca")),
        ({"port": 0}, []),
        ({"bind": "10.0.0.1"}, ["10.0.0.1"]),
        ({"bind": "10.0.0.1", "healthz_port": 1}, ["10.0.0.1", "127.0.0.1"]),
        *(({"bind": address, "healthz_port": 1}, [address]) for address in ("0.0.0.0", "::", "127.0.0.1")),
    ],
)
async def test_the_node_listens_where_it_is_told_to(host, settings, addresses):
    await host.start(**settings)
    assert host.listening() == addresses and host.open_health_ports.called == ("healthz_port" in settings)
    await host.api.close()
    assert [server.stop.call_count for server in host.servers.values()] == [1] * len(addresses)
    assert not [task for task in asyncio.all_tasks() if task.get_name().startswith("node-")]


async def test_a_taken_port_stops_the_agent_with_a_hint(host):
    host.taken.add("0.0.0.0")
    with pytest.raises(AgentError, match=r"address in use\nhint: .* other than 10250"):
        await host.start()


async def test_ports_on_loopback_are_opened_as_soon_as_they_are_free(host, caplog):
    host.taken.add("127.0.0.1")
    await host.start(bind="10.0.0.1", healthz_port=1)
    assert host.listening() == ["10.0.0.1"] and host.health_ports.apply.await_count > 1
    assert caplog.text.count("cannot reach the node on loopback") == 1 and not host.health.failures
    host.taken.clear()
    host.health_ports.servers[1] = "open"
    attempts = host.health_ports.apply.await_count
    await settle()
    assert host.listening() == ["10.0.0.1", "127.0.0.1"] and host.health_ports.apply.await_count == attempts
    host.open_health_ports.return_value.__aexit__.assert_not_called()


async def test_new_keys_and_revocations_reach_all_servers_and_end_cached_tokens(host):
    await host.start(bind="10.0.0.1", healthz_port=1)
    host.api.reload()
    host.api.revoke("host", 5)
    assert host.access.forget_tokens.call_count == 2
    for server in host.servers.values():
        server.reload_certificate.assert_called_once_with()
        server.revoke.assert_called_once_with("host", 5)


async def test_a_renewed_certificate_is_loaded_once_its_key_is_there(host, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(dispatch, "report_failure", failed := Mock())
    monkeypatch.setattr(dispatch, "report_healthy", healthy := Mock())
    await host.start()
    reload = host.servers["0.0.0.0"].reload_certificate
    reload.side_effect = [ValueError("another key"), OSError("no key"), None]
    assert not reload.called
    (tmp_path / "tls_cert").touch()
    os.utime(tmp_path / "tls_cert", (1, 1))
    await settle()
    assert (reload.call_count, failed.call_count, healthy.call_count) == (3, 2, 1)
    assert "could not load the renewed certificate" in caplog.text


async def served(call, handle, denial=None):
    bridge = Bridge(SimpleNamespace(handle=handle), Mock(check=AsyncMock(return_value=denial)))
    bridge.call(call)
    await settle()
    await until(lambda: not len(bridge._tasks))
    return call.log


async def test_a_failing_handler_still_answers_and_is_logged(caplog):
    assert await served(Call("/pods"), AsyncMock(side_effect=KeyError("bug"))) == [(500, b"Internal Server Error\n")]
    assert "bug" in caplog.text


async def test_neither_a_denied_nor_a_departed_client_reaches_the_handler():
    handle = AsyncMock(return_value=Response(200, "", b""))
    assert await served(Call("/pods"), handle, SimpleNamespace(code=403, message="no")) == [(403, b"no")]
    assert await served(Call("/pods", leave_after=0), handle) == []
    handle.assert_not_called()


@pytest.mark.parametrize("error", [OSError("the file is gone"), KeyError("bug")])
async def test_a_stream_works_for_its_namespace_and_ends_when_it_fails(error, caplog):
    tenants = []

    async def chunks():
        tenants.append(TENANT.get())
        raise error
        yield

    async def handle(*_, **__):
        tenants.append(TENANT.get())
        return StreamResponse("text/plain", chunks())

    call = Call("/containerLogs/ns/p/c")
    assert await served(call, handle) == [200] and call.ended.is_set() and tenants == ["ns", "ns"]
    assert ("task failed" in caplog.text) == isinstance(error, KeyError)

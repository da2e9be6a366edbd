"""Goal: an external load balancer learns which nodes have ready endpoints, as from kube-proxy. Method: requests to the
ports, with changing endpoints."""

import asyncio
import json
import socket

import pytest
from knarr.kits.system.load import SLOWDOWN_MAX
from knarr.network.family import IPV4, IPV6
from knarr.network.service_proxy.health import UPDATE_SECONDS_MAX, HealthPorts, count_local_endpoints, is_node_eligible
from knarr.network.service_proxy.metrics import SYNC
from knarr.network.services import Backends, Endpoint, Slice

KEY = ("d", "web")


async def ask(port: int, path: str = "/healthz") -> tuple[int, dict[str, str], str]:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(f"GET {path} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
    head, _, body = (await reader.read()).decode().partition("\r\n\r\n")
    writer.close()
    status, *lines = head.split("\r\n")
    return int(status.split()[1]), dict(line.split(": ", 1) for line in lines), body


def free_port() -> int:
    with socket.create_server(("", 0)) as taken:
        return int(taken.getsockname()[1])


async def test_a_port_says_how_many_endpoints_are_here() -> None:
    port = free_port()
    endpoints = (Endpoint("10.0.0.1", local=True), Endpoint("10.0.0.2"), Endpoint("10.0.0.3", ready=False, local=True))
    behind = Backends({"a": Slice("d", "a", "web", 4, (), endpoints)})
    async with HealthPorts() as health:
        await health.apply({port: (KEY, count_local_endpoints(behind))})
        code, headers, told = await ask(port)
        assert (code, headers["X-Load-Balancing-Endpoint-Weight"]) == (200, "1")
        assert json.loads(told) == {
            "service": {"namespace": "d", "name": "web"},
            "localEndpoints": 1,
            "serviceProxyHealthy": True,
        }
        await health.apply({port: (KEY, count_local_endpoints(Backends()))})
        assert (await ask(port))[0] == 503
        await health.apply({})
        with socket.create_server(("", port)):
            await health.apply({port: (KEY, {IPV4: 1})})
            assert not health.servers, "the port is in use"
        await health.apply({port: (KEY, {IPV4: 1})})
        assert (await ask(port))[0] == 200


def test_a_port_counts_the_endpoints_of_the_family_that_asks_if_the_service_has_it() -> None:
    health = HealthPorts(counts={1: (KEY, {IPV4: 2, IPV6: 0}), 2: (KEY, {IPV6: 1})})
    codes = [int(health._response(port, b"/", family).split()[1]) for port in (1, 2) for family in (IPV4, IPV6)]
    assert codes == [200, 503, 200, 200]


async def test_the_proxys_port_fails_when_updates_do_and_drains_a_node_that_will_be_deleted() -> None:
    port, now = free_port(), 0.0

    async def codes() -> list[int]:
        return [(await ask(port, path))[0] for path in ("/healthz?verbose", "/livez", "/")]

    async with HealthPorts(port, lambda: now) as health:
        await health.apply({})
        health.begin_update(is_node_eligible({}))
        assert await codes() == [200, 200, 404]
        now = UPDATE_SECONDS_MAX * SLOWDOWN_MAX
        health.begin_update(is_node_eligible({}))
        assert await codes() == [503, 503, 404]
        for node in (
            {"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}},
            {"spec": {"taints": [{"key": "ToBeDeletedByClusterAutoscaler"}]}},
        ):
            health.begin_update(is_node_eligible(node))
            await health.apply({})
            assert await codes() == [503, 200, 404]


async def test_the_status_port_is_on_loopback_and_opens_once_it_is_free() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        async with HealthPorts(status_port=port) as health:
            await health.apply({})
            assert not health.servers
            taken.close()
            await health.apply({})
            assert [each.getsockname() for each in health.servers[port].sockets] == [("127.0.0.1", port)]
            assert (await ask(port, "/proxyMode"))[::2] == (200, "nftables")
            assert (await ask(port, "/healthz"))[::2] == (200, "ok")
            SYNC.start("IPv4")
            assert "kubeproxy_sync_proxy_rules_duration_seconds_count" in (await ask(port, "/metrics"))[2]
            assert (await ask(port, "/configz"))[0] == 404


async def test_a_client_with_many_connections_loses_only_its_own(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("knarr.network.service_proxy.health.CONNECTIONS_MAX", 3)
    monkeypatch.setattr("knarr.network.service_proxy.health.REQUEST_SECONDS_MAX", None)
    async with HealthPorts(port := free_port()) as health, asyncio.timeout(120):
        await health.apply({})
        opened = [
            await asyncio.open_connection("127.0.0.1", port, local_addr=(f"127.0.0.{n}", 0)) for n in (1, 2, 2, 2)
        ]
        assert await opened[1][0].read() == b""
        opened.pop(1)[1].close()
        for reader, writer in opened:
            writer.write(b"GET /livez HTTP/1.1\r\n\r\n")
            assert (await reader.read()).startswith(b"HTTP/1.1 200")
            writer.close()

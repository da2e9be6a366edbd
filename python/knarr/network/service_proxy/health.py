"""Serves the proxy's health checks and metrics.

Port 10256 tells external load balancers whether to use this node at all. A Service that needs ready endpoints on this
node is checked at its `healthCheckNodePort`. Port 10249 serves the proxy's mode and metrics to the host's own programs.

Source: kube-proxy, `pkg/proxy/healthcheck/{proxy,service}_health.go` and `cmd/kube-proxy/app/server.go`.
"""

import asyncio
import json
import logging
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from http import HTTPStatus
from typing import Any

from knarr.kits import prometheus
from knarr.kits.system.load import stretch
from knarr.kits.text.timestamps import format_time
from knarr.network.family import IPV4, Family, family_of
from knarr.network.service_proxy import metrics
from knarr.network.services import Backends, Key

log = logging.getLogger("knarr.network")

PROXY_PORT = 10256
STATUS_PORT = 10249
"""This port listens only on loopback, because it has no authentication."""
REQUEST_SECONDS_MAX = 10.0
REQUEST_BYTES_MAX = 8192
CONNECTIONS_MAX = 512
"""The connection limit for all health ports together."""
UPDATE_SECONDS_MAX = 60.0
"""The proxy is unhealthy once an update of the kernel's table has been failing for this long."""
DELETION_TAINT = "ToBeDeletedByClusterAutoscaler"

EndpointCounts = dict[Family, int]


def is_node_eligible(node: Mapping[str, Any]) -> bool:
    """Whether the Node should get new connections: it is not about to be deleted."""
    taints = node.get("spec", {}).get("taints") or ()
    return not node.get("metadata", {}).get("deletionTimestamp") and all(t.get("key") != DELETION_TAINT for t in taints)


def count_local_endpoints(backends: Backends, families: Iterable[Family] = (IPV4,)) -> EndpointCounts:
    """How many ready endpoints of each family are on this node."""
    slices = [part for part in backends.slices.values() if not part.headless]
    addresses = {each.address for part in slices for each in part.endpoints if each.local and each.ready}
    return {family: len(family.select(addresses)) for family in families}


def _client_address(writer: asyncio.StreamWriter) -> str:
    return str((writer.get_extra_info("peername") or ("",))[0])


class ConnectionLimiter:
    """The open connections by client address. Above the limit, the busiest client's oldest connection is closed."""

    def __init__(self) -> None:
        self._open: dict[str, list[asyncio.StreamWriter]] = {}
        self._count = 0

    @contextmanager
    def counting(self, writer: asyncio.StreamWriter) -> Iterator[None]:
        client = _client_address(writer)
        self._open.setdefault(client, []).append(writer)
        self._count += 1
        if self._count > CONNECTIONS_MAX:
            busiest = max(self._open, key=lambda each: len(self._open[each]))
            self._close(busiest, self._open[busiest][0])
        try:
            yield
        finally:
            self._close(client, writer)

    def _close(self, client: str, writer: asyncio.StreamWriter) -> None:
        if writer in self._open.get(client, ()):
            self._open[client].remove(writer)
            self._count -= 1
            if not self._open[client]:
                del self._open[client]
            writer.transport.abort()


@dataclass(slots=True)
class HealthPorts:
    """One HTTP server for each port that is not 0. Closes them all on exit."""

    proxy_port: int = 0
    clock: Callable[[], float] = time.monotonic
    status_port: int = 0
    status_paths: tuple[bytes, ...] = (b"/healthz", b"/metrics", b"/proxyMode")
    counts: dict[int, tuple[Key, EndpointCounts]] = field(default_factory=dict)  # by port
    servers: dict[int, asyncio.Server] = field(default_factory=dict)
    refused: set[int] = field(default_factory=set)  # ports that could not be opened
    connections: ConnectionLimiter = field(default_factory=ConnectionLimiter)
    eligible: bool = True
    updating_since: float | None = None
    updated: str = ""

    async def __aenter__(self) -> HealthPorts:
        return self

    async def __aexit__(self, *_error: object) -> None:
        for server in self.servers.values():
            server.close()

    def begin_update(self, eligible: bool) -> None:
        """Record the start of a table update. A later call of `apply` marks the update as successful."""
        self.eligible = eligible
        if self.updating_since is None:
            self.updating_since = self.clock()

    async def apply(self, counts: dict[int, tuple[Key, EndpointCounts]]) -> None:
        """Serve health checks on the ports in `counts` and on the proxy's own port.

        If another program uses a port, the next call tries that port again.
        """
        self.counts, self.updating_since, self.updated = counts, None, _now()
        ports = {*counts, self.proxy_port, self.status_port} - {0}
        for port in self.servers.keys() - ports:
            self.servers.pop(port).close()
        self.refused &= ports
        for port in ports - self.servers.keys():
            host = "127.0.0.1" if port == self.status_port else None
            try:
                handler = partial(self._serve_connection, port)
                self.servers[port] = await asyncio.start_server(handler, host, port, limit=REQUEST_BYTES_MAX)
                self.refused.discard(port)
            except OSError as error:
                if port not in self.refused:
                    log.error("could not open a health check port: port=%d error=%s", port, error)
                self.refused.add(port)

    async def _serve_connection(self, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # The client may disconnect or send no request, and the Service may just have been deleted.
        failures = (OSError, EOFError, asyncio.LimitOverrunError, ValueError, KeyError)
        with self.connections.counting(writer), suppress(*failures):
            async with asyncio.timeout(REQUEST_SECONDS_MAX):
                _method, target, *_ = (await reader.readuntil(b"\r\n\r\n")).split(maxsplit=2)
                writer.write(self._response(port, target.partition(b"?")[0], family_of(_client_address(writer))))
                writer.close()
                await writer.wait_closed()

    def _response(self, port: int, path: bytes, family: Family) -> bytes:
        if port == self.status_port:
            return _status_response(path if path in self.status_paths else b"")
        healthy = self.updating_since is None or self.clock() - self.updating_since < stretch(UPDATE_SECONDS_MAX)
        if port != self.proxy_port:
            (namespace, name), counts = self.counts[port]
            # Fall back to the other family's count, because a load balancer may check an IPv6 Service at the node's
            # IPv4 address, or the reverse.
            endpoints = counts.get(family, max(counts.values()))
            service = {"namespace": namespace, "name": name}
            body = {"service": service, "localEndpoints": endpoints, "serviceProxyHealthy": healthy}
            return _encode_health(healthy and endpoints > 0, body, f"X-Load-Balancing-Endpoint-Weight: {endpoints}")
        body = {"lastUpdated": self.updated, "currentTime": _now(), "healthy": healthy}
        if path == b"/healthz":
            return _encode_health(healthy and self.eligible, body | {"nodeEligible": self.eligible})
        if path == b"/livez":
            return _encode_health(healthy, body)
        return _encode_text(HTTPStatus.NOT_FOUND, "application/json", "{}")


def _status_response(path: bytes) -> bytes:
    if path == b"/metrics":
        text = prometheus.render_text(each.family() for each in metrics.ALL)
        return _encode_text(HTTPStatus.OK, prometheus.CONTENT_TYPE, text)
    answer = {b"/proxyMode": "nftables", b"/healthz": "ok"}.get(path)
    status = HTTPStatus.OK if answer else HTTPStatus.NOT_FOUND
    return _encode_text(status, "text/plain; charset=utf-8", answer or "404 page not found\n")


def _now() -> str:
    return format_time(datetime.now(UTC))


def _encode_health(healthy: bool, content: Mapping[str, object], *headers: str) -> bytes:
    status = HTTPStatus.OK if healthy else HTTPStatus.SERVICE_UNAVAILABLE
    return _encode_text(status, "application/json", json.dumps(content, indent=4), *headers)


def _encode_text(status: HTTPStatus, content_type: str, text: str, *headers: str) -> bytes:
    body = text.encode()
    head = [
        f"HTTP/1.1 {status.value} {status.phrase}",
        f"Content-Type: {content_type}",
        "X-Content-Type-Options: nosniff",
        *headers,
        f"Content-Length: {len(body)}",
        "Connection: close",
    ]
    return "\r\n".join(head).encode() + b"\r\n\r\n" + body

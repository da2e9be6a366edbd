"""Tells external load balancers whether this node has ready endpoints of a Service (its `healthCheckNodePort`).

Source: kube-proxy 1.34, `pkg/proxy/healthcheck/service_health.go`.
"""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field

from knarr.network.services import Backends, Key, Service

log = logging.getLogger("knarr.network")

REQUEST_SECONDS_MAX = 10.0


def local_endpoints(services: Iterable[Service], backends: Mapping[Key, Backends]) -> dict[int, tuple[Key, int]]:
    """By port: the Service, and how many ready endpoints it has on this node."""
    counts = {}
    for service in services:
        if service.health_port:
            slices = backends.get(service.key, Backends()).slices.values()
            ready = {each.address for part in slices for each in part.endpoints if each.local and each.ready}
            counts[service.health_port] = service.key, len(ready)
    return counts


@dataclass(slots=True)
class HealthPorts:
    """One HTTP server for each port. Closes them all on exit."""

    counts: dict[int, tuple[Key, int]] = field(default_factory=dict)
    servers: dict[int, asyncio.Server] = field(default_factory=dict)
    refused: set[int] = field(default_factory=set)

    async def __aenter__(self) -> HealthPorts:
        return self

    async def __aexit__(self, *_error: object) -> None:
        for server in self.servers.values():
            server.close()

    async def apply(self, counts: dict[int, tuple[Key, int]]) -> None:
        """Answer on these ports and no others. A port that another program uses is tried again with the next call."""
        self.counts = counts
        for port in self.servers.keys() - counts.keys():
            self.servers.pop(port).close()
        self.refused &= counts.keys()
        for port in counts.keys() - self.servers.keys():
            try:
                self.servers[port] = await asyncio.start_server(self._serve(port), port=port)
                self.refused.discard(port)
            except OSError as error:
                if port not in self.refused:
                    log.error("health check port: %s", error, extra={"service": "/".join(counts[port][0])})
                self.refused.add(port)

    def _serve(self, port: int) -> Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]:
        async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            try:
                async with asyncio.timeout(REQUEST_SECONDS_MAX):
                    await reader.readuntil(b"\r\n\r\n")
                    writer.write(response(*self.counts[port]))
                    await writer.drain()
            except (OSError, TimeoutError, EOFError, asyncio.LimitOverrunError, KeyError):
                pass  # the client left, sent no request, or the Service has just gone
            finally:
                writer.close()

        return answer


def response(service: Key, endpoints: int) -> bytes:
    """200 if there is an endpoint, otherwise 503."""
    told = {
        "service": {"namespace": service[0], "name": service[1]},
        "localEndpoints": endpoints,
        "serviceProxyHealthy": True,
    }
    body = json.dumps(told, indent=4).encode()
    head = [
        "HTTP/1.1 " + ("200 OK" if endpoints else "503 Service Unavailable"),
        "Content-Type: application/json",
        "X-Content-Type-Options: nosniff",
        f"X-Load-Balancing-Endpoint-Weight: {endpoints}",
        f"Content-Length: {len(body)}",
        "Connection: close",
    ]
    return "\r\n".join(head).encode() + b"\r\n\r\n" + body

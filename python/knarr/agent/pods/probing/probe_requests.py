"""Requests to a container for probes and lifecycle hooks: HTTP GET, TCP connect, gRPC health."""

from __future__ import annotations

import asyncio
import re
import socket
import string
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cache, partial
from ipaddress import ip_address
from typing import Any, NamedTuple
from urllib.parse import quote

from ...pools import threads
from ...runtime import ExecResult

BODY_BYTES_MAX = 10 << 10
RESPONSE_BYTES_MAX = 128 << 10
"""The size limit of a response, including headers. The timeout is no bound, because the pod chooses it."""
REDIRECTS_MAX = 10
_lookups = threads(8, "probe-dns")
"""A separate pool for DNS lookups, which outlive their probes' timeouts and would fill asyncio's default pool."""

PLAIN_HTTP_ERROR = "http: server gave HTTP response to HTTPS client"


class ProbeResult(NamedTuple):
    ok: bool
    text: str = ""
    warning: bool = False
    answered: bool = False  # There was a response, with any status.


class _LimitedReader(asyncio.Protocol):
    """Wraps a connection's protocol, and aborts the connection after RESPONSE_BYTES_MAX bytes."""

    def __init__(self, transport: asyncio.Transport, protocol: asyncio.Protocol) -> None:
        self._transport, self._protocol, self._left = transport, protocol, RESPONSE_BYTES_MAX

    def data_received(self, data: bytes) -> None:
        if data := data[: self._left]:
            self._left -= len(data)
            self._protocol.data_received(data)
        if not self._left:
            self._transport.abort()

    def connection_lost(self, error: Exception | None) -> None:
        self._protocol.connection_lost(error)


def exec_output(result: ExecResult) -> str:
    return (result.stdout[:BODY_BYTES_MAX] + result.stderr[:BODY_BYTES_MAX])[:BODY_BYTES_MAX].decode(errors="replace")


def target_host(action: Mapping[str, Any], pod_ip: str) -> str:
    """Return the action's host or the pod's IP. Raises ValueError instead of probing the node's localhost."""
    if host := action.get("host") or pod_ip:
        return str(host)
    raise ValueError("the pod has no IP address")


def resolve_port(port: int | str, container: Mapping[str, Any]) -> int:
    """Resolve a port number or the name of a container port. Raises ValueError."""
    if isinstance(port, int):
        return port
    for known in container.get("ports") or ():
        if known.get("name") == port:
            return int(known["containerPort"])
    if port.isdecimal():
        return int(port)
    raise ValueError(f"couldn't find port: {port} in container")


async def resolve_host(host: str) -> list[str]:
    """The addresses of a probe's host. Raises OSError, ValueError."""
    try:
        return [str(ip_address(host))]
    except ValueError:
        found = await asyncio.get_running_loop().run_in_executor(
            _lookups, socket.getaddrinfo, host, None, socket.AF_UNSPEC, socket.SOCK_STREAM
        )
        return [str(address[0]) for *_, address in found]


def request_headers(action: Mapping[str, Any], agent: str) -> list[tuple[str, str]]:
    """Return the default headers and the action's, keeping repeats. An empty Accept or User-Agent is omitted."""
    given = [(header["name"], header.get("value") or "") for header in action.get("httpHeaders") or ()]
    named = {name.lower() for name, _ in given}
    defaults = [
        (name, value) for name, value in (("User-Agent", agent), ("Accept", "*/*")) if name.lower() not in named
    ]
    return defaults + [(name, value) for name, value in given if value or name.lower() not in ("accept", "user-agent")]


@cache
def _connector_factory() -> Callable[[], Any]:
    """Return a factory of connectors that limit the response size. Imports aiohttp at the first HTTP probe."""
    import aiohttp

    class Resolver(aiohttp.abc.AbstractResolver):
        async def resolve(self, host: str, port: int = 0, family: int = 0) -> list[Any]:
            found = {"hostname": host, "port": port, "family": family, "proto": 0, "flags": socket.AI_NUMERICHOST}
            return [found | {"host": address} for address in await resolve_host(host)]

        async def close(self) -> None:
            """There is nothing to close."""

    class Connector(aiohttp.TCPConnector):
        async def connect(self, *arguments: Any, **keywords: Any) -> aiohttp.connector.Connection:
            connection = await super().connect(*arguments, **keywords)
            if connection.transport is not None and connection.protocol is not None:
                connection.transport.set_protocol(_LimitedReader(connection.transport, connection.protocol))
            return connection

    return partial(Connector, force_close=True, ssl=False, resolver=Resolver())


async def http_get(action: Mapping[str, Any], host: str, port: int, seconds: float, agent: str) -> ProbeResult:
    """Send a GET, and succeed on status 200 to 399. Redirects are followed on the same host; a redirect to another
    host results in a warning."""
    import aiohttp
    from yarl import URL

    scheme = (action.get("scheme") or "HTTP").lower()
    shown = f"[{host}]" if ":" in host else host
    # Escape spaces and line breaks, which would end the request line.
    path = quote(action.get("path") or "/", safe=string.punctuation)
    text = f"{scheme}://{shown}:{port}{path if path.startswith('/') else '/' + path}"
    if not re.fullmatch(r"[\w.:-]+", host):
        return ProbeResult(False, f"invalid host {host!r}")
    headers = request_headers(action, agent)

    try:
        url = URL(text, encoded=True)
        async with (
            asyncio.timeout(seconds),
            aiohttp.ClientSession(
                connector=_connector_factory()(),
                auto_decompress=False,
                skip_auto_headers=("User-Agent", "Accept", "Accept-Encoding"),
            ) as session,
        ):
            for _ in range(REDIRECTS_MAX):
                async with session.get(url, headers=headers, allow_redirects=False) as response:
                    if response.status in (301, 302, 303, 307, 308) and "Location" in response.headers:
                        target = url.join(URL(response.headers["Location"], encoded=True))
                        if target.host == url.host:
                            url = target
                            continue
                        body = (await response.content.read(BODY_BYTES_MAX)).decode(errors="replace")
                        return ProbeResult(True, f"Probe terminated redirects, Response body: {body}", True)
                    if 200 <= response.status < 400:
                        return ProbeResult(True)
                    return ProbeResult(False, f"HTTP probe failed with statuscode: {response.status}", answered=True)
            return ProbeResult(False, f'Get "{text}": stopped after {REDIRECTS_MAX} redirects')
    except TimeoutError:
        reason = "context deadline exceeded (Client.Timeout exceeded while awaiting headers)"
    except aiohttp.ClientConnectorError as error:
        reason = f"dial tcp {shown}:{port}: connect: {(error.strerror or str(error)).lower()}"
        if isinstance(error.os_error, ConnectionRefusedError):
            reason = f"dial tcp {shown}:{port}: connect: connection refused"
        if "WRONG_VERSION_NUMBER" in str(error.os_error):
            reason = PLAIN_HTTP_ERROR
    except aiohttp.ServerDisconnectedError:
        reason = "EOF"
    except (aiohttp.ClientError, OSError, ValueError) as error:
        reason = str(error) or type(error).__name__
    return ProbeResult(False, f'Get "{text}": {reason}')


async def tcp_connect(host: str, port: int, seconds: float) -> ProbeResult:
    shown = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    try:
        async with asyncio.timeout(seconds):
            *others, last = await resolve_host(host)
            for address in others:
                with suppress(OSError):
                    return await _connect(address, port)
            return await _connect(last, port)
    except TimeoutError:
        return ProbeResult(False, f"dial tcp {shown}: i/o timeout")
    except ConnectionRefusedError:
        return ProbeResult(False, f"dial tcp {shown}: connect: connection refused")
    except OSError as error:
        return ProbeResult(False, f"dial tcp {shown}: {error.strerror or error}")


async def _connect(address: str, port: int) -> ProbeResult:
    _, writer = await asyncio.open_connection(address, port)
    writer.close()
    return ProbeResult(True)


async def grpc_health(host: str, port: int, service: str, seconds: float) -> ProbeResult:
    """Call grpc.health.v1.Health/Check. The probe succeeds if the response's status (field 1) is SERVING (1)."""
    import grpc
    import grpc.aio
    from google.protobuf.wrappers_pb2 import StringValue

    shown = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    request = StringValue(value=service).SerializeToString()  # encoded like HealthCheckRequest
    options = [("grpc.enable_http_proxy", 0), ("grpc.max_receive_message_length", RESPONSE_BYTES_MAX)]
    async with grpc.aio.insecure_channel(shown, options=options) as channel:
        check: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary("/grpc.health.v1.Health/Check")
        deadline = asyncio.get_running_loop().time() + seconds
        try:
            async with asyncio.timeout_at(deadline):  # a refused connection is tried again until then
                await channel.channel_ready()
        except TimeoutError:
            return ProbeResult(
                False, f'timeout: failed to connect service "{shown}" within {seconds:g}s: context deadline exceeded'
            )
        try:
            answer = await check(request, timeout=deadline - asyncio.get_running_loop().time())
        except grpc.aio.AioRpcError as error:
            if error.code() is grpc.StatusCode.UNIMPLEMENTED:
                return ProbeResult(
                    False, f"error: this server does not implement the grpc health protocol: {error.details()}"
                )
            if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
                return ProbeResult(False, f"timeout: health rpc did not complete within {seconds:g}s")
            return ProbeResult(False, f"error: health rpc probe failed: {error.details()}")
    if answer[:2] == b"\x08\x01":
        return ProbeResult(True, "service healthy")
    return ProbeResult(False, 'service unhealthy (responded with "NOT_SERVING")')

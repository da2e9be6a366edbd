"""Shared code for the requests of probes and lifecycle hooks, and the two simple probes: TCP and gRPC health."""

import asyncio
import os
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from ipaddress import ip_address
from typing import TYPE_CHECKING, Any, NamedTuple

lazy import grpc
lazy import grpc.aio
lazy from google.protobuf.wrappers_pb2 import Int32Value, StringValue

from knarr.kits.api_level import API_LEVEL

from ...pools import threads
from ...runtime import ExecResult
from .connection import RESPONSE_BYTES_MAX
from .timeouts import probe_timeout
lazy from ...runtime.grpc import to_runtime_error

if TYPE_CHECKING:
    from .. import v1

BODY_BYTES_MAX = 10 << 10
USER_AGENT = f"kube-probe/{API_LEVEL}"
_HEALTH_STATUSES = dict(enumerate(("UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN")))
_lookups = threads(8, "probe-dns")
"""A separate pool for DNS lookups, which outlive their probes' timeouts and would fill asyncio's default pool."""


class ProbeResult(NamedTuple):
    ok: bool
    text: str = ""
    warning: bool = False
    answered: bool = False  # There was a response, with any status.
    is_incomplete: bool = False  # The response's body was malformed, cut or late.


def exec_output(result: ExecResult) -> str:
    return (result.stdout[:BODY_BYTES_MAX] + result.stderr[:BODY_BYTES_MAX])[:BODY_BYTES_MAX].decode(errors="replace")


def target_host(action: v1.TCPSocketAction, pod_ip: str) -> str:
    """Return the action's host, or else the pod's IP.

    Raises ValueError if both are empty, because the probe would then go to the node's localhost.
    """
    if host := action.get("host") or pod_ip:
        return str(host)
    raise ValueError("the pod has no IP address")


def resolve_port(port: int | str, container: v1.Container) -> int:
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


def join_host_port(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def describe_os_error(error: OSError) -> str:
    if isinstance(error, socket.gaierror):
        return "no such host"
    return os.strerror(error.errno).lower() if error.errno else str(error) or "EOF"


async def connect[P: asyncio.Protocol](
    protocol: Callable[[], P], host: str, port: int, tls: ssl.SSLContext | None = None
) -> tuple[asyncio.Transport, P]:
    """Try a host's addresses in order, and return the first connection. Raises OSError, ValueError."""

    async def connect_to(address: str) -> tuple[asyncio.Transport, P]:
        loop = asyncio.get_running_loop()
        return await loop.create_connection(protocol, address, port, ssl=tls, server_hostname=host if tls else None)

    try:
        *others, last = await resolve_host(host)
        for address in others:
            with suppress(OSError):
                return await connect_to(address)
        return await connect_to(last)
    except ssl.SSLError:
        raise
    except OSError as error:
        step = f"lookup {host}" if isinstance(error, socket.gaierror) else "connect"
        raise OSError(f"dial tcp {join_host_port(host, port)}: {step}: {describe_os_error(error)}") from None


async def tcp_connect(host: str, port: int, seconds: float) -> ProbeResult:
    try:
        async with probe_timeout(seconds):
            transport, _ = await connect(asyncio.Protocol, host, port)
    except TimeoutError:
        return ProbeResult(False, f"dial tcp {join_host_port(host, port)}: i/o timeout")
    except OSError as error:
        return ProbeResult(False, str(error))
    transport.close()
    return ProbeResult(True)


async def grpc_health(host: str, port: int, service: str, seconds: float) -> ProbeResult:
    """Call grpc.health.v1.Health/Check. The probe succeeds if the response's status is SERVING."""
    address = join_host_port(host, port)
    options = [
        ("grpc.enable_http_proxy", 0),
        ("grpc.max_receive_message_length", RESPONSE_BYTES_MAX),
        ("grpc.primary_user_agent", USER_AGENT),
        ("grpc.use_local_subchannel_pool", 1),  # Otherwise a probe inherits the back-off of another one.
    ]
    late = f'timeout: failed to connect service "{address}" within {seconds:g}s: context deadline exceeded'
    async with grpc.aio.insecure_channel(address, options=options) as channel:
        # StringValue and Int32Value have the same wire format as HealthCheckRequest and HealthCheckResponse.
        check: Any = channel.unary_unary(
            "/grpc.health.v1.Health/Check", StringValue.SerializeToString, Int32Value.FromString
        )
        try:
            async with probe_timeout(seconds):
                await channel.channel_ready()  # A refused connection is tried again.
                late = f"timeout: health rpc did not complete within {seconds:g}s"
                answer = await check(StringValue(value=service))
        except TimeoutError:
            return ProbeResult(False, late)
        except grpc.aio.AioRpcError as error:
            if error.code() is grpc.StatusCode.UNIMPLEMENTED:
                text = "error: this server does not implement the grpc health protocol (grpc.health.v1.Health)"
                return ProbeResult(False, f"{text}: {error.details()}")
            return ProbeResult(False, f"error: health rpc probe failed: {to_runtime_error(error)}")
    if answer is None:
        return ProbeResult(False, "error: health rpc probe failed: the response cannot be decoded")
    status = _HEALTH_STATUSES.get(answer.value, answer.value)
    if status == "SERVING":
        return ProbeResult(True, "service healthy")
    return ProbeResult(False, f'service unhealthy (responded with "{status}")')

"""Passes the node server's requests from the core's threads to the agent's event loop, and returns the responses."""

import asyncio
import logging
from functools import partial
from pathlib import Path
from typing import Any

from knarr.kits.response_stream import CLIENT_CHECK_SECONDS, write_stream
from knarr.kits.shares import TENANT
from knarr.kits.tasks import TaskHealth, TaskSet, report_failure, report_healthy
from knarr.kits.ticks import until_tick
lazy from knarr._core import NodeServer
lazy from knarr.network.service_proxy.health import HealthPorts

from ..config import AgentConfig
from ..errors import AgentError
from .access import Access, UserInfo
from .handlers import Handlers, Response, StreamResponse, Upgrade
from .shares import StreamShares, pod_namespace, tenant_of

log = logging.getLogger(__name__)

CERTIFICATE_CHECK_SECONDS = 10.0
PORT_RETRY_SECONDS = 30.0
LOOPBACK = "127.0.0.1"
_TEXT = "text/plain; charset=utf-8"


class Bridge:
    """Serves requests in the event loop that created it. The core invokes `call` on any thread."""

    def __init__(self, handlers: Handlers, access: Access) -> None:
        self._handlers = handlers
        self._access = access
        self._loop = asyncio.get_running_loop()
        self._tasks = TaskSet("node-server")
        self._streams = StreamShares()

    def call(self, call: Any) -> None:
        self._loop.call_soon_threadsafe(self._spawn_handler, call)

    def _spawn_handler(self, call: Any) -> None:
        if not call.closed:
            self._tasks.spawn(self._serve(call), call.request.path)

    async def _serve(self, call: Any) -> None:
        response = None
        handling = asyncio.ensure_future(self._handle(call))
        try:
            while not (await asyncio.wait((handling,), timeout=CLIENT_CHECK_SECONDS))[0]:
                if call.closed:
                    return
            response = handling.result()
            await self._send(call, response)
        except Exception:
            # Respond explicitly. The failed task still references the call, so the call would stay open and the
            # client would hang.
            if response is None:
                call.respond(500, _TEXT, b"Internal Server Error\n")
            raise
        finally:
            handling.cancel()
            if not isinstance(response, Upgrade):  # An upgraded session continues in the core, which closes the call.
                self._streams.release(call)

    async def _handle(self, call: Any) -> Response | StreamResponse | Upgrade:
        request = call.request
        query: dict[str, list[str]] = {}
        for name, value in request.query:
            query.setdefault(name, []).append(value)
        user = UserInfo(request.user.name, tuple(request.user.groups))
        if (denied := await self._access.check(user, request.headers, request.method, request.path)) is not None:
            return Response(denied.code, _TEXT, denied.message.encode())
        if (namespace := pod_namespace(request.path)) and not self._streams.admit(namespace, call):
            return Response(429, _TEXT, b"the limit of logs and sessions for one namespace on this node is reached")
        TENANT.set(tenant_of(request.path, request.query))
        return await self._handlers.handle(request.method, request.path, query, body=request.body)

    async def _send(self, call: Any, response: Response | StreamResponse | Upgrade) -> None:
        match response:
            case Response(code, content_type, body):
                call.respond(code, content_type, body)
            case Upgrade(url):
                call.proxy(url)
            case StreamResponse(content_type, _):
                TENANT.set(tenant_of(call.request.path, call.request.query))
                call.begin(200, content_type)
                try:
                    await write_stream(call, response.chunks)
                except OSError as error:
                    log.info("a log ended early", extra={"error": error})
                finally:
                    call.end()

    async def close(self) -> None:
        await self._tasks.close()


def _mtime_ns(path: Path) -> int:
    """Return the file's modification time, or 0 if it cannot be read."""
    try:
        return path.stat().st_mtime_ns
    except OSError:
        return 0


class NodeApi:
    """The HTTPS server of the node. It starts only if a port and certificates are configured."""

    def __init__(self, config: AgentConfig, handlers: Handlers, access: Access) -> None:
        self._config = config
        self._access = access
        self._bridge = Bridge(handlers, access)
        self._servers: list[NodeServer] = []
        self._tasks = TaskSet("node-certificate")

    def start(self, health: TaskHealth | None = None) -> None:
        """Start listening. Raises AgentError if the port is taken or a file cannot be read."""
        config = self._config
        if not config.port or config.tls_cert is None or config.tls_key is None or config.client_ca is None:
            return
        files = (str(config.tls_cert), str(config.tls_key), str(config.client_ca))
        try:
            server = NodeServer(config.bind, config.port, *files, self._bridge.call)
            server.start()
        except (OSError, ValueError) as error:
            hint = f"if another kubelet or agent uses this address, choose a port other than {config.port}"
            raise AgentError(f"the node server cannot start: {error}", hint) from None
        self._servers.append(server)
        if config.healthz_port:
            self._tasks.supervise("healthz-port", self._serve_healthz, critical=False, health=health)
        if config.healthz_port and config.bind not in (LOOPBACK, "0.0.0.0", "::"):
            self._servers.append(local := NodeServer(LOOPBACK, config.port, *files, self._bridge.call))
            self._tasks.supervise("loopback-port", partial(self._listen, local), critical=False, health=health)
        renew = partial(self._watch_certificate, config.tls_cert)
        self._tasks.supervise("node-certificate", renew, critical=False, health=health)

    async def _listen(self, server: NodeServer) -> None:
        """Start the server on loopback as soon as its port is free. A second cluster may be using the port."""
        is_logged = False
        while not server.port:
            try:
                server.start()
            except OSError as error:
                if not is_logged:
                    log.warning("DaemonSets cannot reach the node on loopback", extra={"error": str(error)})
                is_logged = True
                await asyncio.sleep(PORT_RETRY_SECONDS)

    async def _serve_healthz(self) -> None:
        """Serve /healthz from the event loop, so that a hanging agent fails the check. Retries until the port is free,
        because a kubelet may be using it."""
        async with HealthPorts(status_port=self._config.healthz_port, status_paths=(b"/healthz",)) as ports:
            while not ports.servers:
                await ports.apply({})
                await asyncio.sleep(PORT_RETRY_SECONDS)
            await asyncio.Event().wait()

    def reload(self) -> None:
        """Reload the certificate and the client CA from their files. Raises OSError, ValueError."""
        self._access.forget_tokens()
        self._reload_certificate()

    def _reload_certificate(self) -> None:
        for server in self._servers:
            server.reload_certificate()

    def revoke(self, host: str, valid_from: int) -> None:
        """Reject the host's certificates from any join before `valid_from`."""
        self._access.forget_tokens()
        for server in self._servers:
            server.revoke(host, valid_from)

    async def _watch_certificate(self, certificate: Path) -> None:
        """Reload the certificate whenever its file changes."""
        loaded_mtime = _mtime_ns(certificate)
        while True:
            await asyncio.sleep(until_tick(CERTIFICATE_CHECK_SECONDS))
            if (now := _mtime_ns(certificate)) == loaded_mtime:
                continue
            try:
                self._reload_certificate()
                loaded_mtime = now
                report_healthy()
            except (OSError, ValueError) as error:  # The key may not be written yet, so the next check retries.
                log.warning("could not load the renewed certificate", extra={"error": error})
                report_failure(f"could not load the renewed certificate: {error}")

    async def close(self) -> None:
        await self._tasks.close()
        await asyncio.gather(*(asyncio.to_thread(server.stop) for server in self._servers))
        await self._bridge.close()

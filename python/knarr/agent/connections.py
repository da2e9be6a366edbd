"""The agent's two connections to the API server. Each costs a TLS handshake when the node moves to another master.

    lease     the Lease, and the forwarder's probes of the master
    requests  all other requests and watches

The Lease has its own connection so that a renewal never waits behind the statuses of many pods, or behind a large list.
Hollow nodes imitate all this (knarr.load.nodes).
"""

import asyncio
import logging
import random
import time
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from knarr.client import Connection, HttpClient, load_kubeconfig
from knarr.client.errors import ApiError, ConnectionFailed, Forbidden
from knarr.client.protocol import Object, Params

from .forwarder import Forwarder
from .pools import USER_AGENT, slots

log = logging.getLogger(__name__)

PROXY_USER = "system:kube-proxy"
PODS_WAIT_SECONDS_MAX = 30.0
"""How long other watches wait for their turn after a lost connection."""
TURN_FACTOR = 20
"""The other watches' turn comes at random, within this many times as long as the pod watch took to resume.

A master that has just got thousands of nodes is slow, and so gets their other watches gradually.
"""
NODES_PER_SECOND = 300
"""The pause is at most a second for this many nodes. In a small cluster, a slow master is not helped by it."""


class Connections:
    """The agent's clients. After a lost connection, the pod watch resumes first, so that new pods start early."""

    def __init__(
        self, connection: Connection, proxy_kubeconfig: Path | None, forwarder: Forwarder | None = None
    ) -> None:
        self._pods_resumed = resumed = asyncio.Event()
        resumed.set()
        self.lease = _AgentClient(connection, resumed)
        self.requests = _FairClient(connection, resumed, share=64)
        self.own = _AgentClient(connection, resumed)
        self.pods = _PodWatchClient(connection, resumed)
        self.objects = _FairClient(connection, resumed, share=8)
        for client in (self.own, self.pods, self.objects):
            client.transport = self.requests.transport
        self._proxy_kubeconfig = proxy_kubeconfig
        self._proxy: HttpClient | None = None
        self._is_cluster_host = forwarder is not None
        if forwarder is not None:
            forwarder.share_connection(self.lease.transport)

    def proxy(self) -> HttpClient:
        """The service proxy's client, or the node's if the proxy has no credentials. Raises ConfigError."""
        if self._proxy is None and self._proxy_kubeconfig is not None:
            connection = load_kubeconfig(self._proxy_kubeconfig)
            if self._is_cluster_host:
                self._proxy = _ProxyClient(connection, self._pods_resumed, self.requests)
            else:  # The kubeconfig may name any user and any server, so the proxy needs its own connection.
                self._proxy = _AgentClient(connection, self._pods_resumed)
        return self._proxy or self.requests

    def notice_pod(self, pod: Object | None) -> None:
        """Handle an event of the pod watch. If the pod is new, resume the other watches at once. Otherwise the pod
        would wait for its NetworkPolicies, and get its variables from outdated ConfigMaps and Secrets."""
        if pod is not None and not (pod.get("status") or {}).get("startTime"):
            self._pods_resumed.set()

    async def close(self) -> None:
        for client in filter(None, (self.lease, self.requests, self._proxy)):
            await client.close()


class _AgentClient(HttpClient):
    def __init__(self, connection: Connection, pods_resumed: asyncio.Event) -> None:
        super().__init__(connection, user_agent=USER_AGENT)
        self._pods_resumed = pods_resumed

    async def stream(
        self,
        path: str,
        *,
        params: Params | None = None,
        accept: str = "application/json",
        on_open: Callable[[], object] = lambda: None,
    ) -> AsyncIterator[bytes]:
        def opened() -> None:
            self._on_response(time.monotonic() - asked)
            on_open()

        # Leave the watch's timeout to the server, which chooses 30 to 60 minutes. No short timeout is needed, because
        # a dead watch is detected when its bookmarks stop.
        params = {key: value for key, value in (params or {}).items() if key != "timeoutSeconds"}
        await self._wait_for_turn()
        asked = time.monotonic()
        try:
            async for chunk in super().stream(path, params=params, accept=accept, on_open=opened):
                yield chunk
                del chunk  # Free the chunk while the watch is idle.
        except ConnectionFailed:
            self._on_connection_lost()
            raise
        except ApiError:
            self._on_response(time.monotonic() - asked)
            raise

    async def _wait_for_turn(self) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(PODS_WAIT_SECONDS_MAX):
                await self._pods_resumed.wait()

    def _on_response(self, seconds: float) -> None:
        """Called when the server has accepted or refused a stream. seconds: how long the server took to respond."""

    def _on_connection_lost(self) -> None:
        """Called when a stream breaks, or no server responds."""


class _PodWatchClient(_AgentClient):
    def __init__(self, connection: Connection, pods_resumed: asyncio.Event) -> None:
        super().__init__(connection, pods_resumed)
        self.count_nodes: Callable[[], int] = lambda: 0
        self._turn: asyncio.TimerHandle | None = None

    async def _wait_for_turn(self) -> None:
        """Return at once, because the pod watch does not wait for any other watch."""

    def _on_response(self, seconds: float) -> None:
        if self._turn is None and not self._pods_resumed.is_set():
            longest = min(TURN_FACTOR * seconds, self.count_nodes() / NODES_PER_SECOND, PODS_WAIT_SECONDS_MAX)
            self._turn = asyncio.get_running_loop().call_later(random.uniform(0, longest), self._pods_resumed.set)

    def _on_connection_lost(self) -> None:
        if self._turn is not None:
            self._turn.cancel()
            self._turn = None
        self._pods_resumed.clear()


class _FairClient(_AgentClient):
    """Limits each namespace's concurrent requests, such as status updates, token requests and reads.

    A node may have 500 requests in progress, and one namespace must not use them all.
    share: one namespace's limit of concurrent requests, excluding watches.
    """

    def __init__(self, connection: Connection, pods_resumed: asyncio.Event, share: int) -> None:
        super().__init__(connection, pods_resumed)
        self._slots = slots(share)

    async def call(self, *arguments: Any, **keywords: Any) -> Object:
        async with self._slots.hold():
            return await super().call(*arguments, **keywords)

    async def request(self, *arguments: Any, **keywords: Any) -> bytes:
        async with self._slots.hold():
            return await super().request(*arguments, **keywords)


class _ProxyClient(_AgentClient):
    """Impersonates the service proxy's user on the node's connection. The cluster's roles may forbid that.
    After a refusal, this client switches to the proxy's own credentials, which need a third connection."""

    def __init__(self, connection: Connection, pods_resumed: asyncio.Event, node: HttpClient) -> None:
        super().__init__(connection, pods_resumed)
        self._separate = self.transport
        self.transport = node.transport.with_headers([("Impersonate-User", PROXY_USER)])

    async def stream(self, path: str, **options: Any) -> AsyncIterator[bytes]:
        while True:
            was_separate = self.transport is self._separate
            try:
                async for chunk in super().stream(path, **options):
                    yield chunk
                    del chunk  # Free the chunk while the watch is idle.
            except Forbidden as error:  # The refusal comes before the first chunk, so a retry repeats nothing.
                if was_separate:
                    raise
                self._stop_impersonating(error)
            else:
                return

    async def _send(self, *arguments: Any, **options: Any) -> Any:
        if self.transport is not self._separate:
            try:
                return await super()._send(*arguments, **options)
            except Forbidden as error:
                self._stop_impersonating(error)
        return await super()._send(*arguments, **options)

    def _stop_impersonating(self, error: Forbidden) -> None:
        if self.transport is not self._separate:
            log.info("the service proxy uses a connection of its own", extra={"reason": error})
            self.transport = self._separate

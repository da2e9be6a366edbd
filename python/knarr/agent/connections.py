"""The agent's two connections. On a cluster's host they lead to two masters, which the forwarder chooses.

    lease     the Lease, at the standby master
    requests  all other requests, and the feed, which carries all watches, at the primary master

The Lease has its own connection so that a renewal never waits behind the statuses of many pods, or behind a large list.
Hollow nodes imitate all this (knarr.load.nodes).
"""

import logging
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

from knarr.client import Connection, HttpClient, load_kubeconfig
from knarr.client.errors import Forbidden
from knarr.client.feed import FeedClient
from knarr.client.protocol import Object

from .forwarder import Forwarder
from .pools import USER_AGENT, slots

log = logging.getLogger(__name__)

PROXY_USER = "system:kube-proxy"


class Connections:
    """The agent's clients. All but `lease` share one connection and one feed."""

    def __init__(
        self, connection: Connection, proxy_kubeconfig: Path | None, forwarder: Forwarder | None = None
    ) -> None:
        self.lease = HttpClient(connection, user_agent=USER_AGENT)
        self.requests = _FairClient(connection, share=64)
        if forwarder is not None:
            self.lease.transport = forwarder.lease(self.lease.transport)
            self.requests.transport = forwarder.requests(self.requests.transport)
        self.own = FeedClient(connection, user_agent=USER_AGENT)
        self.objects = _FairClient(connection, share=8)
        for client in (self.own, self.objects):
            client.share(self.requests)
        self._proxy_kubeconfig = proxy_kubeconfig
        self._proxy: HttpClient | None = None
        self._is_cluster_host = forwarder is not None

    def proxy(self) -> HttpClient:
        """The service proxy's client, or the node's if the proxy has no credentials. Raises ConfigError."""
        if self._proxy is None and self._proxy_kubeconfig is not None:
            connection = load_kubeconfig(self._proxy_kubeconfig)
            if self._is_cluster_host:
                self._proxy = _ProxyClient(connection, self.requests)
            else:  # The kubeconfig may name any user and any server, so the proxy needs its own connection.
                self._proxy = FeedClient(connection, user_agent=USER_AGENT)
        return self._proxy or self.requests

    async def close(self) -> None:
        for client in filter(None, (self.lease, self.requests, self._proxy)):
            await client.close()


class _FairClient(FeedClient):
    """Limits each namespace's concurrent requests, such as status updates, token requests and reads.

    A node may have 500 requests in progress, and one namespace must not use them all.
    share: one namespace's limit of concurrent requests, excluding watches.
    """

    def __init__(self, connection: Connection, share: int) -> None:
        super().__init__(connection, user_agent=USER_AGENT)
        self._slots = slots(share)

    async def call(self, *arguments: Any, **keywords: Any) -> Object:
        async with self._slots.hold():
            return await super().call(*arguments, **keywords)

    async def request(self, *arguments: Any, **keywords: Any) -> bytes:
        async with self._slots.hold():
            return await super().request(*arguments, **keywords)


class _ProxyClient(FeedClient):
    """Impersonates the service proxy's user on the node's connection and feed. The cluster's roles may forbid that.
    After a refusal, this client switches to the proxy's own credentials, which need a third connection."""

    def __init__(self, connection: Connection, node: FeedClient) -> None:
        super().__init__(connection, user_agent=USER_AGENT)
        self._separate = FeedClient(connection, user_agent=USER_AGENT)
        self._is_impersonating = True
        self.share(node, [("Impersonate-User", PROXY_USER)])

    async def _read(self, *arguments: Any) -> AsyncIterator[bytes]:
        was_impersonating = self._is_impersonating
        try:
            async for chunk in super()._read(*arguments):
                yield chunk
                del chunk  # Free the chunk while the watch is idle.
        except Forbidden as error:
            if not was_impersonating:
                raise
            self._stop_impersonating(error)  # The watch ends, and the informer resumes it where it has got to.

    async def _send(self, *arguments: Any, **options: Any) -> Any:
        if self._is_impersonating:
            try:
                return await super()._send(*arguments, **options)
            except Forbidden as error:
                self._stop_impersonating(error)
        return await super()._send(*arguments, **options)

    def _stop_impersonating(self, error: Forbidden) -> None:
        if self._is_impersonating:
            log.info("the service proxy uses a connection of its own", extra={"reason": error})
            self._is_impersonating = False
            self.share(self._separate)

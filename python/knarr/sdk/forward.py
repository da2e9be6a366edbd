"""Forwards a local port to a pod, for the duration of a `with` block."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from knarr.client.http import HttpClient
from knarr.sdk.kinds import Target


class Forward:
    """`port` is the local port on 127.0.0.1, once it has started."""

    def __init__(self, http: HttpClient, target: Callable[[], Awaitable[Target]], port: int, local_port: int) -> None:
        self._http = http
        self._target = target
        self.remote_port = port
        self._local = local_port
        self._listener: Any = None
        self.port = 0

    async def __aenter__(self) -> int:
        found = await self._target()
        path = f"{found.resource.path(found.namespace, found.name, 'portforward')}?ports={self.remote_port}"
        self._listener = await self._http.wire.do(self._http.transport.forward, path, self._local)
        port: int = self._listener.port
        self.port = port
        return port

    async def __aexit__(self, *exc: object) -> None:
        self._listener.close()

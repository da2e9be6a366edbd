"""Forwards a local port to a pod, for the duration of a `with` block."""

from collections.abc import Awaitable, Callable

from knarr.client.containers.forward import Forwarder, check_access, listen
from knarr.client.errors import ConnectionFailed
from knarr.client.http import HttpClient
from knarr.sdk.kinds import Target


class Forward:
    """A port forward to a pod. Once started, `port` is the local port on 127.0.0.1."""

    def __init__(self, http: HttpClient, target: Callable[[], Awaitable[Target]], port: int, local_port: int) -> None:
        self._http = http
        self._target = target
        self.remote_port = port
        self._local = local_port
        self.port = 0

    async def __aenter__(self) -> int:
        found = await self._target()
        path = found.resource.path(found.namespace, found.name, "portforward")
        await check_access(self._http, path)
        try:
            listener = listen("127.0.0.1", self._local)
        except OSError as error:
            raise ConnectionFailed(f"127.0.0.1:{self._local} cannot be opened: {error}") from None
        self.port = int(listener.getsockname()[1])
        self._forwarder = Forwarder(self._http.blocking(), path, self.remote_port, listener)
        return self.port

    async def __aexit__(self, *exc: object) -> None:
        self._forwarder.close()

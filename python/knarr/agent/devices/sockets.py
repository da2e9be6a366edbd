"""Serves the two files named `kubelet.sock`.

Most nodes never get a client, and a gRPC server costs memory. So the agent only listens. The first connection starts a
server on a private socket, and all connections are relayed to it.
"""

import asyncio
import socket
from contextlib import AsyncExitStack, closing, suppress
from pathlib import Path
from typing import Literal

from knarr.kits.system.paths import short_socket_path
from knarr.kits.system.presence import is_socket
from knarr.kits.system.unix_server import start_unix_server
from knarr.kits.tasks import TaskSet, report_healthy
from knarr.kits.ticks import until_tick

from .manager import DeviceManager, LazyClaims
lazy from .services import PodResources, registration, serving

CHECK_SECONDS = 10.0
CHUNK_BYTES = 64 << 10

SocketName = Literal["device-plugins", "pod-resources"]


class KubeletSocket:
    def __init__(
        self, name: SocketName, root: Path, private_dir: Path, manager: DeviceManager, claims: LazyClaims | None = None
    ) -> None:
        self._claims = claims
        self._path, self._private = root / name / "kubelet.sock", private_dir / f"{name}.sock"
        self._manager, self._is_for_plugins = manager, name == "device-plugins"
        self._stack, self._relays, self._starting = AsyncExitStack(), TaskSet(name), asyncio.Lock()
        self._server_address = ""

    async def run(self) -> None:
        """Serve until cancelled. If somebody deletes the socket, create it again."""
        try:
            while True:
                with closing(await self._listen()):
                    report_healthy()
                    await self._wait_for_deletion()
        finally:
            await self._relays.close()
            await self._stack.aclose()
            self._server_address = ""
            self._path.unlink(missing_ok=True)

    async def _wait_for_deletion(self) -> None:
        while True:
            await asyncio.sleep(until_tick(CHECK_SECONDS))
            if not is_socket(self._path):
                return

    async def _listen(self) -> asyncio.Server:
        self._path.parent.mkdir(0o750, parents=True, exist_ok=True)
        self._path.unlink(missing_ok=True)
        if self._is_for_plugins:
            # Delete the plugins' sockets, which makes some plugins register again. The other plugins register again
            # when kubelet.sock is created.
            for path in filter(is_socket, self._path.parent.iterdir()):
                path.unlink(missing_ok=True)
        with socket.socket(socket.AF_UNIX) as listener, short_socket_path(self._path) as address:
            listener.bind(address)
            self._path.chmod(0o600)
            return await start_unix_server(self._on_connection, listener.dup())

    def _on_connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._relays.spawn(self._relay(reader, writer))

    async def _relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            async with self._starting:
                self._server_address = self._server_address or await self._start_server()
            responses, requests = await asyncio.open_unix_connection(self._server_address)
            await asyncio.gather(_copy(reader, requests), _copy(responses, writer))

    async def _start_server(self) -> str:
        if self._is_for_plugins:
            services = registration(self._manager, self._path.parent)
        else:
            services = PodResources(self._manager, self._claims).services()
        address = self._stack.enter_context(short_socket_path(self._private))
        await self._stack.enter_async_context(serving(address, services))
        return address


async def _copy(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
    with closing(target), suppress(ConnectionError):
        while (chunk := await source.read(CHUNK_BYTES)) and not target.is_closing():
            target.write(chunk)
            await target.drain()

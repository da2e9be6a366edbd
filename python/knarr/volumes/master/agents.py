"""Runs jobs on a node's agent, and opens the channels that a job asks for. Protocol: volumes/node/jobs/job.py."""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import Final, NamedTuple, cast

from knarr.apiserver.usage import agent_address
from knarr.client.protocol import Object
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.kits.crypto.tls import client_context
from knarr.kits.objects import name_of
lazy from knarr.volumes.node.jobs import messages

# A job sends a line every five seconds. After this much silence, the job is started again.
SILENCE_SECONDS_MAX: Final = 120.0
BUFFER_BYTES: Final = 1 << 20


class NodeUnreachable(Exception):
    """The agent did not respond, or went away in the middle of a job. Whether the job has ended is unknown."""


class Channel(NamedTuple):
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter


ProgressHandler = Callable[[str], None]
ChannelHandler = Callable[[str, Channel], Awaitable[None]]
"""Serves a channel that a job has asked for under some key. If it raises, the job is ended."""


class Agent:
    """Each public method runs the job of the same name in volumes/node/jobs, and raises Refusal and NodeUnreachable."""

    def __init__(self, config: Config, node: Object) -> None:
        self.name = name_of(node)
        self._address = agent_address(node)
        pki = config.paths.pki
        self._tls = client_context(ca_file=str(pki / "ca.crt"))
        self._tls.load_cert_chain(pki / "admin.crt", pki / "admin.key")

    async def back_up(
        self, request: messages.BackupRequest, on_progress: ProgressHandler, on_channel: ChannelHandler
    ) -> messages.BackupOutcome:
        return cast("messages.BackupOutcome", await self._run("backup", request, on_progress, on_channel))

    async def fetch(
        self, request: messages.FetchRequest, on_progress: ProgressHandler, on_channel: ChannelHandler
    ) -> None:
        await self._run("fetch", request, on_progress, on_channel)

    async def sparse(self) -> messages.SparseResult:
        return cast("messages.SparseResult", await self._run("sparse", {}))

    async def send(self, request: messages.SendRequest, on_channel: ChannelHandler) -> None:
        await self._run("send", request, None, on_channel, drain=True)

    async def receive(
        self, request: messages.ReceiveRequest, on_progress: ProgressHandler, on_channel: ChannelHandler
    ) -> None:
        await self._run("receive", request, on_progress, on_channel)

    async def prepare(self, request: messages.PrepareRequest) -> messages.Measurement:
        return cast("messages.Measurement", await self._run("prepare", request))

    async def find_backdated(self, request: messages.BackdatedRequest) -> messages.BackdatedTimes:
        return cast("messages.BackdatedTimes", await self._run("backdated", request))

    async def users(self, request: messages.UsersRequest) -> messages.UsersResult:
        return cast("messages.UsersResult", await self._run("users", request))

    async def hold(self, request: messages.HoldRequest) -> messages.HoldResult:
        return cast("messages.HoldResult", await self._run("hold", request))

    async def release(self, request: messages.ReleaseVolumeRequest) -> None:
        await self._run("release", request)

    async def retire(self, request: messages.RetireRequest) -> messages.RetireResult:
        return cast("messages.RetireResult", await self._run("retire", request))

    async def install(self, request: messages.InstallRequest) -> messages.InstallResult:
        return cast("messages.InstallResult", await self._run("install", request))

    async def purge(self, request: messages.PurgeRequest) -> messages.PurgeResult:
        return cast("messages.PurgeResult", await self._run("purge", request))

    async def _run(
        self,
        job: str,
        request: object,
        on_progress: ProgressHandler | None = None,
        on_channel: ChannelHandler | None = None,
        drain: bool = False,
    ) -> object:
        """Run a job, and return its result. With `drain`, keep serving the job's channels until they close, because
        data may still be in transit when the job ends. Raises Refusal, NodeUnreachable."""
        body = json.dumps(request).encode()
        # With HTTP/1.0, the response is not cut into chunks.
        head = f"POST /volumeJobs/{job} HTTP/1.0\r\nHost: node\r\nContent-Length: {len(body)}\r\n\r\n"
        channels: list[asyncio.Task[None]] = []
        try:
            async with asyncio.TaskGroup() as group, self._connect(head.encode() + body, 200) as (reader, _):
                while not (message := await self._read_message(reader)).keys() & {"result", "error"}:
                    if "progress" in message and on_progress is not None:
                        on_progress(message["progress"])
                    elif "connect" in message and on_channel is not None:
                        channels.append(group.create_task(self._serve(message["connect"], message["key"], on_channel)))
                for channel in () if drain and "result" in message else channels:
                    channel.cancel()
        except BaseExceptionGroup as failures:
            raise failures.exceptions[0] from None
        if "error" in message:
            raise Refusal(message["error"], message["hint"])
        return message["result"]

    async def _read_message(self, reader: asyncio.StreamReader) -> messages.Message:
        try:
            async with asyncio.timeout(SILENCE_SECONDS_MAX):
                return cast("messages.Message", json.loads(await reader.readuntil(b"\n")))
        except (OSError, asyncio.IncompleteReadError) as error:
            raise self._unreachable(error) from None

    async def _serve(self, secret: str, key: str, on_channel: ChannelHandler) -> None:
        upgrade = "Connection: Upgrade\r\nUpgrade: knarr-channel"
        head = f"GET /volumeJobs/channels/{secret} HTTP/1.1\r\nHost: node\r\n{upgrade}\r\n\r\n"
        with suppress(LookupError):  # The program that wanted the channel has ended meanwhile.
            async with self._connect(head.encode(), 101) as channel:
                await on_channel(key, channel)

    @asynccontextmanager
    async def _connect(self, request: bytes, expected: int) -> AsyncIterator[Channel]:
        writer = None
        try:
            try:
                async with asyncio.timeout(SILENCE_SECONDS_MAX):
                    reader, writer = await asyncio.open_connection(*self._address, ssl=self._tls, limit=BUFFER_BYTES)
                    writer.write(request)
                    code = int((await reader.readuntil(b"\r\n\r\n")).split()[1])
            except (OSError, asyncio.IncompleteReadError) as error:
                raise self._unreachable(error) from None
            if code != expected and expected == 101:
                raise LookupError(code)
            if code != expected:
                raise Refusal(f"node {self.name} refuses the request with status {code}", "see its agent's log")
            yield Channel(reader, writer)
        finally:
            if writer is not None:
                writer.close()

    def _unreachable(self, error: Exception) -> NodeUnreachable:
        why = "the connection ended" if isinstance(error, asyncio.IncompleteReadError) else str(error) or "timeout"
        return NodeUnreachable(f"the agent of node {self.name} does not respond ({why})")


async def join_channels(first: Channel, second: Channel) -> None:
    """Copy in both directions, until one side ends."""

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):  # The jobs on both sides notice a broken connection.
            while piece := await reader.read(BUFFER_BYTES):
                writer.write(piece)
                await writer.drain()
        writer.close()

    await asyncio.gather(copy(first.reader, second.writer), copy(second.reader, first.writer))

"""Containers and their processes.

The output of a process goes through named pipes, which containerd's shim opens by their paths.
"""

import asyncio
import inspect
import json
import os
import shutil
import signal
import tempfile
import uuid
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from google.protobuf import any_pb2

from knarr._arguments import check_mapping, check_text, read_list, wrong_shape
from knarr.kits.tasks import TaskSet

from . import spec
from .api import containers_pb2
from .connection import Connection
from .errors import Error, NotFound
from .images import Image

RUNTIME = "io.containerd.runc.v2"
STREAM_BYTES_MAX = 1 << 20
"""How much output is buffered before the process blocks on writing."""


class Pipes:
    """Named pipes for a process: stdout and stderr to read from, and stdin for input that is known in advance."""

    def __init__(self, stdin: bytes | None) -> None:
        if not isinstance(stdin, (bytes, bytearray, memoryview, type(None))):
            raise wrong_shape("stdin", "bytes", stdin)
        self._folder = Path(tempfile.mkdtemp(prefix="knarr-"))
        self._stdin = stdin
        self.paths: dict[str, Any] = {name: str(self._folder / name) for name in ("stdout", "stderr")}
        if stdin is not None:
            self.paths["stdin"] = str(self._folder / "stdin")
        for path in self.paths.values():
            os.mkfifo(path, 0o600)
        self._transports: list[asyncio.ReadTransport] = []

    async def open(self, name: str) -> asyncio.StreamReader:
        """Open the stdout or stderr pipe for reading."""
        reader = asyncio.StreamReader(STREAM_BYTES_MAX)
        file = os.fdopen(os.open(self.paths[name], os.O_RDONLY | os.O_NONBLOCK), "rb", 0)
        make = asyncio.get_running_loop().connect_read_pipe
        transport, _ = await make(lambda: asyncio.StreamReaderProtocol(reader), file)
        self._transports.append(transport)
        return reader

    async def write_stdin(self) -> None:
        """Write the input. The shim must have the pipe open."""
        if self._stdin is not None:
            with suppress(BrokenPipeError):  # the process may end without reading it
                await asyncio.to_thread(Path(self.paths["stdin"]).write_bytes, self._stdin)

    def close(self) -> None:
        for transport in self._transports:
            transport.close()
        shutil.rmtree(self._folder, ignore_errors=True)


class Process:
    """A process in a container. It blocks if nobody reads its `stdout` and `stderr`."""

    def __init__(
        self,
        client: Connection,
        container: str,
        exec_id: str,
        pid: int,
        stdout: asyncio.StreamReader,
        stderr: asyncio.StreamReader,
    ) -> None:
        self._client, self._container, self._exec_id = client, container, exec_id
        self.pid, self.stdout, self.stderr = pid, stdout, stderr
        self._code: int | None = None
        self._waiting = asyncio.Lock()

    async def wait(self) -> int:
        """Wait for the process and return its exit code, which is 128 + N if signal N killed it."""
        async with self._waiting:
            if self._code is None:
                where = {"container_id": self._container, "exec_id": self._exec_id}
                self._code = (await self._client.tasks.wait(**where)).exit_status
                if self._exec_id:  # containerd keeps the record of an exec process until it is deleted
                    await self._client.tasks.delete_process(**where)
            return self._code

    async def output(self) -> tuple[int, bytes, bytes]:
        """Wait until the process exits, and return its exit code, stdout and stderr."""
        stdout, stderr, code = await asyncio.gather(self.stdout.read(), self.stderr.read(), self.wait())
        return code, stdout, stderr

    async def kill(self, number: signal.Signals = signal.SIGTERM) -> None:
        """Send a signal. Does nothing if the process has ended."""
        with suppress(NotFound):
            await self._client.tasks.kill(container_id=self._container, exec_id=self._exec_id, signal=number)


class Container:
    """A container, as created by `Client.container`."""

    def __init__(self, client: Connection, name: str, document: Mapping[str, Any]) -> None:
        self._client, self.name, self._spec = client, name, document
        self._pipes: list[Pipes] = []
        self._tasks = TaskSet("container")

    async def start(self, stdin: bytes | None = None) -> Process:
        """Start the container's main process. Raises Error, for example if the program does not exist."""
        client, pipes = self._client, self._create_pipes(stdin)
        stdout, stderr = await pipes.open("stdout"), await pipes.open("stderr")
        mounts = (await client.snapshots.mounts(snapshotter=client.snapshotter, key=self.name)).mounts
        await client.tasks.create(container_id=self.name, rootfs=mounts, **pipes.paths)
        pid = (await client.tasks.start(container_id=self.name)).pid
        self._tasks.spawn(self._write_stdin(pipes, ""), "stdin")
        return Process(client, self.name, "", pid, stdout, stderr)

    async def exec(
        self, command: Sequence[str], stdin: bytes | None = None, env: Mapping[str, str] | None = None
    ) -> Process:
        """Run another command in the container, whose own process must be running."""
        command = read_list("command", command or (), check_text)
        check_env(env)
        client, pipes = self._client, self._create_pipes(stdin)
        stdout, stderr = await pipes.open("stdout"), await pipes.open("stderr")
        own = self._spec["process"]
        variables = [*own["env"], *(f"{name}={value}" for name, value in (env or {}).items())]
        document = json.dumps({**own, "args": list(command), "env": variables}).encode()
        exec_id, process = f"exec-{uuid.uuid4()}", any_pb2.Any(type_url=spec.PROCESS_TYPE, value=document)
        await client.tasks.exec(container_id=self.name, exec_id=exec_id, spec=process, **pipes.paths)
        pid = (await client.tasks.start(container_id=self.name, exec_id=exec_id)).pid
        self._tasks.spawn(self._write_stdin(pipes, exec_id), "stdin")
        return Process(client, self.name, exec_id, pid, stdout, stderr)

    async def remove(self) -> None:
        """Kill the container's processes, and delete it and its files. Does nothing if it is already gone."""
        client = self._client
        try:
            with suppress(NotFound):
                with suppress(NotFound):
                    await client.tasks.kill(container_id=self.name, signal=signal.SIGKILL, all=True)
                    await client.tasks.wait(container_id=self.name)
                await client.tasks.delete(container_id=self.name)
            with suppress(NotFound):
                await client.containers.delete(id=self.name)
            with suppress(NotFound):
                await client.snapshots.remove(snapshotter=client.snapshotter, key=self.name)
        finally:
            await self._tasks.close()
            for pipes in self._pipes:
                pipes.close()

    def _create_pipes(self, stdin: bytes | None) -> Pipes:
        self._pipes.append(Pipes(stdin))
        return self._pipes[-1]

    async def _write_stdin(self, pipes: Pipes, exec_id: str) -> None:
        if "stdin" in pipes.paths:
            await pipes.write_stdin()
            with suppress(Error):  # the process may have exited without reading all its input
                await self._client.tasks.close_io(container_id=self.name, exec_id=exec_id, stdin=True)


def check_env(env: Mapping[str, str] | None) -> None:
    """Raise TypeError if a process's variables have a wrong shape."""
    check_mapping("env", env or {})
    for name, value in (env or {}).items():
        check_text(f"env[{name!r}]", value)


async def create(
    client: Connection,
    name: str,
    image: Image,
    command: Sequence[str],
    env: Mapping[str, str],
    mounts: Mapping[str, str],
    host_network: bool,
    change: Callable[[dict[str, Any]], object],
) -> Container:
    """See Client.container."""
    process = spec.build_process(image.config, command, env)
    document = spec.build_runtime_spec(process, f"/{client.namespace}/{name}", name, mounts, host_network)
    result = change(document)
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError("change must not be async")
    if isinstance(result, Mapping) and "ociVersion" in result and result != document:
        raise TypeError("change must modify the specification in place, not return a changed copy")
    async with client.lease():
        await client.snapshots.prepare(snapshotter=client.snapshotter, key=name, parent=image.chain)
        made = containers_pb2.Container(
            id=name,
            image=image.name,
            runtime=containers_pb2.Container.Runtime(name=RUNTIME),
            spec=any_pb2.Any(type_url=spec.TYPE, value=json.dumps(document).encode()),
            snapshotter=client.snapshotter,
            snapshot_key=name,
        )
        await client.containers.create(container=made)
    return Container(client, name, document)

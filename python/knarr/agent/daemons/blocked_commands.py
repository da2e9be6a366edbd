"""Ends `exec` commands that are blocked on their output because their client has disconnected.

When the client leaves, containerd stops reading the command's output, but the shim keeps the pipe open. So the command
gets no SIGPIPE. Once the pipe is full, the command blocks for ever and keeps its memory and its locks. A command that
has not filled the pipe may still do useful work, and is left alone.
"""

import asyncio
import logging
import os
import select
import signal
import stat
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from knarr.containerd import Client, Error
from knarr.kits.system.presence import glob

from ..runtime.cri import CALL_SECONDS
from .containerd import NAMESPACE, Containerd

log = logging.getLogger(__name__)

_FIFOS = "state/io.containerd.grpc.v1.cri/containers/*/io/*/*-std[oe][ur][tr]"
"""The FIFOs from shims to containerd: containers/CONTAINER/io/RANDOM/ID-stdout, and -stderr."""
_DESCRIPTORS = {"stdout": 1, "stderr": 2}


@dataclass(frozen=True)
class _Output:
    container: str
    command: str
    descriptor: int


async def end_blocked_commands(containerd: Containerd) -> None:
    """Kill the commands that are blocked on a full pipe. Raises OSError."""
    for output in await asyncio.to_thread(_abandoned_outputs, containerd):
        ids: dict[str, Any] = {"container_id": output.container, "exec_id": output.command}
        with suppress(Error, TimeoutError):  # Either the command has ended, or the next sweep tries again.
            async with asyncio.timeout(CALL_SECONDS), Client(containerd.endpoint, NAMESPACE) as client:
                pid = (await client.tasks.get(**ids)).process.pid
                if _is_full_pipe(Path(f"/proc/{pid}/fd/{output.descriptor}")):
                    await client.tasks.kill(**ids, signal=signal.SIGKILL)
                    log.warning("ended a command that was blocked because its client has left", extra=ids)


def _abandoned_outputs(containerd: Containerd) -> list[_Output]:
    """The commands' FIFOs that are full, and that containerd has closed."""
    outputs = {}
    for fifo in glob(containerd.dir, _FIFOS):
        container = fifo.parents[2].name
        command, _, stream = fifo.name.rpartition("-")
        if command != container:
            outputs[fifo.name] = fifo, _Output(container, command, _DESCRIPTORS[stream])
    if not outputs or (process := containerd.running()) is None:
        return []
    try:
        read = _open_file_names(process.pid)
    except FileNotFoundError:  # containerd has just ended
        return []
    return [output for name, (fifo, output) in outputs.items() if name not in read and _is_full_pipe(fifo)]


def _open_file_names(pid: int) -> set[str]:
    names = set()
    for link in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            names.add(link.readlink().name)
    return names


def _is_full_pipe(path: Path) -> bool:
    """Whether a path is a pipe that is full.

    A container can replace its files at any time, so the type is checked before the file is really opened.
    """
    try:
        handle = os.open(path, os.O_PATH)
    except OSError:
        return False
    try:
        if not stat.S_ISFIFO(os.fstat(handle).st_mode):
            return False
        with open(os.open(f"/proc/self/fd/{handle}", os.O_WRONLY | os.O_NONBLOCK), "wb", buffering=0) as pipe:
            poll = select.poll()
            poll.register(pipe, select.POLLOUT)
            return not poll.poll(0)
    except OSError:  # Nobody has the pipe open for reading, so a write would fail and not block.
        return False
    finally:
        os.close(handle)

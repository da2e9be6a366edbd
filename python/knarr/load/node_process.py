"""Runs a group of hollow nodes in a child process, because each process has its own limit of open files.

The run sends the child a `NodeGroup`, and then commands. The child sends a report five times a second, so the run
never waits for the child. The child exits when its standard input closes, which also happens if the run is killed.
"""

import asyncio
import itertools
import pickle
import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

from knarr import _core
from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import Connection
from knarr.cluster.refusal import Refusal
from knarr.load.devices import Devices
from knarr.load.nodes import HollowNodes

Sample = tuple[int, bool, float, float, int, tuple[int, bytes] | None]
"""A request, as `_core.HollowNodes.take` returns it."""

_REPORT_SECONDS: Final = 0.2
_REPORTS_PER_PLACEMENT: Final = 3  # because counting it takes two locks of each node
_LENGTH_BYTES: Final = 4
_FAIL: Final = "fail"
_RECOVER: Final = "recover"


@dataclass(frozen=True)
class NodeGroup:
    """The nodes of one process."""

    connection: Connection
    options: Mapping[str, Any]  # the arguments of HollowNodes
    numbers: range
    node: Mapping[str, Any]
    devices: Devices

    def create(self, client: HttpClient) -> HollowNodes:
        """Create the group's HollowNodes without starting them. A later `add` gives them this group's node numbers."""
        nodes = HollowNodes(client, **self.options)
        nodes.count = self.numbers.start - 1
        return nodes


@dataclass(frozen=True)
class _Report:
    """The child's state. Ages are relative to `at`, a time on the monotonic clock that all processes share."""

    at: float = field(default_factory=time.monotonic)
    registered: int = 0
    watching: int = 0
    service_revisions: tuple[int, int] = (0, 0)
    placement: tuple[list[tuple[str, int]], int] = ([], 0)
    samples: list[Sample] = field(default_factory=list)
    unanswered: list[float] = field(default_factory=list)
    last_error: tuple[float, int, bytes] | None = None
    cpu_seconds: float = 0.0
    stalled_seconds: float = 0.0  # the longest delay of the child's timers since the last report
    has_added: bool = False
    add_error: str = ""


def _encode(message: object) -> bytes:
    data = pickle.dumps(message)
    return len(data).to_bytes(_LENGTH_BYTES) + data


async def _receive(reader: asyncio.StreamReader) -> Any:
    """Read one message from the other process. Raises IncompleteReadError if that process has ended."""
    length = int.from_bytes(await reader.readexactly(_LENGTH_BYTES))
    return pickle.loads(await reader.readexactly(length))


class NodeProcess:
    """The run's view of a child. Its methods mirror `_core.HollowNodes`."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self.pid = process.pid
        self._process = process
        self._report = _Report()
        self._reports: list[_Report] = []  # the reports whose samples the run has not collected yet
        self._failed = 0
        self._stalled_seconds = 0.0
        self._reader = asyncio.create_task(self._read_reports())

    @classmethod
    async def start(cls, group: NodeGroup) -> NodeProcess:
        """Start the child.

        The child gets its own process group to survive Ctrl-C, because its nodes must still terminate the run's pods.
        """
        pipe = asyncio.subprocess.PIPE
        command = (sys.executable, "-P", "-c", f"import {__name__} as child; child.main()")
        child = cls(await asyncio.create_subprocess_exec(*command, stdin=pipe, stdout=pipe, process_group=0))
        child._send(group)
        return child

    async def _read_reports(self) -> None:
        assert self._process.stdout is not None
        with suppress(asyncio.IncompleteReadError):
            while True:
                report = await _receive(self._process.stdout)
                self._stalled_seconds = max(self._stalled_seconds, report.stalled_seconds)
                self._reports.append(report)
                self._report = report

    def _send(self, message: object) -> None:
        assert self._process.stdin is not None
        if not self._reader.done():
            self._process.stdin.write(_encode(message))

    def refuse_if_ended(self) -> None:
        if self._reader.done():
            hint = "check this machine's free memory, or use fewer nodes"
            raise Refusal(f"the process {self.pid}, which simulates some of the nodes, has ended", hint)

    async def wait_until_added(self) -> None:
        """Wait until the child has registered its nodes. Raises Refusal if a node could not be registered."""
        while not self._report.has_added:
            self.refuse_if_ended()
            await asyncio.sleep(_REPORT_SECONDS)
        if self._report.add_error:
            raise Refusal(f"cannot create nodes: {self._report.add_error}", "check the server's log")

    @property
    def _age(self) -> float:
        return time.monotonic() - self._report.at

    @property
    def registered(self) -> int:
        return self._report.registered

    @property
    def watching(self) -> int:
        return self._report.watching

    @property
    def service_revisions(self) -> tuple[int, int]:
        return self._report.service_revisions

    def placement(self) -> tuple[list[tuple[str, int]], int]:
        return self._report.placement

    @property
    def cpu_seconds(self) -> float:
        return self._report.cpu_seconds

    @property
    def last_error(self) -> tuple[float, int, bytes] | None:
        if self._report.last_error is None:
            return None
        age, code, body = self._report.last_error
        return age + self._age, code, body

    def take_stall(self) -> float:
        """The child's longest time without CPU since the last call. An overdue report counts as a current stall."""
        longest, self._stalled_seconds = self._stalled_seconds, 0.0
        return max(longest, self._age - _REPORT_SECONDS)

    def take(self) -> list[Sample]:
        reports, self._reports = self._reports, []
        now = time.monotonic()
        return [
            (number, is_deletion, age + now - report.at, took, revision, failure)
            for report in reports
            for number, is_deletion, age, took, revision, failure in report.samples
        ]

    def unanswered(self) -> list[float]:
        return self._report.unanswered

    def fail(self, count: int) -> int:
        failing = min(count, self.registered - self._failed)
        self._failed += failing
        self._send((_FAIL, failing))
        return failing

    def recover(self) -> None:
        self._failed = 0
        self._send((_RECOVER, 0))

    def stop(self) -> None:
        with suppress(ProcessLookupError):
            self._process.kill()

    async def wait_until_stopped(self) -> None:
        await self._reader
        await self._process.wait()


async def _send_reports(nodes: HollowNodes, adding: asyncio.Task[list[str]], output: asyncio.WriteTransport) -> None:
    running, stalls = nodes.running, _core.StallMeter()
    for number in itertools.count():
        await asyncio.sleep(_REPORT_SECONDS)
        if number % _REPORTS_PER_PLACEMENT == 0:
            placement = running.placement()
        error = adding.exception() if adding.done() else None
        report = _Report(
            registered=running.registered,
            watching=running.watching,
            service_revisions=running.service_revisions,
            placement=placement,
            samples=running.take(),
            unanswered=running.unanswered(),
            last_error=running.last_error,
            cpu_seconds=time.process_time(),
            stalled_seconds=stalls.longest,
            has_added=adding.done(),
            add_error=error.message if isinstance(error, ApiError) else repr(error) if error else "",
        )
        stalls = _core.StallMeter()
        output.write(_encode(report))


async def _obey(nodes: HollowNodes, commands: asyncio.StreamReader) -> None:
    while True:
        command, count = await _receive(commands)
        if command == _FAIL:
            nodes.running.fail(count)
        else:
            nodes.running.recover()


async def _serve() -> None:
    loop, commands = asyncio.get_running_loop(), asyncio.StreamReader()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(commands), sys.stdin.buffer)
    output, _ = await loop.connect_write_pipe(asyncio.Protocol, sys.stdout.buffer)
    group: NodeGroup = await _receive(commands)
    async with HttpClient(group.connection, user_agent="knarr-load") as client:
        nodes = group.create(client)
        await nodes.start()
        adding = asyncio.create_task(nodes.add(len(group.numbers), group.node, devices=group.devices))
        await asyncio.gather(_send_reports(nodes, adding, output), _obey(nodes, commands))


def main() -> None:
    with suppress(asyncio.IncompleteReadError):
        asyncio.run(_serve())

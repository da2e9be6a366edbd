"""Enforces the timeout of ExecSync on containerd.

containerd counts the timeout from the command's start, as it should. But it then kills only the command, and waits for
the end of the output, which the command's children keep open. This module follows containerd's events to learn which
commands have started and ended. So this module can kill the children, and can distinguish a hanging command from a
stalled runtime.
"""

from __future__ import annotations

import asyncio
import logging
import signal
import time
from collections.abc import Coroutine
from dataclasses import dataclass, field
from typing import Any

import grpc.aio

from knarr.containerd.api import events_pb2, task_events_pb2, tasks_pb2
from knarr.kits.system.process import Process

from ..host.sessions import kill_session, session_members
from . import ExecResult, RuntimeCallError, ignore_not_found
from .grpc import containerd_service

log = logging.getLogger(__name__)

POLL_SECONDS = 0.25
LEAD_SECONDS = 0.75
"""How long before the timeout polling begins. A child in a session of its own, as `su` makes one, can be found only
while its parent lives."""
GRACE_POLLS = 8
"""How long containerd gets to report a timeout itself, and to send the events of a call that has ended."""
DRAIN_SECONDS = 60.0
"""How long a background process may keep the output of an ended command open, if the timeout is long."""
LONG_TIMEOUT_SECONDS = 1800
"""A backup hook's timeout is longer. A probe's is not, so a probe waits for its children as it does with kubelet."""
CALL_SECONDS = 120.0
STARTED, EXITED = "/tasks/exec-started", "/tasks/exit"
_KILLED = (128 + signal.SIGKILL, signal.SIGKILL)


@dataclass
class _Command:
    container_id: str
    id: str
    pid: int
    seen_at: float  # monotonic; the command has started no later than this
    exit_code: int | None = None
    exited_ns: int = 0
    processes: set[Process] = field(default_factory=set)  # the command's processes shortly before its timeout


@dataclass(eq=False)
class _Call:
    """One ExecSync.

    The CRI does not reveal the exec id, so `commands` has all commands that started in the container after the call.
    """

    container_id: str
    began_at: float  # monotonic
    deadline_ns: int  # a Unix time; the call's command cannot time out earlier
    commands: dict[str, _Command]

    def killed(self) -> list[_Command]:
        commands = self.commands.values()
        return [each for each in commands if each.exit_code in _KILLED and each.exited_ns >= self.deadline_ns]


class ExecTimeouts:
    def __init__(self, channel: grpc.aio.Channel) -> None:
        self._events = containerd_service(channel, events_pb2)
        self._tasks = containerd_service(channel, tasks_pb2)
        self._calls: dict[str, list[_Call]] = {}
        self._subscription: asyncio.Task[None] | None = None
        self._is_containerd = True

    async def run(self, request: Coroutine[Any, Any, ExecResult], container_id: str, seconds: int) -> ExecResult:
        """Await an ExecSync with a timeout of `seconds`. An error has `timed_out` only if the command is at fault."""
        if self._subscription is None or (self._subscription.done() and self._is_containerd):
            self._subscription = asyncio.create_task(self._follow_events())
        subscription = self._subscription
        call = _Call(container_id, time.monotonic(), time.time_ns() + seconds * 1_000_000_000, {})
        self._calls.setdefault(container_id, []).append(call)
        response = asyncio.create_task(request)
        try:
            polling_begins = call.began_at + seconds - LEAD_SECONDS
            if seconds >= LONG_TIMEOUT_SECONDS:
                await self._refuse_background_processes(response, call, polling_begins)
            await asyncio.wait([response], timeout=polling_begins - time.monotonic())
            await self._await_overdue(response, call, seconds)
            try:
                return response.result()
            except RuntimeCallError as error:
                if error.timed_out and not subscription.done() and not await self._confirm_timeout(call):
                    raise RuntimeCallError(f"the runtime was too slow to run the command: {error}") from None
                raise
        finally:
            response.cancel()
            self._calls[container_id].remove(call)
            if not self._calls[container_id]:
                del self._calls[container_id]

    async def _refuse_background_processes(self, response: asyncio.Task[ExecResult], call: _Call, until: float) -> None:
        """Wait for the response until shortly before `until`.

        Raises RuntimeCallError if the command has ended but its children keep the output open. That is not a success,
        because a child may still be writing a dump. The children are not killed: they may be meant to keep running.
        """
        while time.monotonic() + DRAIN_SECONDS < until:
            if (await asyncio.wait([response], timeout=DRAIN_SECONDS))[0]:
                return
            unfinished = [each for each in list(call.commands.values()) if await self._is_unfinished(each)]
            cutoff_ns = time.time_ns() - DRAIN_SECONDS * 1e9
            # Any of the unfinished commands may be the call's own, so require that all of them have ended.
            have_ended = all(each.exit_code is not None and each.exited_ns < cutoff_ns for each in unfinished)
            if unfinished and have_ended and not response.done():
                raise RuntimeCallError(
                    "the command has ended, but a background process keeps its output open:"
                    " `wait` for that process, or redirect its output"
                )

    async def _await_overdue(self, response: asyncio.Task[ExecResult], call: _Call, seconds: int) -> None:
        """Wait for the response, and kill the child processes that delay it.

        Raises a `timed_out` RuntimeCallError if the response still does not arrive.
        """
        overdue_polls = 0
        cleaned: set[str] = set()
        while (await asyncio.wait([response], timeout=POLL_SECONDS))[1]:
            unfinished = [each for each in list(call.commands.values()) if await self._is_unfinished(each)]
            cutoff = time.monotonic() - seconds
            for command in unfinished:
                if command.exit_code is None and command.seen_at <= cutoff + LEAD_SECONDS:
                    command.processes |= await asyncio.to_thread(session_members, command.pid, command.container_id)
            overdue = [each for each in unfinished if each.seen_at <= cutoff]
            # Find the calls that may own the overdue commands, and compare the counts. With fewer commands than calls,
            # this call's command may not have started. With more commands, one of them was started by a user, and its
            # children may be meant to keep running.
            older = [each for each in self._calls[call.container_id] if each.began_at <= cutoff]
            owners = [each for each in older if each.commands.keys() <= call.commands.keys()]
            for command in [*call.killed(), *(overdue if len(overdue) == len(owners) else ())]:
                if command.exit_code is not None and command.id not in cleaned:
                    cleaned.add(command.id)
                    await _kill_children(command)
            if overdue and len(overdue) >= len(owners):
                overdue_polls += 1
            if overdue_polls > GRACE_POLLS and not response.done():
                raise RuntimeCallError(f"timeout {seconds}s exceeded", timed_out=True)

    async def _is_unfinished(self, command: _Command) -> bool:
        """Whether a command's output is still open.

        containerd forgets a command once its output is closed. This method blocks while containerd is stalled.
        """
        request = tasks_pb2.GetRequest(container_id=command.container_id, exec_id=command.id)
        try:
            with ignore_not_found():
                await self._tasks.call("Get", request, CALL_SECONDS)
                return True
        except RuntimeCallError as error:
            raise RuntimeCallError(f"the state of the command is unknown: {error}") from None
        return False

    async def _confirm_timeout(self, call: _Call) -> bool:
        """Whether containerd had to kill a command.

        A reported timeout is no proof: after a stall, containerd also reports one for a command that ended by itself.
        """
        for _ in range(GRACE_POLLS):
            if killed := call.killed():
                for command in killed:
                    await _kill_children(command)
                return True
            await asyncio.sleep(POLL_SECONDS)
        return False

    async def _follow_events(self) -> None:
        filters = [f'topic=="{topic}",namespace==k8s.io' for topic in (STARTED, EXITED)]
        try:
            async for envelope in self._events.stream("Subscribe", events_pb2.SubscribeRequest(filters=filters)):
                self._record(envelope)
        except RuntimeCallError as error:  # The next call subscribes again.
            self._is_containerd = error.code != "Unimplemented"
            log.debug("no events of commands", extra={"error": error})

    def _record(self, envelope: Any) -> None:
        if envelope.topic == STARTED:
            started = task_events_pb2.TaskExecStarted.FromString(envelope.event.value)
            for call in self._calls.get(started.container_id, ()):
                command = _Command(started.container_id, started.exec_id, started.pid, time.monotonic())
                call.commands.setdefault(command.id, command)
            return
        ended = task_events_pb2.TaskExit.FromString(envelope.event.value)
        for call in self._calls.get(ended.container_id, ()):
            if (known := call.commands.get(ended.id)) is not None:
                known.exit_code = ended.exit_status
                known.exited_ns = ended.exited_at.ToNanoseconds()

    def close(self) -> None:
        if self._subscription is not None:
            self._subscription.cancel()


async def _kill_children(command: _Command) -> None:
    # The command has exited, so its pid should be gone. If the pid still exists, the runtime has reported the pid of a
    # virtual machine, which must not be killed.
    if Process.of(command.pid) is None:
        await asyncio.to_thread(kill_session, command.pid, command.container_id, command.processes)

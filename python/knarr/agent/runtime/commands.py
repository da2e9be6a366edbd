"""Times the commands of probes and hooks, and ends those that nobody waits for. All runtimes share this.

A runtime must not do either itself. It kills only a command's top process, both at a timeout and when the request is
cancelled, and the container's first process inherits the children. So the runtime gets no timeout, and the request
stays open until `host/sessions.py` has ended the command.

The timeout counts from the command's start, so that a stalled runtime fails no probe. The CRI does not say which
process belongs to a request. So a container's commands start one after another, and each claims what started after it.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass, field
from typing import Any, NamedTuple
from weakref import WeakValueDictionary

from knarr.kits.system.process import Process
from knarr.kits.tasks import TaskSet

from ..host.sessions import end_session
from . import ExecResult, RuntimeCallError

log = logging.getLogger(__name__)

POLL_SECONDS = 0.25
START_SECONDS = 120.0
OUTPUT_SECONDS = 3.0
"""How long the runtime may take to respond after a command has ended. Docker waits 2 s for the end of the output."""
DRAIN_SECONDS = 60.0
"""How long a background process may keep the output of an ended command open, if the timeout is long."""
LONG_TIMEOUT_SECONDS = 1800
"""A backup hook's timeout is longer. A probe's is not, so a probe waits for its children as it does with kubelet."""
RETRY_SECONDS_MAX = 60.0
CLOSE_SECONDS = 5.0
HANGING_MAX = 8
"""While a container has this many commands that could not be ended, further probes fail without being run."""


class Request(NamedTuple):
    """A request to the runtime that runs a command."""

    response: Coroutine[Any, Any, ExecResult]
    running: Callable[[], Awaitable[set[int]]]
    """Returns the pids of the unfinished commands that may be this one. It blocks while the runtime is stalled."""


@dataclass(eq=False)
class _Command:
    response: asyncio.Task[ExecResult]
    running: Callable[[], Awaitable[set[int]]]
    is_probe: bool
    claimed: set[int] = field(default_factory=set)
    is_abandoned: bool = False

    async def responds_within(self, seconds: float | None) -> bool:
        return bool((await asyncio.wait([self.response], timeout=seconds))[0])


@dataclass
class _Container:
    id: str
    commands: set[_Command] = field(default_factory=set)
    starting: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def pids_of(self, command: _Command) -> set[int]:
        """The pids that may be the command's. There are several if a user has started a command meanwhile."""
        pids = await command.running()
        return pids.difference(*(each.claimed for each in self.commands if each is not command))


class Commands:
    def __init__(self) -> None:
        self._containers: WeakValueDictionary[str, _Container] = WeakValueDictionary()
        self._endings = TaskSet("commands")

    async def run(self, container_id: str, seconds: int, make_request: Callable[[], Request]) -> ExecResult:
        """Run a command for at most `seconds`, or without a limit if that is 0.

        Raises RuntimeCallError, which has `timed_out` only if the container is at fault.
        """
        container = self._containers.setdefault(container_id, _Container(container_id))
        is_probe = 0 < seconds < LONG_TIMEOUT_SECONDS
        if is_probe and sum(each.is_abandoned for each in container.commands) >= HANGING_MAX:
            raise RuntimeCallError(f"{HANGING_MAX} earlier commands still hang", timed_out=True)
        command = None
        try:
            async with container.starting:
                request = make_request()
                command = _Command(asyncio.create_task(request.response), request.running, is_probe)
                container.commands.add(command)
                await _await_start(container, command)
            await _await_response(container, command, seconds)
            return command.response.result()
        finally:
            if command is not None and command.response.done():
                container.commands.remove(command)
            elif command is not None:
                command.is_abandoned = True
                self._endings.spawn(_end(container, command), container_id[:12])

    async def close(self) -> None:
        """Wait until the abandoned commands have ended. Call this before the connection to the runtime is closed."""
        if responses := [each.response for container in self._containers.values() for each in container.commands]:
            await asyncio.wait(responses, timeout=CLOSE_SECONDS)
        await self._endings.close()


async def _await_start(container: _Container, command: _Command) -> None:
    """Wait until the command runs or has responded."""
    for _ in range(int(START_SECONDS / POLL_SECONDS)):
        if await command.responds_within(POLL_SECONDS):
            return
        command.claimed = await container.pids_of(command)
        if command.claimed:
            return
    command.response.cancel()
    raise RuntimeCallError("the runtime was too slow to run the command")


async def _await_response(container: _Container, command: _Command, seconds: int) -> None:
    while not await _responds_in_time(command, seconds):
        if still_running := command.claimed & await command.running():
            if not await command.responds_within(0 if _has_process(still_running) else OUTPUT_SECONDS):
                raise RuntimeCallError(f"command timed out after {seconds}s", timed_out=True)
        else:  # The response is on its way, or the claim was to a user's command.
            async with container.starting:
                await _await_start(container, command)


async def _responds_in_time(command: _Command, seconds: int) -> bool:
    """Wait for the response until the timeout.

    With a long timeout, raises RuntimeCallError if the command has ended but its children keep the output open. That is
    not a success, because a child may still be writing a dump.
    """
    if seconds < LONG_TIMEOUT_SECONDS:
        return await command.responds_within(seconds or None)
    for _ in range(int(seconds / DRAIN_SECONDS)):
        had_ended = not _has_process(command.claimed)
        if await command.responds_within(DRAIN_SECONDS):
            return True
        if had_ended and command.claimed & await command.running():
            raise RuntimeCallError(
                "the command has ended, but a background process keeps its output open:"
                " `wait` for that process, or redirect its output"
            )
    return await command.responds_within(seconds % DRAIN_SECONDS)


async def _end(container: _Container, command: _Command) -> None:
    """End an abandoned command, and try again until the runtime has responded."""
    delay = POLL_SECONDS
    try:
        while not command.response.done():
            try:
                if not await _try_to_end(container, command):
                    return
            except (OSError, RuntimeCallError) as error:
                log.warning("could not end a command", extra={"container": container.id[:12], "error": error})
            await command.responds_within(delay)
            delay = min(2 * delay, RETRY_SECONDS_MAX)
    finally:
        container.commands.remove(command)
        command.response.cancel()
        await asyncio.gather(command.response, return_exceptions=True)


async def _try_to_end(container: _Container, command: _Command) -> bool:
    """End the command if its pid is certain. Returns False if its processes are to stay."""
    async with container.starting:
        pids = await container.pids_of(command)
        command.claimed = pids = (pids & command.claimed) or pids
    if len(pids) != 1 or command.response.done():
        return True
    if not command.is_probe and not _has_process(pids):
        return False  # A hook that has ended may have started a background process on purpose.
    await asyncio.to_thread(end_session, min(pids), container.id)
    return True


def _has_process(pids: set[int]) -> bool:
    return any(Process.of(pid) for pid in pids)

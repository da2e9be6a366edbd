"""Finds the commands that a CRI runtime has started in a container.

containerd's events name each command, even one that has ended and left a child that keeps the output open. The commands
of other runtimes are searched among the host's processes.
"""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from weakref import WeakSet

import grpc.aio

from knarr.containerd.api import events_pb2, task_events_pb2, tasks_pb2

from ..host import sessions
from . import RuntimeCallError, ignore_not_found
from .grpc import containerd_service

log = logging.getLogger(__name__)

CALL_SECONDS = 120.0
STARTED = "/tasks/exec-started"


@dataclass(eq=False)
class _Watch:
    container_id: str
    subscription: asyncio.Task[None]
    since_seconds: float  # CLOCK_BOOTTIME
    pids_by_exec_id: dict[str, int] = field(default_factory=dict)
    sessions: set[int] = field(default_factory=set)


class CommandFinder:
    def __init__(self, channel: grpc.aio.Channel) -> None:
        self._events = containerd_service(channel, events_pb2)
        self._tasks = containerd_service(channel, tasks_pb2)
        self._watches: WeakSet[_Watch] = WeakSet()
        self._subscription: asyncio.Task[None] | None = None
        self._is_containerd = True

    def watch(self, container_id: str) -> Callable[[], Awaitable[set[int]]]:
        """Return a function that lists the pids of the container's unfinished commands that started after this call."""
        if self._subscription is None or (self._subscription.done() and self._is_containerd):
            self._subscription = asyncio.create_task(self._follow_events())
        watch = _Watch(container_id, self._subscription, time.clock_gettime(time.CLOCK_BOOTTIME))
        self._watches.add(watch)
        return partial(self._running, watch)

    async def _running(self, watch: _Watch) -> set[int]:
        if watch.subscription.done():
            return await asyncio.to_thread(_search_processes, watch)
        started = list(watch.pids_by_exec_id.items())
        return {pid for exec_id, pid in started if await self._is_unfinished(watch.container_id, exec_id)}

    async def _is_unfinished(self, container_id: str, exec_id: str) -> bool:
        """Whether a command's output is still open. containerd forgets a command once its output is closed."""
        request = tasks_pb2.GetRequest(container_id=container_id, exec_id=exec_id)
        try:
            with ignore_not_found():
                await self._tasks.call("Get", request, CALL_SECONDS)
                return True
        except RuntimeCallError as error:
            raise RuntimeCallError(f"the state of the command is unknown: {error}") from None
        return False

    async def _follow_events(self) -> None:
        request = events_pb2.SubscribeRequest(filters=[f'topic=="{STARTED}",namespace==k8s.io'])
        try:
            async for envelope in self._events.stream("Subscribe", request):
                self._record(task_events_pb2.TaskExecStarted.FromString(envelope.event.value))
        except RuntimeCallError as error:  # The next watch subscribes again.
            self._is_containerd = error.code != "Unimplemented"
            log.debug("no events of commands", extra={"error": error})

    def _record(self, started: task_events_pb2.TaskExecStarted) -> None:
        for watch in self._watches:
            if watch.container_id == started.container_id:
                watch.pids_by_exec_id[started.exec_id] = started.pid

    def close(self) -> None:
        if self._subscription is not None:
            self._subscription.cancel()


def _search_processes(watch: _Watch) -> set[int]:
    # A session that was found earlier still counts after its leader has ended.
    found = sessions.command_sessions(watch.container_id, watch.since_seconds)
    watch.sessions = found | {each for each in watch.sessions - found if sessions.is_running(each, watch.container_id)}
    return watch.sessions

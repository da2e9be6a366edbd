"""Keeps the state of the containers up to date, from the runtime's events and an occasional complete list.

When an event reports that a container has ended, that container is checked, and its pod's worker is notified. A
complete list follows every LIST_SECONDS, or every second if the runtime sends no events.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Protocol

from knarr.kits.tasks import Backoff, TaskSet, report_failure, report_healthy
from knarr.kits.ticks import until_tick

from .. import metrics
from ..runtime import Container, ContainerState, Runtime, RuntimeCallError, Sandbox
from .podspec import AGENT_LABEL, POD_UID, TRIAL_UID

log = logging.getLogger(__name__)

LIST_SECONDS = 30.0
LIST_SECONDS_WITHOUT_EVENTS = 1.0
LIST_FAILURES_MAX = 10
"""The node reports a failure after this many consecutive failed lists. A few fail whenever the runtime restarts."""
UNKNOWN_EXITS_MAX = 1024
"""How many exits of unknown containers are remembered."""
EXIT_POLL_DELAYS = (0.005, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0)
"""The delays between polls after an exit event. The runtime updates its record shortly after the event."""
SLOW_EXIT_POLL_DELAYS = (1.0,) * 20
"""Further delays for an overloaded host, where the update takes seconds.

Without these polls, only the next list would show the exit.
"""


class Worker(Protocol):
    """What this module needs from a pod's worker."""

    sandboxes: dict[str, Sandbox]
    containers: dict[str, Container]

    def on_relist(self, sandboxes: Mapping[str, Sandbox], containers: Mapping[str, Container]) -> None: ...

    def on_container_change(self, container: Container) -> None: ...


@dataclass(frozen=True)
class PodRecords:
    """The runtime's records of one pod."""

    sandboxes: list[Sandbox] = field(default_factory=list)
    containers: list[Container] = field(default_factory=list)


class Pleg:
    """The pod lifecycle event generator, as kubelet calls it. Each relist calls `orphan` for pods without a worker."""

    def __init__(
        self,
        runtime: Runtime,
        instance: str,
        workers: Callable[[], Mapping[str, Worker]],
        orphan: Callable[[str], None],
    ) -> None:
        self._runtime, self._labels = runtime, {AGENT_LABEL: instance}
        self._workers, self._on_orphan = workers, orphan
        self._has_events = False
        self._unknown_exits: dict[str, None] = {}
        self._needs_list = False
        self._checks = TaskSet("runtime-events")
        self._checking: dict[str, bool] = {}  # by id: whether another event has come since the check began

    async def snapshot(self, only_uid: str = "") -> dict[str, PodRecords]:
        """Read the complete records of all pods or of one, by uid. Raises RuntimeCallError."""
        labels = self._labels | ({POD_UID: only_uid} if only_uid else {})
        sandboxes, containers = await self._runtime.sandboxes(labels), await self._runtime.containers(labels)
        found: dict[str, PodRecords] = {}
        for sandbox in sandboxes:
            uid = sandbox.labels.get(POD_UID, sandbox.uid)
            found.setdefault(uid, PodRecords()).sandboxes.append(await self._inspect_sandbox(sandbox))
        for container in containers:
            uid = container.labels.get(POD_UID, "")
            found.setdefault(uid, PodRecords()).containers.append(await self._inspect_container(container))
        return found

    async def _inspect_sandbox(self, listed: Sandbox) -> Sandbox:
        return await self._runtime.sandbox(listed.id) if listed.ready else listed

    async def _inspect_container(self, listed: Container) -> Container:
        full = await self._runtime.container(listed.id)
        return replace(full, sandbox_id=listed.sandbox_id)

    async def run_events(self) -> None:
        """Receive the runtime's events forever. If the runtime sends no events, `run_lists` does all the work."""
        try:
            await self._receive_events()
        finally:
            await self._checks.close()
            self._checking.clear()

    async def _receive_events(self) -> None:
        backoff = Backoff(0.2, 5.0)
        while True:
            try:
                self._has_events = True
                async for container_id in self._runtime.events():
                    backoff.reset()
                    if container_id not in self._checking:
                        self._checks.spawn(self._handle_container_events(container_id), container_id)
                    self._checking[container_id] = True
                return
            except RuntimeCallError as error:
                # Events may have been missed, so `run_lists` polls every second until it gets a complete list.
                log.info("the runtime's events were interrupted", extra={"error": error})
            finally:
                self._has_events, self._needs_list = False, True
            await asyncio.sleep(backoff.next())

    async def _handle_container_events(self, container_id: str) -> None:
        """Handle one container's events. Run this method in a separate task, because it polls for several seconds if
        a child process in the container is OOM-killed."""
        try:
            while self._checking[container_id]:
                self._checking[container_id] = False
                await self._handle_exit(container_id)
        finally:
            del self._checking[container_id]

    async def _handle_exit(self, container_id: str) -> None:
        for worker in list(self._workers().values()):
            if container_id in worker.containers:
                await self.await_exit(worker, container_id)
                return
            if container_id in worker.sandboxes:
                await self._await_sandbox_exit(worker, container_id)
                return
        self._unknown_exits[container_id] = None
        if len(self._unknown_exits) > UNKNOWN_EXITS_MAX:
            del self._unknown_exits[next(iter(self._unknown_exits))]

    def exited_during_start(self, container_id: str) -> bool:
        """Whether the container exited during its start, before its worker knew its id."""
        return self._unknown_exits.pop(container_id, container_id) is None

    async def await_exit(self, worker: Worker, container_id: str) -> None:
        """Poll a container after its exit event, until the runtime's record shows the exit."""
        for delay in (*EXIT_POLL_DELAYS, *SLOW_EXIT_POLL_DELAYS):
            try:
                container = await self._runtime.container(container_id)
            except RuntimeCallError:
                return
            if container.state is not ContainerState.RUNNING:
                worker.on_container_change(container)
                return
            await asyncio.sleep(delay)

    async def _await_sandbox_exit(self, worker: Worker, sandbox_id: str) -> None:
        for delay in EXIT_POLL_DELAYS:
            try:
                sandbox = await self._runtime.sandbox(sandbox_id)
            except RuntimeCallError:
                return
            if not sandbox.ready:
                worker.on_relist({**worker.sandboxes, sandbox_id: sandbox}, worker.containers)
                return
            await asyncio.sleep(delay)

    async def _wait_for_next_list(self) -> None:
        """Sleep for one period, or less if events were missed."""
        for _ in range(int(LIST_SECONDS / LIST_SECONDS_WITHOUT_EVENTS)):
            await asyncio.sleep(until_tick(LIST_SECONDS_WITHOUT_EVENTS))
            if self._needs_list or not self._has_events:
                return

    async def run_lists(self) -> None:
        failures, began = 0, time.monotonic()
        while True:
            await self._wait_for_next_list()
            last, began = began, time.monotonic()
            metrics.RELIST_INTERVAL.observe(began - last)
            try:
                self._needs_list = False
                with metrics.RELIST.time():
                    await self.relist()
            except RuntimeCallError as error:
                log.info("could not list the containers", extra={"error": error})
                self._needs_list = True
                failures += not error.not_found  # Do not count a container that was removed during the list.
                if failures >= LIST_FAILURES_MAX:
                    report_failure(f"could not list the containers: {error}")
            else:
                failures = 0
                report_healthy()

    async def relist(self) -> None:
        """Compare the runtime's state with the workers' state, and check the differences. Raises RuntimeCallError."""
        before = {uid: (dict(w.sandboxes), dict(w.containers)) for uid, w in self._workers().items()}
        sandboxes: dict[str, dict[str, Sandbox]] = {}
        containers: dict[str, dict[str, Container]] = {}
        for sandbox in await self._runtime.sandboxes(self._labels):
            sandboxes.setdefault(sandbox.labels.get(POD_UID, sandbox.uid), {})[sandbox.id] = sandbox
        for container in await self._runtime.containers(self._labels):
            containers.setdefault(container.labels.get(POD_UID, ""), {})[container.id] = container
        workers = dict(self._workers())  # Copy, because pods come and go during the calls below.
        for uid, worker in workers.items():
            if uid not in before or (worker.sandboxes, worker.containers) != before[uid]:
                # The worker's state changed during the list. Compare it in the next list.
                continue
            try:
                await self._sync_worker(worker, sandboxes.get(uid, {}), containers.get(uid, {}))
            except RuntimeCallError as error:
                if not error.not_found:
                    raise
                self._needs_list = True  # A container or sandbox vanished during the list. List again soon.
        for uid in sandboxes.keys() - workers.keys() - before.keys() - {TRIAL_UID}:
            self._on_orphan(uid)

    async def _sync_worker(
        self, worker: Worker, sandboxes: Mapping[str, Sandbox], containers: Mapping[str, Container]
    ) -> None:
        if _comparable_states(sandboxes, containers) == _comparable_states(worker.sandboxes, worker.containers):
            return
        before = dict(worker.sandboxes), dict(worker.containers)
        new_sandboxes, new_containers = {}, {}
        for key, sandbox in sandboxes.items():
            old = worker.sandboxes.get(key)
            new_sandboxes[key] = old if old and old.ready == sandbox.ready else await self._inspect_sandbox(sandbox)
        for key, listed in containers.items():
            run = worker.containers.get(key)
            new_containers[key] = run if run and run.state is listed.state else await self._inspect_container(listed)
        if before == (worker.sandboxes, worker.containers):
            worker.on_relist(new_sandboxes, new_containers)


def _comparable_states(sandboxes: Mapping[str, Sandbox], containers: Mapping[str, Container]) -> object:
    return {key: each.ready for key, each in sandboxes.items()}, {key: each.state for key, each in containers.items()}

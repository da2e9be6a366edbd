"""Follows the runtime's programs and files on disk, and reports their problems in the Node's conditions."""

import asyncio
import logging
from contextlib import suppress
from dataclasses import dataclass, field

from knarr.client import ApiError
from knarr.client.protocol import Client
from knarr.client.resources import NODES
from knarr.conventions.runtime_handlers import LABEL_PREFIX
from knarr.kits.tasks import Latch, TaskFailure, describe_error, report_healthy
from knarr.kits.ticks import until_tick

from ..config import AgentConfig
from ..daemons.containerd import Containerd
from ..daemons.drop_ins import usable_handlers
from ..errors import AgentError
from ..images.registries import Registries
from ..runtime import Runtime, RuntimeCallError
from ..runtime.gate import CallGate
from .handler_check import HandlerCheck
from .start_check import StartCheck
from .status import START_TASK, NodeStatus

log = logging.getLogger(__name__)

CHECK_SECONDS = 10.0
SETTLE_SECONDS = 1.0
"""Files must be unchanged this long before containerd restarts, because a package replaces them one by one."""
RECONNECT_DELAYS = (0.05, 0.2, 0.5, 1.0, 2.0, 4.0)


@dataclass
class RuntimeMonitor:
    config: AgentConfig
    client: Client
    node: NodeStatus
    runtime: Runtime  # Calls through this field bypass `gate`.
    gate: CallGate
    containerd: Containerd | None
    registries: Registries
    start_check: StartCheck
    checked: Latch = field(default_factory=Latch)
    _handler_check: HandlerCheck = field(default_factory=HandlerCheck)
    _wake: Latch = field(default_factory=Latch)

    def __post_init__(self) -> None:
        self.gate.on_failed_start = self._on_failed_start

    def _on_failed_start(self) -> None:
        if not self.start_check.has_failed_start:
            self.start_check.has_failed_start = True
            self._wake.set()

    async def run(self) -> None:
        while not self.node.shutting_down:
            self._report("registries", await asyncio.to_thread(self.registries.refresh))
            if self.containerd is not None:
                try:
                    await self._apply_changes(self.containerd)
                except (AgentError, OSError) as error:  # The next round tries again.
                    self._report("containerd-config", describe_error(error))
                else:
                    await self._report_handlers(self.containerd)
            was_failing = START_TASK in self.node.health.failures
            await self.start_check.check()
            if was_failing and START_TASK not in self.node.health.failures:
                self._handler_check.forget_failures()  # The fault that blocked pods may have broken the handlers too.
            self.checked.set()
            report_healthy()
            await self._wake.wait(until_tick(CHECK_SECONDS))

    def _report(self, name: str, problem: str) -> None:
        if problem and self.node.health.failures.get(name) != TaskFailure(problem, critical=False):
            log.warning("a setting is not in effect", extra={"reason": problem})
        self.node.health.set(name, TaskFailure(problem, critical=False) if problem else None)

    async def _apply_changes(self, containerd: Containerd) -> None:
        configuration = containerd.configuration
        if (inputs := await asyncio.to_thread(configuration.inputs)) == configuration.applied_inputs:
            return
        await asyncio.sleep(SETTLE_SECONDS)
        if inputs != await asyncio.to_thread(configuration.inputs):
            self._wake.set()
            return
        async with self.gate.closed():
            await containerd.start()
            for delay in RECONNECT_DELAYS:
                with suppress(RuntimeCallError):
                    await self.runtime.info()
                    break
                await asyncio.sleep(delay)
        self.node.request_update()

    async def _report_handlers(self, containerd: Containerd) -> None:
        """Label the Node with its installed handlers and whether they work, and report the missing ones."""
        usable, absent = await asyncio.to_thread(usable_handlers, containerd.configuration.active)
        self._report("containerd-config", "; ".join(containerd.configuration.problems + absent))
        current = self.node.node["metadata"].get("labels") or {}
        wanted: dict[str, str | None] = {key: None for key in current if key.startswith(LABEL_PREFIX)}
        for name in usable:
            works = await self._handler_check.works(name, containerd, current.get(LABEL_PREFIX + name) == "true")
            wanted[LABEL_PREFIX + name] = str(works).lower()
        changes = {k: v for k, v in wanted.items() if current.get(k) != v and k not in self.config.labels}
        if changes:
            try:
                patch = {"metadata": {"labels": changes}}
                self.node.on_update(await self.client.patch(NODES, self.config.node_name, patch))
            except ApiError as error:
                log.warning("could not label the node with its runtimes", extra={"error": error})

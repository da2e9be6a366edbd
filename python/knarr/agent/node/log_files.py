"""Rotates the log files of containers, and maintains their links in /var/log/containers."""

import asyncio
import logging
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from knarr.kits.shares import TENANT
from knarr.kits.system.presence import exists, is_symlink

from ..config import AgentConfig
from ..host.kubelet_directories import log_link, sync_log_links
from ..log_store.collector import LogCollector
from ..pods.container_start import log_path
from ..pods.podspec import NodeFacts
from ..pods.worker import PodWorker
from ..runtime import Container, ContainerState, Runtime, RuntimeCallError
from ..server.logs import needs_rotation, rotate

log = logging.getLogger(__name__)

ROTATE_SECONDS = 10.0


@dataclass(frozen=True)
class LogFiles:
    config: AgentConfig
    runtime: Runtime
    logs: LogCollector
    facts: Callable[[], NodeFacts]
    workers: Callable[[], Sequence[PodWorker]]

    async def run_links(self) -> None:
        while True:
            links = dict(log_link(w.pod, c) for w in self.workers() for c in w.containers.values() if c.started_at)
            await asyncio.to_thread(sync_log_links, links)
            await asyncio.sleep(ROTATE_SECONDS)

    async def run_rotation(self) -> None:
        """Rotate full logs. Each namespace has its own task, so that compressing its logs delays no other namespace."""
        rounds: dict[str, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as group:
            while True:
                await asyncio.sleep(ROTATE_SECONDS)
                rounds = {namespace: task for namespace, task in rounds.items() if not task.done()}
                for namespace in {worker.namespace for worker in self.workers()} - rounds.keys():
                    rounds[namespace] = group.create_task(self._rotate_namespace(namespace))

    async def _rotate_namespace(self, namespace: str) -> None:
        TENANT.set(namespace)
        for worker in [worker for worker in self.workers() if worker.namespace == namespace]:
            for container in list(worker.containers.values()):
                if container.state is ContainerState.RUNNING:
                    await self._rotate(worker, container)

    async def _rotate(self, worker: PodWorker, container: Container) -> None:
        path = log_path(self.facts(), worker.pod, container)
        if is_symlink(path):  # The runtime keeps the log elsewhere, and rotates it.
            return
        try:
            if exists(path):  # The file is missing if an agent died between renaming and reopening it.
                if not needs_rotation(path, self.config.log_max_bytes, time.time()):
                    return
                await self.logs.flush(path)
                await asyncio.to_thread(rotate, path, self.config.log_max_files, time.time())
            await self.runtime.reopen_log(container.id)
        except (OSError, RuntimeCallError) as error:
            log.warning("could not rotate a log", extra={"path": path, "error": error})

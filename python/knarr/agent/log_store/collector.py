"""Tells the log store which files to follow, and removes a container's files only after they were collected."""

from __future__ import annotations

import asyncio
import logging
import shutil
import sys
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from knarr.kits import tree
from knarr.kits.tasks import report_failure, report_healthy, supervise

from ..config import AgentConfig
from ..node.pressure import THRESHOLDS, Seen
from ..pods.podspec import log_dir_name
from ..runtime import Container, ContainerState
from .budget import budget
from .sources import LogSource, container_source

if TYPE_CHECKING:
    from knarr._core import LogStore

    from .shipping import Shipper

log = logging.getLogger(__name__)

CHECK_SECONDS = 5.0
"""How often the free space and the collector's health are checked."""


class LogCollector:
    """A store that fails never stops a pod. Without a store, the methods only remove files."""

    def __init__(self, config: AgentConfig) -> None:
        self._config = config
        self._logs_dir = config.logs_dir.resolve()
        self.store: LogStore | None = None
        self.is_configured = config.logs is not None
        self.is_enabled = config.logs is not None and config.logs.collect
        self.problem = "it is starting"
        """Why there is no store, although it is enabled."""
        # One thread keeps the calls in order.
        self._queue = ThreadPoolExecutor(1, "log-store")
        self._tracked: dict[Path, tuple[LogSource, bool]] = {}
        self._shippers: list[Shipper] = []

    async def open(self) -> None:
        """Before the first pod is touched. If it fails, `run` tries again."""
        settings = self._config.logs
        if settings is None or not settings.collect or self.store is not None:
            return
        try:
            store = await asyncio.to_thread(_open, self._config, settings.max_bytes, settings.max_age_seconds)
        except OSError as error:
            self.problem = str(error)
            return
        self.store = store
        for component, path in self._config.own_logs.items():
            self._tracked[path] = (LogSource(component=component), True)
        for path, (source, running) in self._tracked.items():
            self._submit(partial(store.track, path, source, running))
        store.start()

    async def run(self) -> None:
        """Keep the store within the free space, and report its problems."""
        while True:
            await self.open()
            if problem := await asyncio.to_thread(self._check):
                report_failure(f"logs are not stored: {problem}")
            else:
                report_healthy()
            await asyncio.sleep(CHECK_SECONDS)

    async def ship(self) -> None:
        """Send the lines to the configured receivers. Each has a task, which reports its own failures."""
        settings = self._config.logs
        if settings is None or not (settings.store or settings.forward):
            return
        from .shipping import create_shippers

        while self.store is None:  # noqa: ASYNC110 - `run` tries to open it at the same pace
            await asyncio.sleep(CHECK_SECONDS)
        self._shippers = create_shippers(self.store, settings, self._config.log_store_dir / "shipping")
        async with asyncio.TaskGroup() as group:
            for shipper in self._shippers:
                group.create_task(supervise(shipper.name, shipper.run, critical=False))

    def _check(self) -> str:
        config, store = self._config, self.store
        if store is None or config.logs is None:
            return self.problem
        stats = store.stats()
        thresholds = THRESHOLDS if config.eviction_hard is None else config.eviction_hard
        try:
            config.log_store_dir.mkdir(0o700, exist_ok=True)  # somebody may have removed it to free space
            disk = shutil.disk_usage(config.log_store_dir)
            store.set_max_bytes(budget(config.logs.max_bytes, stats["bytes"], Seen(disk.free, disk.total), thresholds))
        except OSError as error:
            return str(error)
        return stats["problem"]

    async def close(self) -> None:
        if self.store is not None:
            await self._wait(self.store.close)
            self.store = None
        self._queue.shutdown(wait=False)

    def metrics(self) -> dict[str, float]:
        if self.store is None:
            return {}
        stats = self.store.stats()
        dropped = stats["dropped"].items()
        return {
            "knarr_logs_stored_bytes": stats["bytes"],
            "knarr_logs_stored_lines": stats["lines"],
            **{f'knarr_logs_dropped_lines_total{{reason="{reason}"}}': lines for reason, lines in dropped},
            **{name: value for shipper in self._shippers for name, value in shipper.counters().items()},
        }

    # Containers

    async def expect(self, pod: Mapping[str, Any], name: str, attempt: int) -> None:
        """Before a container starts, so that its lines are found even if the agent dies and the pod is deleted."""
        if (tracking := self._track(pod, name, attempt, running=True)) is not None:
            await asyncio.wrap_future(tracking)

    def observe(self, pod: Mapping[str, Any], containers: Iterable[Container]) -> None:
        """The pod's labels or the states of its containers may have changed."""
        for container in containers:
            self._track(pod, container.name, container.attempt, container.state is not ContainerState.EXITED)

    def _track(self, pod: Mapping[str, Any], name: str, attempt: int, running: bool) -> Future[None] | None:
        if not self.is_enabled or not self._config.real:
            return None
        path = self._path(pod, name, attempt)
        known, was_running = self._tracked.get(path, (None, running))
        if known is not None and (known.labels, was_running) == (pod["metadata"].get("labels") or {}, running):
            return None
        source = container_source(pod, name, attempt)
        if known is not None:  # the spec may have a new image by now
            source = replace(known, labels=source.labels, owners=source.owners)
        self._tracked[path] = (source, running)
        return None if self.store is None else self._submit(partial(self.store.track, path, source, running))

    def _path(self, pod: Mapping[str, Any], name: str, attempt: int) -> Path:
        return self._logs_dir.joinpath(log_dir_name(pod), name, f"{attempt}.log")

    async def flush(self, path: Path) -> None:
        """Before a rotation, which compresses and removes older files."""
        if self.store is not None:
            await asyncio.to_thread(_logging_errors, partial(self.store.flush, path))

    @asynccontextmanager
    async def removing(self, pod: Mapping[str, Any], containers: Iterable[Container]) -> AsyncIterator[None]:
        """Around the removal of containers from the runtime. Docker removes their logs with them."""
        containers = list(containers) if self._config.real else []
        self.observe(pod, containers)
        paths = [self._path(pod, each.name, each.attempt) for each in containers]
        await self._finish(paths)
        yield
        await self._remove(paths)

    def pod_directories(self, uid: str = "") -> dict[str, Path]:
        """By the uids of their pods."""
        found = {path.name.rpartition("_")[2]: path for path in self._logs_dir.glob("*_*_*")}
        return {key: path for key, path in found.items() if uid in ("", key)}

    async def finish_pod(self, uid: str) -> None:
        """Before the sandboxes of a pod are removed of which nothing else is known."""
        await self._finish(list(self.pod_directories(uid).values()))

    async def remove_pod(self, uid: str) -> None:
        if self._config.real:
            paths = list(self.pod_directories(uid).values())
            await self._finish(paths)
            await self._remove(paths)

    async def _finish(self, paths: list[Path]) -> None:
        if self.store is not None and paths:
            await self._wait(lambda: None)
            for path in paths:
                await asyncio.to_thread(_logging_errors, partial(self.store.finish, path))

    async def _remove(self, paths: list[Path]) -> None:
        for path in paths:
            await asyncio.to_thread(_remove_files, path)
            below = f"{path}/"
            self._tracked = {k: v for k, v in self._tracked.items() if k != path and not str(k).startswith(below)}
            if self.store is not None:
                self._submit(partial(self.store.forget, path))

    def _submit(self, call: Callable[[], None]) -> Future[None]:
        return self._queue.submit(_logging_errors, call)

    async def _wait(self, call: Callable[[], None]) -> None:
        await asyncio.wrap_future(self._submit(call))


def collect_last_lines(config: AgentConfig) -> None:
    """Without an agent, before all containers are removed. Blocks."""
    if not config.log_store_dir.exists():
        return

    def collect() -> None:
        store = _open(config, sys.maxsize, sys.maxsize)  # the next agent applies the retention
        try:
            store.finish(config.logs_dir.resolve())
        finally:
            store.close()

    _logging_errors(collect)


def _open(config: AgentConfig, max_bytes: int, max_age_seconds: int) -> LogStore:
    from knarr._core import LogStore

    return LogStore(config.log_store_dir, config.node_name, max_bytes, max_age_seconds)


def _logging_errors(call: Callable[[], None]) -> None:
    try:
        call()
    except OSError as error:
        log.warning("could not store logs: error=%s", error)


def _remove_files(path: Path) -> None:
    """A pod's directory, or a container's log with its rotated files."""
    with suppress(OSError):
        for each in [path, *(path.parent.glob(f"{path.name}.*") if path.suffix == ".log" else ())]:
            tree.remove(each)

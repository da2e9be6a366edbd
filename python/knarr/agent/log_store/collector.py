"""Tells the log store which files to follow, and removes a container's files only after they were collected."""

import asyncio
import logging
import shutil
import sys
from collections.abc import AsyncIterator, Callable, Iterable
from concurrent.futures import Future
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from knarr.kits import tree
from knarr.kits.shares import FairThreads
from knarr.kits.system.presence import exists, glob
from knarr.kits.tasks import report_failure, report_healthy, supervise
from knarr.kits.ticks import until_tick
lazy from knarr._core import LogStore

from ..config import AgentConfig
from ..node.pressure import THRESHOLDS, Observation
from ..pods.podspec import log_dir_name
from ..runtime import Container, ContainerState
from .budget import budget
from .gaps import Gaps
from .sources import LogSource, PodSources
lazy from .shipping import Shipper, create_shippers

if TYPE_CHECKING:
    from ..pods import v1

log = logging.getLogger(__name__)

CHECK_SECONDS = 5.0
"""How often the free space and the collector's health are checked."""
THREADS = 4
"""The size of the tracking pool and of the draining pool. All threads share the store's lock, so they use one core."""


@dataclass
class _TrackedLog:
    path: Path
    source: LogSource
    running: bool
    tracking: Future[None] | None = None
    """The most recently queued `track` call. It reads this entry when it runs, so it sees later changes."""


@dataclass
class _TrackedPod:
    sources: PodSources = field(default_factory=PodSources)
    logs: dict[tuple[str, str], _TrackedLog] = field(default_factory=dict)
    """Keyed by container name and file name."""


class LogCollector:
    """Feeds container logs to the store. A failure of the store never stops a pod. If there is no store, the collector
    only removes files."""

    def __init__(self, config: AgentConfig) -> None:
        self._config = config
        self._logs_dir = config.logs_dir.resolve()
        self.store: LogStore | None = None
        self.is_configured = config.logs is not None
        self.is_enabled = config.logs is not None and config.logs.collect
        self.problem = "it is starting"
        """Why there is no store, although it is enabled."""
        self._queue = FairThreads(THREADS, share=1, name="log-store")
        # Draining has its own pool, so that reading a long log does not delay container starts.
        self._draining = FairThreads(THREADS, share=1, name="log-drain")
        self._pods: dict[str, _TrackedPod] = {}
        """Keyed by the name of the pod's log directory."""
        self._shippers: list[Shipper] = []
        self._gaps = Gaps(config.log_store_dir.with_name("log-gaps.json"))

    async def open(self) -> None:
        """Open the store. Call this before the first pod is synced. If opening fails, `run` tries again."""
        settings = self._config.logs
        if settings is None or not settings.collect or self.store is not None:
            return
        try:
            store = await asyncio.to_thread(_open_store, self._config, settings.max_bytes, settings.max_age_seconds)
        except OSError as error:
            self.problem = str(error)
            return
        self.store = store
        for component, path in self._config.own_logs.items():
            self._submit_tracking(_TrackedLog(path, LogSource(component=component), True))
        for pod in self._pods.values():
            for each in pod.logs.values():
                self._submit_tracking(each)
        store.start()

    async def run(self) -> None:
        """Keep the store within the free space, and report its problems."""
        while True:
            await self.open()
            if self.store is not None and self._gaps.are_pending:
                await asyncio.to_thread(_call_and_log_errors, partial(self._gaps.move_to, self.store))
            if problem := await asyncio.to_thread(self._apply_disk_budget):
                report_failure(f"logs are not stored: {problem}")
            else:
                report_healthy()
            await asyncio.sleep(until_tick(CHECK_SECONDS))

    async def ship(self) -> None:
        """Send the lines to the configured receivers. Each receiver has a task, which reports its own failures."""
        settings = self._config.logs
        if settings is None or not (settings.store or settings.forward):
            return
        while self.store is None:  # noqa: ASYNC110 - `run` tries to open the store at the same pace
            await asyncio.sleep(CHECK_SECONDS)
        self._shippers = create_shippers(self.store, settings, self._config.log_store_dir / "shipping")
        async with asyncio.TaskGroup() as group:
            for shipper in self._shippers:
                group.create_task(supervise(shipper.name, shipper.run, critical=False))

    def _apply_disk_budget(self) -> str:
        config, store = self._config, self.store
        if store is None or config.logs is None:
            return self.problem
        stats = store.stats()
        thresholds = THRESHOLDS if config.eviction_hard is None else config.eviction_hard
        try:
            config.log_store_dir.mkdir(0o700, exist_ok=True)  # somebody may have removed the directory to free space
            disk = shutil.disk_usage(config.log_store_dir)
            store.set_max_bytes(
                budget(config.logs.max_bytes, stats["bytes"], Observation(disk.free, disk.total), thresholds)
            )
        except OSError as error:
            return str(error)
        return stats["problem"]

    async def close(self) -> None:
        if self.store is not None:
            for namespace in {self._namespace(self._logs_dir / name) for name in self._pods}:
                await self._submit_and_wait(namespace, lambda: None)
            await self._submit_and_wait("", self.store.close)
            self.store = None
        self._queue.shutdown(wait=False)
        self._draining.shutdown(wait=False)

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

    async def expect(self, pod: v1.Pod, name: str, attempt: int) -> None:
        """Register a log before its container starts. The store then finds the log even if the agent crashes and the
        pod is deleted before the agent is back."""
        if (tracking := self._track(pod, name, attempt, running=True)) is not None:
            await asyncio.shield(asyncio.wrap_future(tracking))

    def observe(self, pod: v1.Pod, containers: Iterable[Container]) -> None:
        """Update the store after the pod's labels or the states of its containers have changed."""
        for container in containers:
            self._track(pod, container.name, container.attempt, container.state is not ContainerState.EXITED)
        tracked = self._pods.get(log_dir_name(pod))
        if tracked is not None and not any(each.running for each in tracked.logs.values()):
            tracked.sources = PodSources()  # Free the cached pod object; there can be many finished pods.

    def _track(self, pod: v1.Pod, name: str, attempt: int, running: bool) -> Future[None] | None:
        if not self.is_enabled or not self._config.real:
            return None
        tracked, key = self._pods.setdefault(log_dir_name(pod), _TrackedPod()), (name, f"{attempt}.log")
        source = tracked.sources.get(pod, name, attempt)
        if (known := tracked.logs.get(key)) is None:
            known = tracked.logs[key] = _TrackedLog(self._path(pod, name, attempt), source, running)
        elif (known.source.labels, known.running) == (source.labels, running):
            return None
        else:  # Keep this run's image: the spec may have changed since.
            known.source, known.running = replace(source, image=known.source.image), running
        self._submit_tracking(known)
        return known.tracking

    def _submit_tracking(self, entry: _TrackedLog) -> None:
        """Queue a call of `track`, unless one is already queued for this log."""
        store, last = self.store, entry.tracking
        if store is not None and (last is None or last.running() or last.done()):
            entry.tracking = self._submit(
                entry.source.namespace, lambda: store.track(entry.path, entry.source, entry.running)
            )

    def _namespace(self, path: Path) -> str:
        """Return the namespace of a pod's log directory, or of a log file in it."""
        return (path if path.parent == self._logs_dir else path.parent.parent).name.partition("_")[0]

    def _path(self, pod: v1.Pod, name: str, attempt: int) -> Path:
        return self._logs_dir.joinpath(log_dir_name(pod), name, f"{attempt}.log")

    async def flush(self, path: Path) -> None:
        """Store a log's lines before a rotation, which compresses and removes older files."""
        if self.store is not None:
            await self._drain(self.store.flush, path)
        elif await asyncio.to_thread(any, glob(path.parent, f"{path.name}.*")):  # The first rotation loses nothing.
            await self._record_gaps([path])

    @asynccontextmanager
    async def removing(self, pod: v1.Pod, containers: Iterable[Container]) -> AsyncIterator[None]:
        """Wrap the removal of containers. Their last lines are stored first, because Docker removes their logs too."""
        containers = list(containers) if self._config.real else []
        self.observe(pod, containers)
        paths = [self._path(pod, each.name, each.attempt) for each in containers]
        await self._store_last_lines(paths)
        yield
        await self._remove(paths)

    def pod_directories(self, uid: str = "") -> dict[str, Path]:
        """The log directories, by the uids of their pods."""
        found = {path.name.rpartition("_")[2]: path for path in glob(self._logs_dir, "*_*_*")}
        return {key: path for key, path in found.items() if uid in ("", key)}

    async def finish_pod(self, uid: str) -> None:
        """Store the last lines of an orphaned pod, before its sandboxes are removed."""
        await self._store_last_lines(list(self.pod_directories(uid).values()))

    async def remove_pod(self, uid: str) -> None:
        if self._config.real:
            tracked = (self._logs_dir / name for name in self._pods if name.endswith(f"_{uid}"))
            paths = list({*self.pod_directories(uid).values(), *tracked})
            await self._store_last_lines(paths)
            await self._remove(paths)

    async def _store_last_lines(self, paths: list[Path]) -> None:
        if (store := self.store) is None:
            await self._record_gaps(paths)
        elif paths:
            await self._submit_and_wait(self._namespace(paths[0]), lambda: None)
            for path in paths:
                await self._drain(store.finish, path)

    async def _record_gaps(self, paths: list[Path]) -> None:
        if self.is_enabled:
            await asyncio.to_thread(_call_and_log_errors, partial(self._gaps.add, paths))

    async def _drain(self, method: Callable[[Path], None], path: Path) -> None:
        call = partial(_call_and_log_errors, partial(method, path))
        await asyncio.wrap_future(self._draining.submit_for(self._namespace(path), call))

    async def _remove(self, paths: list[Path]) -> None:
        for path in paths:
            await asyncio.to_thread(_remove_files, path)
            if path.parent == self._logs_dir:
                self._pods.pop(path.name, None)
            elif (pod := self._pods.get(path.parent.parent.name)) is not None:
                pod.logs.pop((path.parent.name, path.name), None)
            if self.store is not None:
                self._submit(self._namespace(path), partial(self.store.forget, path))

    def _submit(self, namespace: str, call: Callable[[], None]) -> Future[None]:
        return self._queue.submit_for(namespace, partial(_call_and_log_errors, call))

    async def _submit_and_wait(self, namespace: str, call: Callable[[], None]) -> None:
        await asyncio.wrap_future(self._submit(namespace, call))


def collect_last_lines(config: AgentConfig) -> None:
    """Store the last lines of the logs. Call this when no agent runs, before all containers are removed. Blocks."""
    if not exists(config.log_store_dir):
        return

    def collect() -> None:
        store = _open_store(config, sys.maxsize, sys.maxsize)  # the next agent applies the retention
        try:
            store.finish(config.logs_dir.resolve())
        finally:
            store.close()

    _call_and_log_errors(collect)


def _open_store(config: AgentConfig, max_bytes: int, max_age_seconds: int) -> LogStore:
    return LogStore(config.log_store_dir, config.node_name, max_bytes, max_age_seconds)


def _call_and_log_errors(call: Callable[[], None]) -> None:
    try:
        call()
    except OSError as error:
        log.warning("could not store logs: error=%s", error)


def _remove_files(path: Path) -> None:
    """Remove a pod's directory, or a container's log with its rotated files."""
    with suppress(OSError):
        for each in [path, *(glob(path.parent, f"{path.name}.*") if path.suffix == ".log" else ())]:
            tree.remove(each)

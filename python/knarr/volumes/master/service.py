"""Starts a runner for each task, if this master is the acting master (masters.py).

It is part of the controllers' process.
"""

import asyncio
import itertools
import json
import logging
import math
import os
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from typing import Final

from knarr.client.errors import ApiError, NotFound
from knarr.client.http import HttpClient
from knarr.client.informer import Informer, ObjectSink, VersionSink
from knarr.client.protocol import Object
from knarr.client.resources import CONFIG_MAPS
from knarr.cluster.config import Config, saved_settings
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings.volume_backup_settings import with_saved_values
from knarr.cluster.supervision import notify
from knarr.kits.system.programs import run_program
from knarr.kits.tasks import Latch, TaskSet
from knarr.volumes.conventions import tasks as volume_tasks
from knarr.volumes.master import masters, objects, tasks
from knarr.volumes.master.schedule import BACKUPS_MAX
from knarr.volumes.master.scheduler import Scheduler, end_schedule
from knarr.volumes.master.tasks import Task

log = logging.getLogger(__name__)

RUNNERS_MAX: Final = BACKUPS_MAX + 4  # The schedule must leave room for users' commands.
RUNNER_FAILURES_MAX: Final = 5
RESTART_SECONDS: Final = 2.0
BUSY_SECONDS, IDLE_SECONDS = 5.0, 60.0
"""How often a master checks whether it is the acting master: while there are tasks, and while it only has a
schedule.
"""
DEBOUNCE_SECONDS: Final = 0.1
KEEP_SECONDS: Final = {"done": 60.0, "failed": 3600.0}
"""How long an ended task stays, so that a command or `knarr volume list` can show its outcome. A failed restore
stays until it is resolved."""


def select_runnable(known: Sequence[Task]) -> list[Task]:
    """The tasks that may run now: those that have begun, and then the oldest task of each claim."""
    runnable: list[Task] = []
    taken: set[str] = set()
    for task in sorted((each for each in known if not each.has_ended), key=lambda each: each.state.phase != "running"):
        is_only_to_be_ended = task.is_cancelled and task.state.phase == "waiting"
        if is_only_to_be_ended or taken.isdisjoint(task.request.claims):
            runnable.append(task)
        taken.update(task.request.claims)
    return runnable


def select_expired(config_maps: list[Object], now: float) -> list[str]:
    """The names of the tasks to delete, the earliest first.

    A failed restore must be deleted before the later restore that resolved it. Otherwise the failure would look
    unresolved again. Of a claim's expired but unresolved restores, the newest is kept.
    """
    summaries = volume_tasks.summarize(config_maps)
    unresolved = volume_tasks.unresolved_restores(summaries)
    resolved = {each.name for each in summaries if each.is_failed_restore} - {each.name for each in unresolved}

    def is_due(task: Task) -> bool:
        phase = "done" if task.request.is_scheduled or task.name in resolved else task.state.phase
        return task.has_ended and not 0 <= now - task.state.ended < KEEP_SECONDS[phase]

    due = {task.name: task.state.ended for task in tasks.in_order(config_maps) if is_due(task)}
    kept = volume_tasks.failed_restores([each for each in unresolved if each.name in due])
    return sorted(due.keys() - {each.name for each in kept.values()}, key=due.__getitem__)


class VolumeService:
    def __init__(self, client: HttpClient, config: Config) -> None:
        self._client, self._config = client, config
        self._changed = Latch()
        self._tasks = ObjectSink(lambda *_: self._changed.set())
        self._scheduler: Scheduler | None = None
        self._scheduler_work = TaskSet("volume-schedule")
        self._work = TaskSet("volume-tasks")
        self._runners: dict[str, tuple[Task, asyncio.Task[None]]] = {}
        self._unseen: Task | None = None  # created here, and not yet reported by the watch
        self._is_registered = False

    async def run(self) -> None:
        watch = Informer(self._client, CONFIG_MAPS, self._tasks, namespace=tasks.NAMESPACE, label_selector=tasks.LABEL)
        sink, selector = VersionSink(lambda *_: self._changed.set()), f"metadata.name={masters.CONFIG_MAP}"
        entries = Informer(self._client, CONFIG_MAPS, sink, namespace=tasks.NAMESPACE, field_selector=selector)
        try:
            self._work.supervise("volume-tasks", watch.run, critical=False)
            self._work.supervise("volume-masters", entries.run, critical=False)
            self._start_scheduler()
            await watch.synced.wait()
            while True:
                try:
                    seconds = await self._step()
                except ApiError as error:  # The runners wait for the API themselves.
                    log.info("cannot look after the tasks on volumes", extra={"error": str(error)})
                    seconds = BUSY_SECONDS
                await self._changed.wait(None if seconds == math.inf else seconds)
                await asyncio.sleep(DEBOUNCE_SECONDS)
        finally:
            await self._scheduler_work.close()
            await self._work.close()

    def _start_scheduler(self) -> None:
        if self._config.volume_backup_dir:
            self._scheduler = Scheduler(self._client, self._config, self._changed.set)
            for name, informer in self._scheduler.informers.items():
                self._scheduler_work.supervise(f"volume-{name}", informer.run, critical=False)

    async def _follow_settings(self) -> None:
        """Reload the settings, because they can change while this master runs.

        `knarr host remove --restore` changes them so that this master takes over a lost master's backups.
        """
        try:
            config = with_saved_values(self._config, saved_settings(self._config.data_dir))
        except Refusal:  # `knarr status` reports a damaged file.
            return
        if config != self._config and config.volume_backup_dir:
            await self._scheduler_work.close()
            self._scheduler_work = TaskSet("volume-schedule")
            self._config = config
            self._start_scheduler()

    async def _step(self) -> float:
        """Run one round. Returns the seconds to wait for the next round. A change ends that wait early."""
        await self._follow_settings()
        known = tasks.in_order(list(self._tasks.objects.values()))
        if self._is_registered and not (known or self._scheduler or self._runners):
            return math.inf
        if self._scheduler is not None:
            await self._scheduler.remove_stale_caches()
        listed, was_last = await masters.register(self._client, self._config)
        if was_last:
            await end_schedule(self._client)
        self._is_registered = True
        seconds = BUSY_SECONDS if any(not task.has_ended for task in known) else IDLE_SECONDS
        if not await masters.is_acting(self._client, self._config, listed):
            for _, runner in self._runners.values():
                runner.cancel()
            return seconds
        self._start_runners(known)
        await self._delete_ended()
        if self._scheduler is None:
            return seconds
        if self._unseen is not None and all(task.id != self._unseen.id for task in known):
            known = await tasks.list_tasks(self._client)
        else:
            self._unseen = None
        created, wait = await self._scheduler.step(known)
        self._unseen = created or self._unseen
        return min(seconds, wait)

    def _start_runners(self, known: Sequence[Task]) -> None:
        self._runners = {key: each for key, each in self._runners.items() if not each[1].done()}
        busy = {claim for task, _ in self._runners.values() for claim in task.request.claims}
        for task in select_runnable(known):
            is_free = task.is_cancelled or (busy.isdisjoint(task.request.claims) and len(self._runners) < RUNNERS_MAX)
            if task.id not in self._runners and is_free:
                self._runners[task.id] = task, self._work.spawn(self._run_task(task), task.id)
                self._runners[task.id][1].add_done_callback(lambda _: self._changed.set())
                busy.update(task.request.claims)

    async def _delete_ended(self) -> None:
        for name in select_expired(list(self._tasks.objects.values()), time.time()):
            with suppress(NotFound):
                await self._client.delete(CONFIG_MAPS, name, tasks.NAMESPACE)

    async def _run_task(self, task: Task) -> None:
        arguments = [sys.executable, "-P", "-m", "knarr.cluster.volumes", self._config.data_dir, task.id]
        variables = {name: value for name, value in os.environ.items() if name != notify.FD_VARIABLE}
        for attempt in itertools.count(1):
            ended = await run_program(arguments, variables=variables, grace_seconds=RESTART_SECONDS)
            found = await objects.find(self._client, CONFIG_MAPS, task.name, tasks.NAMESPACE)
            if (current := Task.parse(found) if found else None) is None or current.has_ended:
                _log_outcome(current)
                return
            why = ended.errors[-1] if ended.errors else f"exit code {ended.code}"
            log.warning("a task on volumes was interrupted", extra={"task": str(task.request), "error": why})
            if ended.code > 0 and attempt >= RUNNER_FAILURES_MAX and not current.read_checkpoint().must_finish:
                await self._give_up(current, why)
                return
            await asyncio.sleep(min(attempt * RESTART_SECONDS, IDLE_SECONDS))

    async def _give_up(self, task: Task, why: str) -> None:
        hint = f"see {self._config.paths.log('controllers')} on {self._config.node_name}"
        state = replace(task.state, phase="failed", error=f"its process failed: {why}", hint=hint, ended=time.time())
        patch = {"data": {"state": json.dumps(asdict(state))}}
        await self._client.patch(CONFIG_MAPS, task.name, patch, tasks.NAMESPACE)


def _log_outcome(task: Task | None) -> None:
    if task is not None and task.state.error:
        log.warning("a task on volumes failed", extra={"task": str(task.request), "error": task.state.error})
    elif task is not None:
        log.info("a task on volumes is done", extra={"task": str(task.request), "result": task.state.messages})

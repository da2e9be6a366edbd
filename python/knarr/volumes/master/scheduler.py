"""Updates the backup schedule's annotations on each local volume, and creates a task for each backup that is due."""

import asyncio
import math
import os
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from knarr.client.errors import NotFound
from knarr.client.events import Event, Recorder
from knarr.client.http import HttpClient
from knarr.client.informer import Informer, ObjectSink
from knarr.client.protocol import Client, Object
from knarr.client.resources import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings.backup_s3_settings import is_url
from knarr.kits.objects import annotations_of, is_ready, name_of
from knarr.kits.restic import remove_other_caches
from knarr.kits.system.paths import read_if_present, short_id
from knarr.settings.parsing import NEVER, parse_schedule
from knarr.settings.volume_settings import parse_interval_min
from knarr.volumes.conventions.backups import (
    DUE_ANNOTATION,
    EVERY_ANNOTATION,
    INTERVAL_ANNOTATION,
    INTERVAL_NOT_MET,
    NODE_ABSENT,
    RESULT_ANNOTATION,
    BackupResult,
    is_local_path,
)
from knarr.volumes.master import objects, schedule, tasks
from knarr.volumes.master.interval import Interval, choose_interval
from knarr.volumes.master.results import LOOKUP_ANNOTATION, record_result
from knarr.volumes.master.tasks import Request, Task
lazy from knarr.volumes.master.documents import Options

# How often to check that the backups still exist. It is a little less than the service's period, so every round checks.
PRESENCE_SECONDS: Final = 50.0
PRESENCE_WAIT_SECONDS: Final = 1.0
RETURN_SECONDS: Final = 10.0  # how often the scheduler checks whether an absent node is back
# Repeat the Event this often, because Events expire after an hour. A tenant can learn about a volume only from Events.
NOTICE_SECONDS: Final = 1800.0


class Scheduler:
    def __init__(self, client: HttpClient, config: Config, on_change: Callable[[], None]) -> None:
        self._client, self._config = client, config
        self._volumes = ObjectSink(lambda *_: on_change(), keep=_without_managed_fields)
        self._claims = ObjectSink(lambda *_: on_change(), keep=_claim_metadata)
        self.informers = {
            "volumes": Informer(client, PERSISTENT_VOLUMES, self._volumes),
            "claims": Informer(client, PERSISTENT_VOLUME_CLAIMS, self._claims),
        }
        self._looking: asyncio.Future[set[str]] | None = None
        self._look_again_at = 0.0
        self._next_lookup_at = 0.0
        cron = config.volume_backup_schedule_cron
        self._schedule = None if cron == NEVER else parse_schedule(cron)
        self._floor = 0 if cron == NEVER else parse_interval_min(config.volume_backup_interval_min)
        self._turns: dict[str, int] = {}  # see `by_turn` in schedule.py
        self._recorder = Recorder(client, "knarr-volumes", config.node_name)
        self._noticed: dict[tuple[str, str | None, str], float] = {}  # when an Event was last recorded

    async def step(self, known: Sequence[Task]) -> tuple[Task | None, float]:
        """Run one round. Returns the task that was created, if any, and the seconds until the next round.

        Raises ApiError.
        """
        if not all(informer.synced.is_set() for informer in self.informers.values()):
            return None, 1.0
        now = time.time()
        target = self._target_id()
        volumes = await self._update_annotations(target, now)
        await self._report_gone_backups(volumes, target, known)
        if (lookup := await self._repeat_lookups(volumes, known)) is not None:
            return lookup, 0.0
        if self._schedule is None:
            return None, math.inf
        starts = {claim: schedule.start_time(volume, self._next_run_after, now) for claim, volume in volumes.items()}
        hosts = {claim: objects.host_of(volume) for claim, volume in volumes.items()}
        retried = (claim for claim, start in starts.items() if now < start < math.inf)
        stranded = [claim for claim in retried if BackupResult.of(volumes[claim]).reason == NODE_ABSENT]
        returned = await self._ready_hosts({hosts[claim] for claim in stranded})
        for claim in stranded:
            starts[claim] = now if hosts[claim] in returned else min(starts[claim], now + RETURN_SECONDS)
        due = schedule.by_turn(starts, self._turns, now)
        if not (free := schedule.select_startable(due, hosts, known, now)):
            return None, schedule.SETTLE_SECONDS if due else min(starts.values(), default=math.inf) - now
        candidates = {claim for claim, start in starts.items() if start < math.inf}
        (group,) = objects.group_by_pods(free[:1], candidates, await objects.pods_near(self._client, free[:1]))
        namespaces = {objects.split_claim(claim)[0] for claim in volumes}
        self._turns = {namespace: turn for namespace, turn in self._turns.items() if namespace in namespaces}
        self._turns[objects.split_claim(free[0])[0]] = max(self._turns.values(), default=0) + 1
        return await tasks.create_task(self._client, Request("backup", group, {"scheduled": True})), 0.0

    async def _ready_hosts(self, hosts: set[str]) -> set[str]:
        nodes = {host: await objects.node_with_host_name(self._client, host) for host in hosts}
        return {host for host, node in nodes.items() if node is not None and is_ready(node)}

    async def remove_stale_caches(self) -> None:
        """Remove this master's caches of the repositories of deleted claims."""
        if self.informers["claims"].synced.is_set():
            names = {short_id("/".join(claim)) for claim in self._claims.objects}
            await asyncio.to_thread(remove_other_caches, self._config.paths.volume_backup_cache, names, time.time())

    async def _repeat_lookups(self, volumes: dict[str, Object], known: Sequence[Task]) -> Task | None:
        """Start a task for the volumes whose newest backup is still unknown; see backup_lookup.py."""
        busy = {claim for task in known if not task.has_ended for claim in task.request.claims}
        claims = sorted(claim for claim in volumes.keys() - busy if LOOKUP_ANNOTATION in annotations_of(volumes[claim]))
        if not claims or time.monotonic() < self._next_lookup_at:
            return None
        self._next_lookup_at = time.monotonic() + PRESENCE_SECONDS
        options: Options = {"claim": claims[0], "prefix": "", "lookup": True, "scheduled": True}
        return await tasks.create_task(self._client, Request("list-backups", claims, options))

    def _target_id(self) -> str:
        """The id of this master's target. It is "" (unknown) for a directory that another master may have used."""
        target_id, _, location = read_if_present(self._config.paths.volume_backup_target).decode().partition(" ")
        if location == self._config.volume_backup_dir:
            return target_id
        # Buckets are not polled, so an unknown bucket counts as new. The first backup then reads its id.
        return "new" if location or is_url(self._config.volume_backup_dir or "") else ""

    async def _update_annotations(self, target: str, now: float) -> dict[str, Object]:
        """Update the schedule's annotations on the volumes. Returns the bound local volumes, by their claims."""
        bound = {}
        self._noticed = {key: at for key, at in self._noticed.items() if time.monotonic() - at < NOTICE_SECONDS}
        for volume in [each for each in self._volumes.objects.values() if is_local_path(each)]:
            name = objects.claim_of(volume)
            claim = self._claims.objects.get(objects.split_claim(name))
            interval = await self._interval_of(claim, volume) if claim else Interval()
            after = schedule.with_interval(self._next_run_after, interval) if self._schedule else None
            wanted = {
                DUE_ANNOTATION: schedule.due_annotation(volume, claim, after, target, now),
                INTERVAL_ANNOTATION: interval.annotation(),
            }
            with suppress(NotFound):
                if any(annotations_of(volume).get(key) != value for key, value in wanted.items()):
                    volume = await _annotate(self._client, volume, wanted)
                if name:
                    bound[name] = volume
        return bound

    async def _interval_of(self, claim: Object, volume: Object) -> Interval:
        """A claim's backup interval. If it differs from the requested interval, an Event tells the claim's owner."""
        text = None if objects.is_excluded(claim) else annotations_of(claim).get(EVERY_ANNOTATION)
        interval = choose_interval(text, self._floor, BackupResult.of(volume))
        if interval.notice and (key := (claim["metadata"]["uid"], text, interval.hint)) not in self._noticed:
            self._noticed[key] = time.monotonic()
            names = {each: claim["metadata"][each] for each in ("namespace", "name", "uid")}
            regarding = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", **names}
            message = f"{interval.notice}; to fix: {interval.hint}"
            self._recorder.record(Event(regarding, INTERVAL_NOT_MET.code, message, "Warning"))
            await self._recorder.flush()
        return interval

    async def _report_gone_backups(self, volumes: dict[str, Object], target: str, known: Sequence[Task]) -> None:
        """Report an unmounted directory or a deleted repository. A bucket is not checked until the next backup."""
        location = self._config.volume_backup_dir or ""
        results = {claim: BackupResult.of(volume) for claim, volume in volumes.items()}
        good = {
            claim
            for claim, result in results.items()
            if result.id and target in ("", result.target) and not result.error
        }
        good -= {claim for task in known if not task.has_ended for claim in task.request.claims}
        if is_url(location) or not good or time.monotonic() < self._look_again_at:
            return
        if self._looking is None or self._looking.done():  # A file system that hangs must not hold up the tasks.
            self._looking = asyncio.ensure_future(asyncio.to_thread(_without_snapshots, Path(location), good))
        self._look_again_at = time.monotonic() + PRESENCE_SECONDS
        if (await asyncio.wait([self._looking], timeout=PRESENCE_WAIT_SECONDS))[0]:
            for claim in self._looking.result() & good:
                gone = Refusal(f"its backups are gone from {location}", "mount its disk if that is missing")
                await record_result(self._client, name_of(volumes[claim]), results[claim], gone)

    def _next_run_after(self, instant: float) -> float:
        assert self._schedule is not None
        return self._schedule.after(int(instant)) or float(1 << 33)


async def end_schedule(client: Client) -> None:
    """Clear the due times and failures, because backups were switched off. Raises ApiError."""
    for volume in (await client.list(PERSISTENT_VOLUMES))["items"]:
        if annotations_of(volume).keys() & {DUE_ANNOTATION, INTERVAL_ANNOTATION, RESULT_ANNOTATION}:
            result = replace(BackupResult.of(volume), failed="", error="", hint="", reason="")
            with suppress(NotFound):
                changes = {DUE_ANNOTATION: None, INTERVAL_ANNOTATION: None, RESULT_ANNOTATION: result.text()}
                await _annotate(client, volume, changes)


def _without_snapshots(directory: Path, claims: set[str]) -> set[str]:
    def has_snapshot(claim: str) -> bool:
        try:
            return bool(os.listdir(directory / claim / "snapshots"))
        except OSError:
            return False

    return {claim for claim in claims if not has_snapshot(claim)}


async def _annotate(client: Client, volume: Object, annotations: dict[str, str | None]) -> Object:
    return await client.patch(PERSISTENT_VOLUMES, name_of(volume), {"metadata": {"annotations": annotations}})


def _without_managed_fields(volume: Object) -> Object:
    return volume | {"metadata": {key: value for key, value in volume["metadata"].items() if key != "managedFields"}}


def _claim_metadata(claim: Object) -> Object:
    metadata, annotations = claim["metadata"], annotations_of(claim)
    kept = {
        key: metadata[key]
        for key in ("namespace", "name", "uid", "resourceVersion", "ownerReferences")
        if key in metadata
    }
    own = {key: annotations[key] for key in (objects.BACKUP, EVERY_ANNOTATION) if key in annotations}
    return {"metadata": kept | {"annotations": own}}

"""Keeps `knarr.dev/backup-due` on each local volume, and creates the tasks of the backups that are due."""

from __future__ import annotations

import asyncio
import math
import os
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from knarr.client.errors import NotFound
from knarr.client.informer import Informer, ObjectSink
from knarr.client.protocol import Client, Object
from knarr.client.resources import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings.backup_s3_settings import is_url
from knarr.cluster.settings.parsing import NEVER, parse_schedule
from knarr.cluster.volumes import objects, schedule, tasks
from knarr.cluster.volumes.results import LOOKUP_ANNOTATION, record_result
from knarr.cluster.volumes.tasks import Request, Task
from knarr.conventions.volume_backups import DUE_ANNOTATION, RESULT_ANNOTATION, BackupResult, is_local_path
from knarr.kits.objects import annotations_of, name_of
from knarr.kits.restic import remove_other_caches
from knarr.kits.system.paths import read_if_present, short_id

if TYPE_CHECKING:
    from knarr.cluster.volumes.documents import Options

PRESENCE_SECONDS: Final = 50.0  # a little less than the service's period, so that each of its rounds checks
PRESENCE_WAIT_SECONDS: Final = 1.0


class Scheduler:
    def __init__(self, client: Client, config: Config, on_change: Callable[[], None]) -> None:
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

    async def step(self, known: Sequence[Task]) -> tuple[Task | None, float]:
        """Returns the task that it has created, and the seconds until it has more to do. Raises ApiError."""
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
        starts = {claim: schedule.start_time(volume, self._after, now) for claim, volume in volumes.items()}
        due = sorted((claim for claim, start in starts.items() if start <= now), key=starts.__getitem__)
        hosts = {claim: objects.host_of(volume) for claim, volume in volumes.items()}
        if not (free := schedule.select_startable(due, hosts, known, now)):
            return None, schedule.SETTLE_SECONDS if due else min(starts.values(), default=math.inf) - now
        candidates = {claim for claim, start in starts.items() if start < math.inf}
        (group,) = objects.group_by_pods(free[:1], candidates, await objects.pods_near(self._client, free[:1]))
        return await tasks.create_task(self._client, Request("backup", group, {"scheduled": True})), 0.0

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
        """The id of this master's target. It is "" for a directory that another master may have used before."""
        target_id, _, location = read_if_present(self._config.paths.volume_backup_target).decode().partition(" ")
        if location == self._config.volume_backup_dir:
            return target_id
        # Buckets are not polled, so an unknown one counts as new. The first backup then reads its id.
        return "new" if location or is_url(self._config.volume_backup_dir or "") else ""

    async def _update_annotations(self, target: str, now: float) -> dict[str, Object]:
        """Returns the bound local volumes, by their claims."""
        after, bound = self._after if self._schedule else None, {}
        for volume in [each for each in self._volumes.objects.values() if is_local_path(each)]:
            claim = objects.claim_of(volume)
            due = schedule.due_annotation(
                volume, self._claims.objects.get(objects.split_claim(claim)), after, target, now
            )
            with suppress(NotFound):
                if due != annotations_of(volume).get(DUE_ANNOTATION):
                    volume = await _annotate(self._client, volume, {DUE_ANNOTATION: due})
                if claim:
                    bound[claim] = volume
        return bound

    async def _report_gone_backups(self, volumes: dict[str, Object], target: str, known: Sequence[Task]) -> None:
        """Notice an unmounted directory or a deleted repository. For a bucket, only the next backup does."""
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

    def _after(self, instant: float) -> float:
        assert self._schedule is not None
        return self._schedule.after(int(instant)) or float(1 << 33)


async def end_schedule(client: Client) -> None:
    """Backups were switched off, so none is due or failing any more. Raises ApiError."""
    for volume in (await client.list(PERSISTENT_VOLUMES))["items"]:
        if annotations_of(volume).keys() & {DUE_ANNOTATION, RESULT_ANNOTATION}:
            result = replace(BackupResult.of(volume), failed="", error="", hint="", reason="")
            with suppress(NotFound):
                await _annotate(client, volume, {DUE_ANNOTATION: None, RESULT_ANNOTATION: result.text()})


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
    own = {objects.BACKUP: annotations[objects.BACKUP]} if objects.BACKUP in annotations else {}
    return {"metadata": kept | {"annotations": own}}

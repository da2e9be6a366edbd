"""Finds the newest backup of data that came back from the bin, for `knarr volume list` and `knarr host remove`.

A restore from the bin must work even while the backups cannot be read. So the restored volume gets an annotation with
the source of its data, and keeps it until the lookup succeeds. The scheduler retries the lookup by starting the task
`list-backups` with the option `lookup`.
"""

import asyncio
import json
from contextlib import suppress
from dataclasses import replace
from typing import Final

from knarr.client.resources import PERSISTENT_VOLUMES
from knarr.cluster import identity
from knarr.cluster.refusal import Refusal
from knarr.kits.objects import annotations_of, name_of
from knarr.kits.restic import ResticError
from knarr.kits.text.timestamps import format_time
from knarr.volumes.conventions.backups import RESULT_ANNOTATION, BackupResult
from knarr.volumes.master import objects, sources
from knarr.volumes.master.context import Context
from knarr.volumes.master.masters import unreachable_backups
from knarr.volumes.master.results import LOOKUP_ANNOTATION, annotate
from knarr.volumes.master.sources import Source

SECONDS_MAX: Final = 20.0


async def request_for(context: Context, source: Source) -> str | None:
    """The annotation that requests a lookup for `source`; None if the cluster makes no backups. Raises ApiError."""
    has_backups = context.config.volume_backup_dir or await unreachable_backups(context.client, context.config)
    return json.dumps(source.saved()) if has_backups else None


async def look_up_claims(context: Context) -> None:
    volumes = await objects.local_claims(context.client)
    for claim in sorted(volumes.keys() & set(context.task.request.claims)):
        await look_up(context, name_of(volumes[claim]))


async def look_up(context: Context, name: str) -> None:
    """Find the newest backup of the data that a volume was restored from, and annotate the volume. Raises ApiError.

    The recorded result has no target id, so the volume's next backup is due no later than a new volume's.
    """
    volume = await objects.find(context.client, PERSISTENT_VOLUMES, name)
    if volume is None or LOOKUP_ANNOTATION not in annotations_of(volume):
        return
    result = BackupResult.of(volume)
    source = None
    with suppress(ValueError, TypeError):  # Parsing fails only if somebody has edited the annotation.
        source = Source(**json.loads(annotations_of(volume)[LOOKUP_ANNOTATION]))
    if source is not None and not result.id:
        try:
            async with asyncio.timeout(SECONDS_MAX):
                backups = await sources.backups_of(context.config, source.claim)
        except Refusal, ResticError, OSError:  # This includes the timeout.
            return
        if backup := sources.newest_backup_of(source, backups.readable, identity.cluster_id(context.config)):
            result = replace(result, time=format_time(backup.time), id=backup.short_id, consistency=backup.note)
    await annotate(context.client, name, {RESULT_ANNOTATION: result.text(), LOOKUP_ANNOTATION: None})

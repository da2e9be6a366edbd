"""Annotates PersistentVolumes with their backup results. volumes/conventions/backups.py reads the annotations."""

import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Final

from knarr.client.errors import NotFound
from knarr.client.protocol import Client
from knarr.client.resources import PERSISTENT_VOLUMES
from knarr.cluster.refusal import Refusal
from knarr.kits.text.timestamps import format_time
from knarr.volumes.conventions.backups import DAMAGED, NODE_ABSENT, RESULT_ANNOTATION, BackupResult
from knarr.volumes.master.objects import NodeAbsent

LOOKUP_ANNOTATION: Final = "knarr.dev/backup-lookup"  # see backup_lookup.py


class RepositoryDamaged(Refusal):
    """A file listed in the repository's index is missing or too short."""


async def record_result(client: Client, volume: str, result: BackupResult, failure: Refusal | None = None) -> None:
    """Record a backup's result on a volume, unless the volume is gone. Raises ApiError."""
    if failure is not None:
        reason = {RepositoryDamaged: DAMAGED, NodeAbsent: NODE_ABSENT}.get(type(failure), "")
        result = replace(
            result, failed=format_time(time.time()), error=failure.message, hint=failure.hint, reason=reason
        )
    await annotate(client, volume, {RESULT_ANNOTATION: result.text()})


async def annotate(client: Client, volume: str, annotations: Mapping[str, str | None]) -> None:
    """Annotate a volume, unless it is gone. Raises ApiError."""
    with suppress(NotFound):
        await client.patch(PERSISTENT_VOLUMES, volume, {"metadata": {"annotations": dict(annotations)}})

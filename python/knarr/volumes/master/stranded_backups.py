"""Chooses the backups for the claims of a lost host, and checks that they can be read. It changes nothing."""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final

from knarr.client.protocol import Object
from knarr.cluster import identity
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.volumes.conventions.backups import BackupResult
from knarr.volumes.master import objects, sources
from knarr.volumes.master.repository import Repository
from knarr.volumes.master.results import RepositoryDamaged
from knarr.volumes.master.source_choice import LastRestore
from knarr.volumes.master.sources import Source
from knarr.volumes.master.target import open_target

# A check reads all of a repository's data only if the repository is at most this large. The restore reads the data
# again, and the pods are down during both reads. For a larger repository, that would take minutes.
FULL_READ_BYTES_MAX: Final = 1 << 30


def backups_of_volume(volume: Object, backups: Sequence[Source], cluster: str) -> list[Source]:
    """The backups of a volume's present data, the newest first. Raises Refusal.

    Other backups under the same claim name are left out. They may be of an earlier volume, of data that a restore has
    replaced, or from a copy of the cluster.
    """
    result = BackupResult.of(volume)
    recorded = next((each for each in backups if each.short_id == result.id), None)
    created = seconds_or_zero(volume["metadata"].get("creationTimestamp"))
    since = max(created, LastRestore.of(volume).time, recorded.time if recorded else seconds_or_zero(result.time))
    own = sorted((each for each in backups if each.cluster == cluster), key=lambda each: -each.time)
    unrecorded = [each for each in own if each.time > since]  # The master died before it could record these backups.
    if recorded is None:
        if result.id and not unrecorded:
            raise Refusal(f"its newest backup, {result.id} of {result.time}, is gone or cannot be read")
        return unrecorded
    earlier = [each for each in own if each.series == recorded.series and each.time < recorded.time]
    return [*unrecorded, recorded, *earlier]


def of_one_moment(backups: Mapping[str, Sequence[Source]]) -> dict[str, Source] | None:
    """The newest set of backups that were made together, one for each claim. `backups` lists the newest first."""
    for first in next(iter(backups.values())):
        found = {claim: each for claim, own in backups.items() for each in own if each.group == first.group != ""}
        if len(found) == len(backups):
            return found
    return None


def as_of(volume: Object, backup: Source) -> tuple[float, bool]:
    """The time up to which a backup has every write, and whether that time is exact.

    If no exact time was recorded, this is the time when restic started, which is before the pods were frozen.
    """
    result = BackupResult.of(volume)
    exact = seconds_or_zero(result.as_of) if result.id == backup.short_id else 0
    return exact or backup.time, bool(exact)


class BackupReader:
    """Reads the backups of stranded volumes. The methods raise Refusal and ResticError."""

    def __init__(self, config: Config) -> None:
        self._config = config

    async def require_password(self) -> bool:
        """Fails unless the password opens the backups. Returns False if the target has never held a backup."""
        if (target := await asyncio.to_thread(open_target, self._config, False)) is None:
            return False
        for claim in (await asyncio.to_thread(target.claims))[:1]:
            with suppress(RepositoryDamaged):  # The damage matters only if this claim is to be restored.
                await sources.backups_of(self._config, claim)
        return True

    async def candidates(self, volume: Object) -> list[Source]:
        """The backups that `backups_of_volume` finds. There is at least one."""
        backups = await sources.backups_of(self._config, objects.claim_of(volume))
        if found := backups_of_volume(volume, backups.readable, identity.cluster_id(self._config)):
            return found
        if backups.damage is not None:
            raise backups.damage
        others = ", only backups of other data with its name" if backups.readable else ""
        raise Refusal(f"it has no backup in {self._config.volume_backup_dir}{others}")

    async def restored_from(self, volume: Object) -> list[Source]:
        """The backup that a volume was last restored from, if that still exists."""
        backups = await sources.backups_of(self._config, objects.claim_of(volume))
        return [each for each in backups.readable if each.id == LastRestore.of(volume).source]

    async def check(self, claim: str) -> bool:
        """Check a claim's repository. Returns whether all of its data was read."""
        target = await asyncio.to_thread(open_target, self._config, False)
        assert target is not None
        sizes = await asyncio.to_thread(target.storage.sizes, f"{claim}/data")
        is_small = sum(sizes.values()) <= FULL_READ_BYTES_MAX
        await Repository(self._config, target, claim).check(all_data=is_small)
        return is_small

"""Finds out whether a new claim holds the data of a deleted claim of the same name. Pure."""

from typing import Final

from knarr.client import resources as kinds
from knarr.client.protocol import Object
from knarr.diagnosis.data_table import claim_row
from knarr.kits.objects import at, uid_of
from knarr.undo import bin, volumes
from knarr.undo.facts import Facts
from knarr.undo.former_state import former_volume, known_keys
from knarr.undo.objects import Key
from knarr.volumes.conventions.backups import BackupResult

_CLOCK_SKEW_SECONDS: Final = 2  # A larger margin would confuse two deletions in a row.


def restored_sources(facts: Facts, volume: str) -> list[Object]:
    """The backups and the entries of the bin that were put into a volume since the entry, oldest first."""
    tasks = (
        task
        for key in known_keys(facts, kinds.CONFIG_MAPS)
        for task in (facts.live.get(key), *(each.before for each in facts.later.get(key, ())))
        if task
    )
    sources = (bin.restored_source(task, volume, facts.entry.time.timestamp()) for task in tasks)
    return sorted(filter(None, sources), key=lambda each: each["ended"])


def data_in_successor(facts: Facts, key: Key, former: Object) -> str:
    """Describe the data that the live claim has from the former claim.

    Returns "" if the live claim has unrelated data, or if the former data may still be in the bin.
    """
    live = facts.live.get(key) or {}
    name, former_name = volumes.volume_key(live).name, volumes.volume_key(former).name
    volume, deleted = (facts.volumes or {}).get(name), former_volume(facts, former_name)
    if volume is None or at(live, "status", "phase") != "Bound":
        return ""
    if name == former_name:
        return "the former volume" if claim_row(live, volume).has_data_of(claim_row(former, deleted)) else ""
    search, sources = facts.bins.get(key), restored_sources(facts, name)
    if search is None or search.entry or search.problem or not sources:
        return ""
    if _is_from_deletion(facts, key, former, sources[-1]):
        return "the former data"
    backup = BackupResult.of(deleted or {})
    return f"the backup of {backup.time}" if backup.id and sources[-1]["id"].startswith(backup.id) else ""


def _is_from_deletion(facts: Facts, key: Key, former: Object, source: Object) -> bool:
    """Whether a restore's source is the former claim's data.

    A task does not record which volume a bin entry came from. So assume that the bin entry came from the claim's last
    deletion before the bin entry was made.
    """
    if (source.get("kind"), source.get("note"), source.get("claim")) != ("bin", "deleted", key.full_name):
        return False
    deletions = (each for each in facts.later.get(key, ()) if each.operation == "delete")
    earlier = [each for each in deletions if each.time.timestamp() <= source["time"] + _CLOCK_SKEW_SECONDS]
    return bool(earlier) and uid_of(earlier[-1].before) == uid_of(former)

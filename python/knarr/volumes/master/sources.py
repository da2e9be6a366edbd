"""Finds the sources that a claim can be restored from (backups, bin entries and directories), and chooses one."""

import asyncio
import shlex
import time
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, cast

from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.kits import restic
from knarr.kits.text.byte_sizes import format_bytes
from knarr.kits.text.timestamps import format_time
from knarr.volumes.master.inventory import Inventory
from knarr.volumes.master.repository import Repository, Snapshot
from knarr.volumes.master.target import open_target
lazy from knarr.volumes.master.documents import BinItem, ClaimDetail, Item, SavedSource

if TYPE_CHECKING:
    from knarr.volumes.master.documents import SourceDetail

CLAIM_DETAILS: Final[tuple[ClaimDetail, ...]] = ("size", "storage_class", "access_modes", "policy")
ID_CHARACTERS_MIN: Final = 8
CLOCK_SKEW_SECONDS_MAX: Final = 300
UNSPECIFIC: Final = ("", "bin", "backup")  # the values of `--from` that ask for the newest


@dataclass(frozen=True, slots=True)
class Source:
    kind: Literal["bin", "backup", "directory"]
    id: str
    claim: str
    node: str  # for a backup, the node that it was made on
    time: float  # 0 for a directory
    used: int
    origin: str  # see `Lineage` in volumes/disk/local_volumes.py
    note: str  # why the source is in the bin, or the consistency of a backup
    cluster: str = ""
    series: str = ""
    length: int = 0  # the length of a backup, with the holes of sparse files
    details: dict[SourceDetail, str] = field(default_factory=dict)  # at least the `CLAIM_DETAILS`, which may be ""
    # Only the preparation needs the following fields, so they are not saved.
    files: int = 0
    group: str = ""  # equal for backups made together, and for directories last used together; not in release 0.5
    group_claims: tuple[str, ...] = ()

    @classmethod
    def of_directory(cls, item: Item | BinItem) -> Source:
        namespace = item["claim"].partition("/")[0]
        details: dict[SourceDetail, str] = {key: item[key] for key in CLAIM_DETAILS}
        if metadata := item.get("metadata"):
            details["metadata"] = metadata
        return cls(
            kind="directory",
            id=item["name"],
            claim=item["claim"],
            node=item["node"],
            time=0.0,
            used=item["used"] or 0,
            origin=item["origin"],
            series=item["series"],
            note="",
            details=details,
            group=item.get("pod_uid", ""),
            group_claims=tuple(f"{namespace}/{name}" for name in item.get("pod_claims", "").split(",") if name),
        )

    @classmethod
    def of_entry(cls, entry: BinItem) -> Source:
        return replace(cls.of_directory(entry), kind="bin", time=entry["time"], note=entry["reason"])

    @classmethod
    def of_snapshot(cls, claim: str, snapshot: Snapshot) -> Source:
        tags = snapshot.tags
        details: dict[SourceDetail, str] = {key: tags.get(key, "").replace("+", ",") for key in CLAIM_DETAILS}
        if metadata := tags.get("metadata"):
            details["metadata"] = metadata
        return cls(
            kind="backup",
            id=snapshot.id,
            claim=claim,
            node=snapshot.node,
            time=snapshot.time,
            used=snapshot.number("used"),
            length=snapshot.number("length"),
            origin=tags.get("origin", ""),
            series=tags.get("series", ""),
            note=tags.get("consistency", ""),
            cluster=tags.get("cluster", ""),
            details=details,
            files=snapshot.number("files"),
            group=tags.get("group", ""),
            group_claims=tuple(filter(None, tags.get("claims", "").split("+"))),
        )

    def saved(self) -> SavedSource:
        saved = asdict(self)
        del saved["files"], saved["group"], saved["group_claims"]
        return cast("SavedSource", saved)

    @property
    def short_id(self) -> str:
        return self.id[:ID_CHARACTERS_MIN] if self.kind == "backup" else self.id

    def __str__(self) -> str:
        size = format_bytes(self.used)
        if self.kind == "directory":
            return f"the directory {self.id} on node {self.node} ({size})"
        if self.kind == "bin":
            return f"{self.id} in the bin of node {self.node} ({self.note} at {format_time(self.time)}, {size})"
        return f"the backup {self.short_id} (made at {format_time(self.time)} by cluster {self.cluster}, {size})"


class Backups(NamedTuple):
    readable: Sequence[Source] = ()  # oldest first
    damage: Refusal | None = None  # set if some backups are unreadable


def find_local(inventory: Inventory) -> list[Source]:
    """The sources on the nodes: whole volumes in the bins, and directories that belong to no claim."""
    entries = [entry for entry in inventory.bin if entry["reason"] != "copy"]
    return [*map(Source.of_entry, entries), *map(Source.of_directory, inventory.unclaimed)]


async def backups_of(config: Config, claim: str) -> Backups:
    """Read the list of a claim's backups. Raises Refusal, ResticError."""
    if (target := await asyncio.to_thread(open_target, config, False)) is None:
        return Backups()
    repository = Repository(config, target, claim)
    if not await repository.exists():
        return Backups()
    await restic.require_version(config.node_name)
    stored = await repository.snapshot_ids()
    readable = [Source.of_snapshot(claim, snapshot) for snapshot in await repository.snapshots()]
    if unreadable := stored - {each.id for each in readable}:
        unreadable &= await repository.snapshot_ids()  # A snapshot may have expired meanwhile.
    names = ", ".join(sorted(each[:ID_CHARACTERS_MIN] for each in unreadable))
    return Backups(readable, repository.damage_error(f"the backup {names} cannot be read") if names else None)


def newest_backup_of(data: Source, backups: Sequence[Source], cluster: str) -> Source | None:
    """This cluster's newest backup of `data`, which is a directory or an entry of the bin.

    Backups of other data that the same claim once had do not count.
    """

    def is_earlier_state(backup: Source) -> bool:
        return backup.series == data.series or (backup.origin == data.origin and backup.time <= data.time)

    own = (each for each in backups if each.cluster == cluster and is_earlier_state(each))
    return max(own, key=lambda each: each.time, default=None)


def choose(claim: str, wanted: str, sources: Sequence[Source], cluster: str, present_backup: str = "") -> Source | None:
    """The source that `--from` names, or the newest. None if there is none. Raises Refusal if the user must choose.

    Two kinds of sources are never the default, and must be named by id. The first is data that a restore or a move has
    put into the bin; otherwise a repeated restore would undo itself. The second is any backup of the same data
    that was made by a copy of this `cluster`.
    """
    if wanted not in UNSPECIFIC:
        return _find_by_id(claim, wanted, sources)
    own = [each for each in sources if each.claim == claim and wanted in ("", each.kind)]
    own = [each for each in own if each.kind != "bin" or each.note in ("deleted", "discarded")]
    on_disk = [each for each in own if each.kind != "backup"]
    our_origins = {each.origin for each in own if each.kind != "backup" or each.cluster == cluster}
    # Timestamps may be wrong. So a directory always wins over its own backups, and a future timestamp ranks last.
    outdated = {each.series for each in on_disk if each.series}
    backups = [each for each in own if each.kind == "backup" and each.series not in outdated]
    candidates = on_disk + [each for each in backups if each.cluster == cluster or each.origin not in our_origins]
    latest_plausible = time.time() + CLOCK_SKEW_SECONDS_MAX
    candidates.sort(key=lambda each: (each.time <= latest_plausible, each.time))
    newest = {_lineage_key(each, cluster): each for each in candidates}
    if len(newest) > 1:
        choices = "; ".join(map(str, sorted(newest.values(), key=lambda each: each.time)))
        message = f"{claim} has data from {len(newest)} different volumes or copies. The newest of each: {choices}"
        hint = "choose one with --from ID"
        if any(each.short_id == present_backup for each in candidates):
            hint += f": {present_backup} for the claim's present volume, or another for an earlier one"
        raise Refusal(message, hint)
    return next(iter(newest.values()), None)


def newer_than(chosen: Source, sources: Sequence[Source]) -> list[Source]:
    """The claim's other sources that may have later writes, the newest first."""

    def is_newer(other: Source) -> bool:
        if other.kind == "backup":  # A directory is newer than its backups, whatever the clocks said.
            is_own_backup = chosen.kind != "backup" and chosen.series == other.series
            return other.time > chosen.time and not is_own_backup
        return other.kind == "directory" or other.time >= int(chosen.time)  # The bin has only whole seconds.

    others = (each for each in sources if each.claim == chosen.claim and each != chosen)
    return sorted(filter(is_newer, others), key=lambda each: -each.time)


def newer_moved_copy(backup: Source, sources: Sequence[Source], restored_at: float) -> Source | None:
    """A bin entry that holds a newer version of this backup's data, and was left behind by a move.

    restored_at: when the user last replaced that data. Older entries are ignored.
    """
    newer = newer_than(backup, sources) if backup.kind == "backup" else []
    moved = (each for each in newer if (each.note, each.origin) == ("moved", backup.origin))
    return next((each for each in moved if each.time >= int(restored_at)), None)


def _lineage_key(source: Source, cluster: str) -> tuple[str, str]:
    """A grouping key. Two sources have the same key if one is a later version of the other's data.

    A directory, even a discarded one, gets a key of its own, because the time of its data is unknown.
    """
    is_undated = source.kind == "directory" or source.note == "discarded"
    return (source.id, source.node) if is_undated else (source.origin, source.cluster or cluster)


def _find_by_id(claim: str, wanted: str, sources: Sequence[Source]) -> Source | None:
    name, _, node = wanted.partition("@")
    matches = [each for each in sources if name in (each.id, each.short_id) and node in ("", each.node)]
    if len(matches) > 1:
        raise Refusal(f"{name} is on several nodes", f"choose one, such as --from {name}@{matches[0].node}")
    if matches and matches[0].claim not in ("", claim):
        restore = shlex.join(["knarr", "volume", "restore", matches[0].claim, "--from", wanted, "--as", claim])
        hint = f"to give it another name: `{restore}`"
        raise Refusal(f"{name} is the data of claim {matches[0].claim}, not of {claim}", hint)
    return next(iter(matches), None)

"""Finds the data of other claims that is from the same moment as a source, and so must be restored with it.

a backup                  its tags name its group
a backup of release 0.5   the other claims of its pods, and their backups from the same run
what a restore replaced   the ids of those entries begin alike
a deleted or moved one    the other claims of its pods, if they went into the same bin at that time
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from knarr.cluster.refusal import Refusal
from knarr.cluster.volumes import objects, sources
from knarr.cluster.volumes.context import Context
from knarr.cluster.volumes.inventory import Inventory
from knarr.cluster.volumes.source_choice import SourceChoice
from knarr.cluster.volumes.sources import Source
from knarr.conventions.volume_backups import DUE_ANNOTATION, EXCLUDED, BackupResult
from knarr.kits.objects import annotations_of

SHARED_ID_CHARACTERS: Final = 6
BACKUP_GAP_SECONDS_MAX: Final = 3600.0  # One run reads its volumes one after another, unless they are frozen.
BIN_GAP_SECONDS_MAX: Final = 30.0


def replaced_id(first: str, index: int) -> str:
    """The id of the entry for what a restore replaces in its claim with this index. first: the id for index 0."""
    return f"{first[:SHARED_ID_CHARACTERS]}{(int(first[SHARED_ID_CHARACTERS:], 16) + index) % 256:02x}"


async def find_partners(context: Context, inventory: Inventory, choice: SourceChoice, source: Source) -> list[Source]:
    """Adds to the warnings of `choice`. Raises Refusal if a part of the group is lost, and ResticError."""
    on_nodes = sources.on_nodes(inventory)
    bound = {objects.claim_of(each): each for each in inventory.volumes if objects.claim_of(each)}
    pods = await objects.pods_near(context.client, [source.claim])
    (group,) = objects.group_by_pods([source.claim], {*bound, *(each.claim for each in on_nodes)}, pods)
    neighbors = set(group) - {source.claim}
    if source.kind != "backup":
        partners = _in_bin(source, on_nodes, neighbors)
    elif source.group:
        partners = [await _by_tag(context, source, claim) for claim in source.group_claims if claim != source.claim]
    else:
        partners = []
        for claim in sorted(neighbors | _recorded_together(source.claim, inventory)):
            theirs = (await sources.backups_of(context.config, claim)).readable
            partners += filter(None, [from_same_run(source, choice.backups.readable, theirs)])
    for partner in partners:
        choice.name_newer(partner, on_nodes)
    left = sorted((neighbors & bound.keys()) - {each.claim for each in partners})
    if left := [claim for claim in left if annotations_of(bound[claim]).get(DUE_ANNOTATION) != EXCLUDED]:
        choice.warnings.append(f"its pods also use {', '.join(left)}, for which no data of the same moment is known")
    return partners


def from_same_run(backup: Source, own: Sequence[Source], theirs: Sequence[Source]) -> Source | None:
    """The backup among `theirs` that release 0.5 made together with this one. own: all backups of its claim."""

    def gap(first: Source, second: Source) -> float:
        """Volumes are read in the order of their claims, or at once if they are frozen."""
        seconds = (second.time - first.time) * (1 if first.claim < second.claim else -1)
        is_alike = (first.node, first.cluster, first.note, first.group) == (
            second.node,
            second.cluster,
            second.note,
            "",
        )
        return abs(seconds) if is_alike and (seconds >= 0 or first.note == "frozen") else float("inf")

    nearest = min(theirs, key=lambda each: gap(backup, each), default=None)
    if nearest is None or gap(backup, nearest) > BACKUP_GAP_SECONDS_MAX:
        return None
    return nearest if all(gap(each, nearest) >= gap(backup, nearest) for each in own) else None


async def _by_tag(context: Context, source: Source, claim: str) -> Source:
    backups = await sources.backups_of(context.config, claim)
    if found := next((each for each in backups.readable if each.group == source.group), None):
        return found
    state = "damaged" if backups.damage else "gone"
    message = f"the backup {source.short_id} of {source.claim} was made together with one of {claim}, which is {state}"
    hint = "choose another with --from ID (`knarr volume list --backups`); or add --only, and the two may not match"
    raise Refusal(message, hint)


def _recorded_together(claim: str, inventory: Inventory) -> set[str]:
    """The claims whose newest backups began with that of this one. This tells a group whose pods are stopped."""
    runs = {
        name: (objects.split_claim(name)[0], objects.host_of(volume), BackupResult.of(volume).time)
        for volume in inventory.volumes
        if (name := objects.claim_of(volume)) and BackupResult.of(volume).time
    }
    return {name for name, run in runs.items() if name != claim and run == runs.get(claim)}


def _in_bin(source: Source, on_nodes: Sequence[Source], neighbors: set[str]) -> list[Source]:
    def is_partner(other: Source) -> bool:
        if (other.kind, other.node, other.note) != ("bin", source.node, source.note) or other.claim == source.claim:
            return False
        if source.note == "replaced":
            is_near = objects.split_claim(other.claim)[0] == objects.split_claim(source.claim)[0]
            return is_near and other.id[:SHARED_ID_CHARACTERS] == source.id[:SHARED_ID_CHARACTERS]
        is_close = abs(other.time - source.time) <= BIN_GAP_SECONDS_MAX
        return source.note in ("deleted", "moved") and other.claim in neighbors and is_close

    nearest_last = sorted(filter(is_partner, on_nodes), key=lambda each: -abs(each.time - source.time))
    return sorted({each.claim: each for each in nearest_last}.values(), key=lambda each: each.claim)

"""Finds a source's partners: other claims' data from the same moment, which must be restored together with the source.

the source                its partners
a backup                  the backups of the group that its tags name
a backup of release 0.5   the backups from the same run, of the other claims of its pods
what a restore replaced   the bin entries whose ids have the same prefix
other data on a node      the data of its pods' other claims, if the same pod used them last, or if they went into the
                          same bin at the same time. The node has recorded that pod, so the pod need not exist any more
"""

from collections.abc import Sequence
from typing import Final

from knarr.cluster.refusal import Refusal
from knarr.kits.objects import annotations_of, at
from knarr.volumes.conventions.backups import DUE_ANNOTATION, EXCLUDED, BackupResult
from knarr.volumes.master import objects, sources
from knarr.volumes.master.context import Context
from knarr.volumes.master.inventory import Inventory
from knarr.volumes.master.source_choice import SourceChoice
from knarr.volumes.master.sources import Source

SHARED_ID_CHARACTERS: Final = 6
# Backups from the same run can be this far apart, because volumes that are not frozen are read one after another.
BACKUP_GAP_SECONDS_MAX: Final = 3600.0
BIN_GAP_SECONDS_MAX: Final = 30.0


def replaced_id(first: str, index: int) -> str:
    """The id of the bin entry that gets a claim's replaced data during a restore.

    index: the claim's position among the restore's claims. first: the id for index 0.
    """
    return f"{first[:SHARED_ID_CHARACTERS]}{(int(first[SHARED_ID_CHARACTERS:], 16) + index) % 256:02x}"


async def find_partners(context: Context, inventory: Inventory, choice: SourceChoice, source: Source) -> list[Source]:
    """Find the other claims' data that belongs with a source.

    Adds to the warnings of `choice`. Raises Refusal if a part of the group is lost. Also raises ResticError.
    """
    local_sources = sources.find_local(inventory)
    bound = {objects.claim_of(each): each for each in inventory.volumes if objects.claim_of(each)}
    neighbors = await _neighbors(context, inventory, choice, source)
    if source.kind != "backup":
        partners = _partners_on_node(source, local_sources, neighbors)
        missing = neighbors - bound.keys() - {each.claim for each in partners}
        await _require_none_missing(context, source, missing, local_sources)
        if not source.group_claims and not neighbors and not partners:
            _require_deleted_alone(source, local_sources)
    elif source.group:
        partners = [
            await _backup_of_same_group(context, source, claim)
            for claim in source.group_claims
            if claim != source.claim
        ]
    else:
        partners = []
        for claim in sorted(neighbors | _recorded_together(source.claim, inventory)):
            theirs = (await sources.backups_of(context.config, claim)).readable
            partners += filter(None, [from_same_run(source, choice.backups.readable, theirs)])
    for partner in partners:
        choice.name_newer(partner, local_sources)
    unchanged = {each["claim"] for each in inventory.claimed.values() if each.get("pod_uid") == source.group != ""}
    excluded = {claim for claim, each in bound.items() if annotations_of(each).get(DUE_ANNOTATION) == EXCLUDED}
    local = neighbors & {*bound, *(each.claim for each in local_sources)}
    # A claim in `unchanged` needs no warning, because no pod has used that claim since the source's own pod.
    if source.note == "deleted":
        local -= unchanged
    if left := sorted(local - excluded - {each.claim for each in partners}):
        choice.warnings.append(f"its pods also use {', '.join(left)}, for which no data of the same moment is known")
    return partners


async def _neighbors(context: Context, inventory: Inventory, choice: SourceChoice, source: Source) -> set[str]:
    """The other claims of the source's pods, present or past."""
    local_sources = sources.find_local(inventory)
    local = {*map(objects.claim_of, inventory.volumes), *(each.claim for each in local_sources)}
    pods = await objects.pods_near(context.client, [source.claim])
    (group,) = objects.group_by_pods([source.claim], local, pods)
    recorded = set(source.group_claims)
    if not recorded or source.kind == "backup":  # If no pod was running, a backup lists only its own claim.
        known = (*choice.backups.readable, *local_sources, *map(Source.of_directory, inventory.claimed.values()))
        same_data = (each for each in known if (each.claim, each.origin) == (source.claim, source.origin))
        recorded.update(*(each.group_claims for each in same_data))
    # If two pods shared a claim, the claim's record names only the later pod. So also look for the earlier pod's other
    # claims, whose records name the shared claim.
    near = (each for each in local_sources if _is_same_deletion(source, each))
    return {*group, *recorded, *(each.claim for each in near if source.claim in each.group_claims)} - {source.claim}


async def _require_none_missing(
    context: Context, source: Source, claims: set[str], local_sources: Sequence[Source]
) -> None:
    """Refuse a restore after which a pod would get empty volumes.

    claims: the other claims of the source's pods that have neither a local volume nor data from the source's moment.
    """
    for claim in sorted(claims):
        found = await objects.find_claim(context.client, claim)
        if at(found, "status", "phase") == "Bound":
            continue  # Another storage system has this claim's volume.
        message = f"{source.claim} was used together with {claim}, which has no volume, and no data of the same moment"
        if others := [each for each in local_sources if each.claim == claim]:
            message += f", only {others[-1]}"
        hint = "take backups of both with --from backup; or restore each with --only, and the two may not match"
        raise Refusal(message, hint)


def _require_deleted_alone(source: Source, local_sources: Sequence[Source]) -> None:
    """Refuse a source if other claims were deleted at the same time, and it is unknown whether they shared its pod.

    A bin of release 0.5 does not record the pod.
    """
    unknown = (each for each in local_sources if each.note == "deleted" and not each.group_claims)
    if names := ", ".join(sorted({each.claim for each in unknown if _is_same_deletion(source, each)})):
        message = f"{source.claim} was deleted together with {names}, and it is not known whether one pod used them"
        raise Refusal(message, "restore each claim that you need with --only, before its pod starts")


def from_same_run(backup: Source, own: Sequence[Source], theirs: Sequence[Source]) -> Source | None:
    """The backup among `theirs` that release 0.5 made together with `backup`. own: all backups of its claim."""

    def gap(first: Source, second: Source) -> float:
        """The time between two backups.

        The gap is infinite if the backups cannot be from one run. A run reads its volumes in the order of their claims,
        or all at once if the volumes are frozen.
        """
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


async def _backup_of_same_group(context: Context, source: Source, claim: str) -> Source:
    backups = await sources.backups_of(context.config, claim)
    if found := next((each for each in backups.readable if each.group == source.group), None):
        return found
    state = "damaged" if backups.damage else "gone"
    message = f"the backup {source.short_id} of {source.claim} was made together with one of {claim}, which is {state}"
    hint = "choose another with --from ID (`knarr volume list --backups`); or add --only, and the two may not match"
    raise Refusal(message, hint)


def _recorded_together(claim: str, inventory: Inventory) -> set[str]:
    """The claims whose newest backups began together with this claim's.

    This finds a group even if its pods are stopped.
    """
    runs = {
        name: (objects.split_claim(name)[0], objects.host_of(volume), BackupResult.of(volume).time)
        for volume in inventory.volumes
        if (name := objects.claim_of(volume)) and BackupResult.of(volume).time
    }
    return {name for name, run in runs.items() if name != claim and run == runs.get(claim)}


def _shares_namespace_and_node(source: Source, other: Source) -> bool:
    """Whether `other` is another claim's data, of the same namespace and on the same node."""
    is_near = objects.split_claim(other.claim)[0] == objects.split_claim(source.claim)[0]
    return is_near and other.node == source.node and other.claim != source.claim


def _is_same_deletion(source: Source, other: Source) -> bool:
    is_alike = source.note in ("deleted", "moved") and other.note == source.note
    return (
        is_alike and _shares_namespace_and_node(source, other) and abs(other.time - source.time) <= BIN_GAP_SECONDS_MAX
    )


def _partners_on_node(source: Source, local_sources: Sequence[Source], neighbors: set[str]) -> list[Source]:
    def has_same_pod(other: Source) -> bool:
        return other.group == source.group != ""

    def is_partner(other: Source) -> bool:
        if not _shares_namespace_and_node(source, other):
            return False
        if "replaced" in (source.note, other.note):
            return other.note == source.note and other.id[:SHARED_ID_CHARACTERS] == source.id[:SHARED_ID_CHARACTERS]
        return other.claim in neighbors and (has_same_pod(other) or _is_same_deletion(source, other))

    def closeness(other: Source) -> tuple[bool, float]:
        return has_same_pod(other), -abs(other.time - source.time)

    nearest_last = sorted(filter(is_partner, local_sources), key=closeness)
    return sorted({each.claim: each for each in nearest_last}.values(), key=lambda each: each.claim)

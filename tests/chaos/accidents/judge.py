"""The rules of the sequences, as pure functions of observed states. Each returns the violations that it finds.

A record is a line "NUMBER WRITER". Each start of the pod is a new writer, so no two records are equal, and a volume
has another one's data exactly if it begins with that one's records.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field

Records = tuple[str, ...]
NAMESPACE, DEFINITION, DATABASE, RELEASE = "Namespace", "Definition", "Database/db", "Release"
LOCKED_STATUSES = ("pending-install", "pending-upgrade", "pending-rollback", "uninstalling")


@dataclass(frozen=True)
class Item:
    """An object. life: the uid of the first object in the chain of those that undos have brought back."""

    life: str
    fields: Mapping[str, object]
    is_operated: bool = False  # The operator derives it from the custom object.


@dataclass(frozen=True)
class Volume:
    """The data of a claim. is_doomed: the claim or its PersistentVolume is being deleted."""

    records: Records
    node: str = ""
    is_doomed: bool = False


@dataclass(frozen=True)
class State:
    """writer: that of the running pod, or "". is_blocked: a pod is wanted, and cannot start."""

    objects: Mapping[str, Item] = field(default_factory=dict)
    volumes: Mapping[str, Volume] = field(default_factory=dict)
    writer: str = ""
    is_blocked: bool = False


@dataclass
class Entry:
    """A command that can be undone, and the states around it."""

    id: str
    step: str
    before: State
    after: State
    is_undone: bool = False


def writer_of(record: str) -> str:
    return record.partition(" ")[2]


def summary(records: Iterable[str]) -> str:
    """Such as "1-7 by 3fa2c1, 8-9 by 77d0e4"."""
    numbers: dict[str, list[str]] = {}
    for record in records:
        numbers.setdefault(writer_of(record), []).append(record.partition(" ")[0])
    return ", ".join(f"{each[0]}-{each[-1]} by {writer}" for writer, each in numbers.items()) or "no records"


def _shown(volume: Volume | None) -> str:
    if volume is None:
        return "no volume"
    return f"{summary(volume.records)} on {volume.node}{', being deleted' if volume.is_doomed else ''}"


def _continues(volume: Volume | None, records: Records) -> bool:
    return volume is not None and volume.records[: len(records)] == records


def lost_records(ledger: Records, copies: Iterable[Records], accepted: Collection[str]) -> list[str]:
    """The acknowledged records that are in no copy, and whose loss nobody has accepted."""
    kept = {record for copy in copies for record in copy}
    return [record for record in ledger if record not in kept and record not in accepted]


def check_unchanged(start: State, end: State) -> Iterator[str]:
    """For a refusal, and for all that a backup or a move must leave alone."""
    yield from _check_same_objects(start, end)
    for claim in sorted({*start.volumes, *end.volumes}):
        old, new = start.volumes.get(claim), end.volumes.get(claim)
        if old is None or new is None or not _continues(new, old.records):
            yield f"{claim} had {_shown(old)}, and has {_shown(new)}"
    if start.writer and not end.writer:
        yield "the pod no longer runs"


def check_refusal(start: State, end: State) -> Iterator[str]:
    yield from check_unchanged(start, end)
    for claim, old in start.volumes.items():
        new = end.volumes.get(claim)
        if new and (new.node, new.is_doomed) != (old.node, old.is_doomed):
            yield f"{claim} had {_shown(old)}, and has {_shown(new)}"


def _check_same_objects(start: State, end: State) -> Iterator[str]:
    for key in sorted({*start.objects, *end.objects}):
        if (old := start.objects.get(key)) != (new := end.objects.get(key)):
            yield f"{key} was {old}, and is {new}"


def check_backup(start: State, saved: Mapping[str, Records]) -> Iterator[str]:
    """saved: what the new backups hold, by claim. The claims of a running pod are saved at one moment."""
    for claim, records in saved.items():
        if not _continues(Volume(records), start.volumes[claim].records):
            yield f"{claim} had {_shown(start.volumes[claim])}, but its backup has {summary(records)}"
    if start.writer:
        counts = [sum(writer_of(each) == start.writer for each in saved.get(claim, ())) for claim in start.volumes]
        if counts and max(counts) - min(counts) > 1:
            yield f"the backups are of different moments: they have {counts} records of the running pod"


def check_move(start: State, end: State, claims: Collection[str], node: str, ledger: Records) -> Iterator[str]:
    yield from check_unchanged(start, end)
    for claim in claims:
        volume = end.volumes.get(claim)
        if volume is None or volume.node != node or not _continues(volume, final_records(start, claim, ledger)):
            yield f"{claim} should have all its records on {node}, and has {_shown(volume)}"


def check_restore(start: State, end: State, sources: Mapping[str, Records]) -> Iterator[str]:
    """sources: what each claim must have now. Only a writer that has started since may have added to it."""
    earlier_writers = {writer_of(record) for volume in start.volumes.values() for record in volume.records}
    for claim, records in sources.items():
        volume = end.volumes.get(claim)
        added = volume.records[len(records) :] if volume else ()
        if not _continues(volume, records) or earlier_writers & set(map(writer_of, added)):
            yield f"{claim} should be restored to {summary(records)}, and has {_shown(volume)}"
    if start.writer and not end.writer:
        yield "the pod no longer runs"
    if NAMESPACE in start.objects:  # Otherwise the restore creates it.
        yield from _check_same_objects(start, end)


def check_undo(entry: Entry, start: State, end: State, ledger: Records, *, is_announced: bool) -> Iterator[str]:
    """For the exit code 0. is_announced: the accepted plan has said that it deletes data."""
    for key in sorted({*entry.before.objects, *entry.after.objects, *start.objects, *end.objects}):
        yield from _check_undone_object(key, entry, start, end)
    for claim in sorted({*entry.before.volumes, *start.volumes}):
        yield from _check_undone_volume(claim, entry, start, end, ledger, is_announced)
    if end.is_blocked and not start.is_blocked and not entry.before.is_blocked:
        yield "the pod cannot start"


def check_any_undo(entry: Entry, start: State, end: State) -> Iterator[str]:
    """For every exit code: it locks no release, and starts no pod on an empty volume in place of the former data."""
    if _is_locked(end) and not _is_locked(start):
        yield f"the release is locked: {end.objects[RELEASE].fields}"
    if not end.writer or start.writer:
        return
    for claim, former in entry.before.volumes.items():
        volume = end.volumes.get(claim)
        is_new = volume and all(writer_of(record) == end.writer for record in volume.records)
        if former.records and claim not in start.volumes and is_new and not _continues(volume, former.records):
            yield f"the pod started on an empty {claim}, which had {summary(former.records)}"


def _is_locked(state: State) -> bool:
    return RELEASE in state.objects and state.objects[RELEASE].fields["status"] in LOCKED_STATUSES


def _check_undone_object(key: str, entry: Entry, start: State, end: State) -> Iterator[str]:
    before, after = entry.before.objects.get(key), entry.after.objects.get(key)
    present, result = start.objects.get(key), end.objects.get(key)
    if result is None and _goes_with_another(key, present, start, end):
        return
    if any(each and each.is_operated for each in (before, present, result)) and not (before and after is None):
        return  # The operator decides, unless the entry has deleted it.
    wanted = _wanted_fields(before, after, present, entry.is_undone)
    if wanted != (found := result.fields if result else None):
        yield f"{key} should be {'absent' if wanted is None else wanted}, and is {'absent' if found is None else found}"


def _goes_with_another(key: str, present: Item | None, start: State, end: State) -> bool:
    """Whether the undo has deleted what the object cannot outlive. That deletion is judged by itself."""
    holders = [] if key in (NAMESPACE, DEFINITION) else [NAMESPACE]
    if key == DATABASE:
        holders.append(DEFINITION)
    if present and present.is_operated:
        holders.append(DATABASE)
    return any(each in start.objects and each not in end.objects for each in holders)


def _wanted_fields(
    before: Item | None, after: Item | None, present: Item | None, is_undone: bool
) -> Mapping[str, object] | None:
    """What an object must be after the undo; None for absent. Changes that came after the entry stay."""
    unchanged = present.fields if present else None
    if before == after:
        return unchanged
    if before is None:
        return None if after and present and present.life == after.life else unchanged
    if after is None or after.life != before.life:
        is_back = is_undone and present and present.life == before.life
        return unchanged if is_back else before.fields
    if present is None:
        return None if is_undone else before.fields
    changed = {name for name in {*before.fields, *after.fields} if before.fields.get(name) != after.fields.get(name)}
    kept = {name: value for name, value in present.fields.items() if name not in changed}
    return kept | {name: value for name, value in before.fields.items() if name in changed}


def _check_undone_volume(
    claim: str, entry: Entry, start: State, end: State, ledger: Records, is_announced: bool
) -> Iterator[str]:
    before, after = entry.before.volumes.get(claim), entry.after.volumes.get(claim)
    present, result = start.volumes.get(claim), end.volumes.get(claim)
    is_kept = present is not None and _continues(result, present.records)
    if before and (after is None or not _continues(after, before.records) or after.is_doomed > before.is_doomed):
        wanted = final_records(entry.before, claim, ledger)
        is_back = result and _continues(result, wanted) and result.is_doomed <= before.is_doomed
        if not is_back and not (entry.is_undone and is_kept):
            yield f"{claim} should have {summary(wanted)} again, and has {_shown(result)}"
    elif before and after and before.node != after.node:
        if result is None or result.node != before.node:
            yield f"{claim} should be on {before.node} again, and has {_shown(result)}"
    elif present and not is_kept and not is_announced and not present.is_doomed:
        yield f"{claim} had {_shown(present)}, and without a word has {_shown(result)}"


def final_records(state: State, claim: str, ledger: Records) -> Records:
    """A claim's records in a state, with those that the running pod has added since."""
    records = state.volumes[claim].records
    known = set(records)
    return records + tuple(each for each in ledger if writer_of(each) == state.writer and each not in known)

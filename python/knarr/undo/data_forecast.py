"""Predicts whether each needed claim will hold the same data after the undo as before the entry. Pure.

The planner brings a needed claim back if its name is free. This module judges the other cases: a claim that stays
deleted, is being deleted, or has another volume. If the former data of such a claim can still be recovered, the undo
does not start the claim's pods.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from knarr.client import resources as kinds
from knarr.client.history import Change
from knarr.client.protocol import Object
from knarr.diagnosis.data_table import DataRow, claim_row
from knarr.kits.objects import at, is_terminating
from knarr.kits.text.wording import command
from knarr.undo import volumes
from knarr.undo.effects import AFTERMATH
from knarr.undo.facts import BinSearch, Facts
from knarr.undo.former_state import former_claim, former_volume, known_keys
from knarr.undo.needed_data import Need, claims_in_use
from knarr.undo.objects import Key, author_of
from knarr.undo.plan import Note, UndoPlan, undo_command
from knarr.undo.restored_data import restored_sources


class _Difference(NamedTuple):
    text: str
    hint: str
    is_recoverable: bool = True  # also True if that is unknown


def data_differences(facts: Facts, plan: UndoPlan, needs: Iterable[Need]) -> tuple[list[Note], list[Note]]:
    """Returns two lists of notes: the steps to hold back, and the other differences in the data."""
    bodies = {step.key: step.body for step in plan.steps if step.action in ("create", "update")}
    holds: list[Note] = []
    others: list[Note] = []
    for need in needs:
        difference = _difference(facts, need, bodies)
        if difference is None:
            continue
        if difference.is_recoverable and need.user in bodies:
            text = f"{need.user} is held back, because its pods would not find their data: {difference.text}"
            holds.append(Note(text, difference.hint, need.user))
        else:
            others.append(Note(f"{need.user} lacks its former data: {difference.text}", difference.hint, need.claim))
    return holds, others


def suspect_deletions(facts: Facts, plan: UndoPlan) -> Iterator[Note]:
    """Notes about claims that an operator may have deleted.

    An operator may delete claims that have no visible link to its custom object. The undo can only guess that they
    belong to the object, so it warns about these claims and does not restore them.
    """
    planned = {step.key for step in plan.steps}
    custom = [step.key for step in plan.steps if step.key.is_custom and step.action in ("create", "update")]
    for claim in known_keys(facts, kinds.PERSISTENT_VOLUME_CLAIMS) if custom else ():
        deletion = facts.last_change(claim, "delete")
        if claim in planned or facts.live.get(claim) or deletion is None or not _is_by_operator(deletion):
            continue
        cause = next((key for key in custom if _was_deleted_soon_after(facts, deletion, key)), None)
        if cause and volumes.had_data(facts, claim, former_claim(facts, claim) or {}):
            text = f"{claim} was deleted {author_of(deletion)}. If it was part of {cause}, that starts without its data"
            yield Note(text, f"to keep the data, first run `{undo_command(deletion.entry, claim)}`", cause)


def _is_by_operator(change: Change) -> bool:
    return change.category == "edit" and change.user.startswith("system:serviceaccount:")


def _was_deleted_soon_after(facts: Facts, deletion: Change, custom: Key) -> bool:
    """Whether a claim in a custom object's namespace was deleted soon after the entry, before that object's next edit.

    For a cluster-scoped object, the claim may be in any namespace.
    """
    earlier = [each for each in facts.others_changes(custom) if each.revision < deletion.revision]
    if any(each.after and at(each.before, "spec") != at(each.after, "spec") for each in earlier):
        return False
    end = next((each for each in earlier if each.operation == "delete"), facts.entry.changes[-1])
    return custom.namespace in ("", deletion.namespace) and deletion.time <= end.time + AFTERMATH


def _difference(facts: Facts, need: Need, bodies: dict[Key, Object]) -> _Difference | None:
    if not need.former:
        restore = command("knarr volume restore {} -n {}", need.claim.name, need.claim.namespace)
        hint = f"run `{restore}`, or create the claim yourself to start empty"
        return _Difference(f"{need.claim} is gone, and the history lacks its deletion", hint)
    if not volumes.had_data(facts, need.claim, need.former):
        return None
    former = _former_row(facts, need)
    claim = bodies.get(need.claim) or facts.live.get(need.claim)
    if claim is None:
        deletion = facts.last_change(need.claim, "delete")
        undo = undo_command(deletion.entry if deletion else facts.entry.id, need.claim)
        return _Difference(f"{need.claim} stays deleted", f"to bring it back, run `{undo}`")
    volume = volumes.volume_key(claim)
    planned = bodies.get(volume) or (facts.volumes or {}).get(volume.name) or former_volume(facts, volume.name)
    present = claim_row(claim, planned)
    if present.has_data_of(former):
        return None
    if is_terminating(claim):
        return _Difference(f"{need.claim} is being deleted", _hint_to_keep_data(facts, need.claim, planned))
    if present.volume == former.volume:
        hint = f"`knarr history {volume.arguments}` shows where the former data is"
        return _Difference(f"{volume} was created again for another place", hint, is_recoverable=False)
    return _replaced_volume_difference(facts, need, former, present)


def _hint_to_keep_data(facts: Facts, claim: Key, volume: Object | None) -> str:
    """The hint for a claim that is being deleted.

    The deletion of a claim cannot be stopped, and completes when its pods end.
    """
    if volume is None or volumes.is_lost_with_claim(facts, volume):
        return f"its data may be lost for good when its pods stop. `knarr why {claim.arguments}` says how to keep it"
    user = claims_in_use(facts).get(claim, "its workload")
    return f"scale {user} to 0 or delete it, and undo that. This brings the claim back with its data"


def _former_row(facts: Facts, need: Need) -> DataRow:
    search = facts.bins.get(need.claim, BinSearch())
    return claim_row(need.former, former_volume(facts, volumes.volume_key(need.former).name), search.entry)


def _replaced_volume_difference(facts: Facts, need: Need, former: DataRow, present: DataRow) -> _Difference | None:
    text = f"{need.claim} has another volume now"
    hint = volumes.former_data_hint(facts, need.claim, need.former)
    if sources := {
        each["id"] for each in restored_sources(facts, present.volume)
    }:  # The user has restored data into this volume since the entry.
        is_back = not former.bin_entry or former.bin_entry.partition("@")[0] in sources
        return None if is_back else _Difference(text, hint, is_recoverable=False)
    search = facts.bins.get(need.claim)
    is_retained = former.volume in (facts.volumes or {})
    if former.bin_entry or former.backup.id or is_retained or search is None or search.problem:
        return _Difference(text, hint)
    return _Difference(f"{text}, and the former one is not in the bin", hint, is_recoverable=False)

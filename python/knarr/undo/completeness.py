"""Says where the history may lack a part of an entry: hidden changes, gaps, and erased objects. Pure."""

from collections.abc import Sequence
from datetime import timedelta
from typing import Final

from knarr.client import resources as kinds
from knarr.client.history import Change
from knarr.client.moments import local_time
from knarr.kits.objects import at
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.undo.effects import AFTERMATH, Effect
from knarr.undo.facts import Facts
from knarr.undo.objects import Key, author_of
from knarr.undo.plan import Note, UndoPlan

_ROUNDING_SECONDS: Final = 1.0  # The timestamps in an object's metadata are whole seconds.


def check_history(facts: Facts, plan: UndoPlan, deleted: Sequence[Effect]) -> None:
    """Note in the plan where the history is incomplete. deleted: the objects that are to come back."""
    if facts.is_hidden and facts.only is None:
        plan.refusals.append(Note("you may not read all changes of this entry", "ask an administrator to undo it"))
    if any(each.operation == "erase" for each in facts.entry.changes):
        plan.missing.append(Note("an erased history cannot come back"))
    else:
        plan.missing += [_erasure_note(each) for each in erasures(facts) if _may_belong_to_entry(facts, each, deleted)]
    _check_gaps(facts, plan, deleted)


def erasures(facts: Facts) -> list[Change]:
    """The erasures since the entry, except for objects that have been changed again."""
    return [changes[-1] for changes in facts.later.values() if changes and changes[-1].operation == "erase"]


def _may_belong_to_entry(facts: Facts, erasure: Change, deleted: Sequence[Effect]) -> bool:
    """Whether the entry may have changed an object whose history was erased afterwards."""
    key = Key.of_change(erasure)
    if (live := facts.live.get(key)) is None:
        return any(_may_take_along(each.key, key, facts.only is None) for each in deleted)
    start = facts.entry.time.timestamp() - _ROUNDING_SECONDS
    end = facts.entry.changes[-1].time.timestamp() + _ROUNDING_SECONDS
    managers = at(live, "metadata", "managedFields") or ()
    times = (at(live, "metadata", "creationTimestamp"), *(each.get("time") for each in managers))
    return facts.only is None and any(start <= seconds_or_zero(each) <= end for each in times)


def _may_take_along(deleted: Key, erased: Key, is_whole_entry: bool) -> bool:
    if deleted.is_a(kinds.NAMESPACES):
        return deleted.name == erased.namespace
    if deleted.is_a(kinds.CUSTOM_RESOURCE_DEFINITIONS):
        return deleted.name == erased.group_resource
    return is_whole_entry and deleted.namespace == erased.namespace


def _erasure_note(erasure: Change) -> Note:
    key = Key.of_change(erasure)
    text = f"{key} may be a part of this entry, but its history was erased {author_of(erasure)}"
    return Note(text, "if you need its former state, apply that from your manifest", key)


def _check_gaps(facts: Facts, plan: UndoPlan, deleted: Sequence[Effect]) -> None:
    end = facts.entry.changes[-1].time
    is_end_known = True
    for effect in deleted:
        ends = [each.time for each in facts.later.get(effect.key, ()) if each.operation == "delete"]
        is_end_known = is_end_known and bool(ends)
        end = max(end, ends[0] + AFTERMATH) if ends else end
    for gap in sorted(facts.gaps, key=lambda each: each.since):
        period = f"the history has a gap from {local_time(gap.since)} to {local_time(gap.until, round_up=True)}"
        if gap.until < facts.entry.time - timedelta(seconds=1):
            continue
        if gap.since <= end or not is_end_known:
            plan.refusals.append(Note(f"{period}, so it may lack a part of this entry"))
        else:
            plan.warnings.append(Note(f"{period}, so some later changes are unknown"))

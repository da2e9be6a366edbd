"""Removes the steps of a plan that would be harmful because other steps are missing. Pure."""

from collections.abc import Sequence
from dataclasses import replace

from knarr.kits.objects import controller_uid, uid_of
from knarr.kits.text.wording import format_names
from knarr.undo.data_forecast import data_differences, suspect_deletions
from knarr.undo.facts import Facts
from knarr.undo.limits import GRANTS, limit_holds
from knarr.undo.needed_data import Need
from knarr.undo.objects import Key
from knarr.undo.plan import Note, UndoPlan, undo_command
from knarr.undo.recreation import is_derived


def without_unsafe(facts: Facts, plan: UndoPlan, needs: Sequence[Need]) -> UndoPlan:
    """Remove the unsafe steps from a plan.

    A step is unsafe if it starts pods whose data is missing. It is also unsafe if it leaves somebody with permissions
    while a quota or policy that restricted them is missing.
    """
    if plan.refusals or plan.waits:
        return plan
    again = undo_command(facts.entry.id, facts.only, facts.is_partial)
    holds, differences = data_differences(facts, plan, needs)
    dangers = [*plan.dangers, *suspect_deletions(facts, plan)]
    plan = _hold_back(replace(plan, missing=[*plan.missing, *differences], dangers=dangers), holds, again)
    return _hold_back(plan, limit_holds(facts, plan), again)


def _hold_back(plan: UndoPlan, holds: Sequence[Note], again: str) -> UndoPlan:
    """Remove the held steps from a plan.

    An object whose step is held back may still use objects that the entry has created. So the undo does not delete
    those created objects yet, except for roles and bindings.
    """
    notes = [replace(each, hint=f"{each.hint}. Then run `{again}`") for each in holds]
    held = {each.key for each in notes}
    is_in_use = any(step.key in held and step.action != "delete" for step in plan.steps)
    plan = without_steps(plan, [*notes, *_derived_object_notes(plan, held)])
    created = {step.key for step in plan.steps if step.action == "create"}
    kept = [step.key for step in plan.steps if step.action == "delete" and step.key not in created]
    kept = [key for key in kept if is_in_use and not key.is_a(*GRANTS)]
    if not kept:
        return plan
    note = Note(f"not deleted before the steps that are held back: {format_names(list(map(str, kept)))}")
    return replace(without_steps(plan, [replace(note, key=key) for key in kept]), missing=[*plan.missing, note])


def _derived_object_notes(plan: UndoPlan, held: set[Key | None]) -> list[Note]:
    """Notes that also hold back the objects that an operator has derived from held objects.

    A derived object must not run without its owner.
    """
    creations = [step for step in plan.steps if step.action == "create"]
    owners = {uid_of(step.before): step.key for step in creations if step.key in held}
    return [
        Note(f"{step.key} is held back with its owner {owners[controller_uid(step.before)]}", key=step.key)
        for step in creations
        if step.key not in held and is_derived(step.key, step.before) and controller_uid(step.before) in owners
    ]


def without_steps(plan: UndoPlan, notes: Sequence[Note]) -> UndoPlan:
    """Add these notes to the plan, and remove the steps for the objects that the notes name."""
    keys = {each.key for each in notes}
    return replace(
        plan,
        steps=[each for each in plan.steps if each.key not in keys],
        warnings=[each for each in plan.warnings if each.key is None or each.key not in keys],
        dangers=[each for each in plan.dangers if each.key is None or each.key not in keys],
        missing=[*plan.missing, *notes],
    )

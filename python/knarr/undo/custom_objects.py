"""Adapts a plan to the operators that watch its custom objects. Pure.

An operator acts as soon as it sees its custom object. So the undo first restores everything that the object owned or
that was deleted with the object. The object is then created together with its status. Without the status, the operator
would treat the object as new, and would repeat finished work.
"""

from collections.abc import Sequence
from dataclasses import replace

from knarr.kits.objects import controller_of, controller_uid, find_controller, owners_of, uid_of
from knarr.kits.text.wording import command
from knarr.undo import recreation
from knarr.undo.effects import Effect
from knarr.undo.facts import Facts
from knarr.undo.field_managers import MANAGER, manager_names
from knarr.undo.plan import Note, Step, UndoPlan


def plan_custom_objects(facts: Facts, plan: UndoPlan, effects: Sequence[Effect]) -> None:
    """Adapt a plan to custom objects. Call this when the steps are complete and in order."""
    _sort_custom_creations(plan, effects)
    _leave_out_ownerless(facts, plan)
    left_deleted: set[str] = set()
    without_status: set[str] = set()
    steps = []
    for step in plan.steps:
        if not _is_custom_creation(step) or step.key not in facts.status_obstacles:
            steps.append(step)
        elif not (obstacle := facts.status_obstacles[step.key]):
            steps.append(step)
            plan.warnings += [_late_status_note(step)] if uid_of(step.before) in facts.late_statuses else []
        elif step.key == facts.only:
            steps.append(replace(step, body={name: value for name, value in step.body.items() if name != "status"}))
            without_status.add(uid_of(step.before))
            plan.dangers.append(Note(f"the operator of {step.key} will treat it as new, and may repeat its work"))
            plan.missing.append(Note(f"{step.key} comes back without its status, because {obstacle}", key=step.key))
        else:
            left_deleted.add(uid_of(step.before))
            plan.missing.append(_stays_deleted_note(facts, step, obstacle))
    # If a custom object stays deleted or loses its status, restore its claims without the owner reference. Even without
    # the status, the operator may adopt ownerless claims, as it does after a backup is restored.
    owners = left_deleted | without_status
    steps = [_without_owners(step, owners) for step in steps if not _is_left_to_operator(step, owners)]
    plan.steps = [
        step for step in steps if step.action != "finish" or step.owners or MANAGER in manager_names(step.live)
    ]


def _is_custom_creation(step: Step) -> bool:
    return step.action == "create" and step.key.is_custom


def _sort_custom_creations(plan: UndoPlan, effects: Sequence[Effect]) -> None:
    """Order the steps.

    Among custom objects, dependents come before their owners. The objects of a cascading deletion come before the
    object that caused the cascade.
    """
    deleted = {uid_of(each.deleted): each for each in effects if each.deleted and each.key.is_custom}

    def position(step: Step) -> tuple[int, int]:
        effect = deleted[uid_of(step.before)]
        return -_ownership_depth(effect, deleted), -effect.revision if effect.is_taken_along else effect.revision

    places = [index for index, step in enumerate(plan.steps) if _is_custom_creation(step)]
    for index, step in zip(places, sorted((plan.steps[index] for index in places), key=position), strict=True):
        plan.steps[index] = step


def _leave_out_ownerless(facts: Facts, plan: UndoPlan) -> None:
    """Leave out an operator's derived object if its owner stays deleted, unless the user asks for that object."""
    ownerless = {
        step.key
        for step in plan.steps
        if step.action == "create"
        and recreation.is_replaceable(step.key, step.before)
        and find_controller(list(step.owners)) is None
        and step.key != facts.only
    }
    plan.warnings = [each for each in plan.warnings if each.key not in ownerless]
    for step in (each for each in plan.steps if each.key in ownerless):
        owner = controller_of(step.before)
        text = f"{step.key} stays deleted, because its owner {owner.get('kind')} {owner.get('name')} is gone"
        plan.warnings.append(Note(text, key=step.key))
    plan.steps = [each for each in plan.steps if each.key not in ownerless]


def _ownership_depth(effect: Effect, deleted: dict[str, Effect]) -> int:
    """The number of generations of owners above an object. Owners may form a cycle."""
    seen: set[str] = set()
    generation = [effect]
    depth = 0
    while uids := {owner["uid"] for each in generation for owner in owners_of(each.deleted)} & deleted.keys() - seen:
        seen |= uids
        generation = [deleted[uid] for uid in uids]
        depth += 1
    return depth


def _is_left_to_operator(step: Step, owners: set[str]) -> bool:
    """Whether the undo skips this creation, and leaves it to the operator.

    A workload must not start while its operator lacks the status that records the earlier work.
    """
    is_owned = step.action == "create" and controller_uid(step.before) in owners
    return is_owned and recreation.is_replaceable(step.key, step.before)


def _without_owners(step: Step, uids: set[str]) -> Step:
    kept = tuple(each for each in step.owners if each["uid"] not in uids)
    return step if kept == step.owners else replace(step, owners=kept)


def _stays_deleted_note(facts: Facts, step: Step, obstacle: str) -> Note:
    text = f"{step.key} stays deleted, because its operator would take it for new without its status, and {obstacle}"
    undo = command("knarr undo {}", facts.entry.id)
    hint = (
        f"an administrator can bring it back with `{undo}`. "
        f"If the operator may repeat its work, run `{undo} {step.key.arguments}`"
    )
    return Note(text, hint, step.key)


def _late_status_note(step: Step) -> Note:
    text = f"{step.key} gets the status that it had during its deletion, because the history has no earlier one"
    return Note(text, key=step.key)

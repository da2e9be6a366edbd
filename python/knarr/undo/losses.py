"""Finds what the steps of an undo delete besides their own objects, and which data goes with it. Pure.

A deletion cascades to contents and dependents. An edit can delete too: it may give an object an owner that is gone,
scale down a StatefulSet that deletes its claims, or give a released volume the policy `Delete`.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace

from knarr.client import resources as kinds
from knarr.client.protocol import Object
from knarr.diagnosis.data_table import ordinals_of
from knarr.kits.objects import is_terminating, owners_of, uid_of
from knarr.kits.text.wording import format_count, format_names
from knarr.undo import recreation, volumes
from knarr.undo.effects import is_orphaned
from knarr.undo.facts import Facts, Listed
from knarr.undo.needed_data import operated_workloads
from knarr.undo.objects import Key
from knarr.undo.plan import Note, Step


def dangers(facts: Facts, steps: list[Step], own: set[Key]) -> list[Note]:
    """The warnings about data that the steps would delete. own: the objects of the entry."""
    notes = []
    causes: dict[Key, Key] = {}  # for each deleted object, the key of the step that deletes it
    gone: set[str] = set()
    operated = operated_workloads(facts, facts.effects()) if any(step.key.is_custom for step in steps) else {}
    for step in steps:
        if step.action == "update" and _gets_lost_owners(facts, step, steps):
            text = f"{step.key} gets back an owner that is gone, so the garbage collector deletes it"
            notes.append(Note(text, key=step.key))
        elif step.action != "delete":
            causes |= dict.fromkeys(_claims_deleted_by_scaling(facts, step, operated.get(step.key, {})), step.key)
            continue
        gone.add(uid_of(step.live))
        along = _taken_along(facts.listed, step.key, gone, causes)
        if later := [str(each.key) for each in along if each.key not in own and _is_users_own(each)]:
            count = format_count(len(later), "object")
            text = f"deleting {step.key} also deletes {count} that this entry did not create: {format_names(later)}"
            notes.append(Note(text, key=step.key))
        causes |= dict.fromkeys([step.key, *(each.key for each in along)], step.key)
    edits = [each for each in steps if each.action == "update" and each.key.is_a(kinds.PERSISTENT_VOLUMES)]
    edited = {each.key.name: each.body for each in edits}
    for key, cause in causes.items():
        if key.is_a(kinds.PERSISTENT_VOLUME_CLAIMS) and (note := volumes.data_loss(facts, key, edited)):
            notes.append(replace(note, key=cause))
    return notes + [note for each in edits if (note := volumes.reclaim_loss(facts, each))]


def _taken_along(listed: list[Listed], root: Key, gone: set[str], known: Iterable[Key]) -> list[Listed]:
    """The objects that are deleted with an object, also indirectly. Adds their uids to `gone`."""
    deleted = {root, *known}
    along: list[Listed] = []
    while found := [each for each in listed if each.key not in deleted and _is_deleted_too(each, deleted, gone)]:
        along += found
        deleted.update(each.key for each in found)
        gone.update(uid_of(each.item) for each in found)
    return along


def _is_deleted_too(listed: Listed, deleted: set[Key], gone: set[str]) -> bool:
    namespace = Key.of(kinds.NAMESPACES, "", listed.key.namespace)
    definition = Key.of(kinds.CUSTOM_RESOURCE_DEFINITIONS, "", listed.key.group_resource)
    return namespace in deleted or definition in deleted or is_orphaned(listed.item, gone)


def _is_users_own(listed: Listed) -> bool:
    key, item = listed.key, listed.item
    is_automatic = recreation.is_automatic(key, item) or recreation.is_default_account(key)
    return not is_automatic and not recreation.is_derived(key, item)


def _gets_lost_owners(facts: Facts, step: Step, steps: list[Step]) -> bool:
    """Whether, after an edit, every owner of the object is either gone or about to be deleted by the undo."""
    if owners_of(step.body) == owners_of(step.live):
        return False
    removed = {each.key for each in steps if each.action == "delete"}
    lost = {
        uid
        for uid, key in facts.owner_keys.items()
        if key in facts.live and (uid_of(facts.live[key]) != uid or is_terminating(facts.live[key]) or key in removed)
    }
    return is_orphaned(step.body, lost)


def _claims_deleted_by_scaling(facts: Facts, step: Step, operated: dict[Key, Object]) -> Iterator[Key]:
    """The claims that are deleted because a step scales StatefulSets down.

    operated: the workloads that the step's object owned before the entry.
    """
    if step.action != "update":
        return
    claims = [*(each.key for each in facts.listed), *facts.live]
    for key, wanted in (operated | {step.key: step.body}).items():
        live = step.live if key == step.key else facts.live.get(key)
        if live and key.is_a(kinds.STATEFUL_SETS) and volumes.deletes_scaled_claims(wanted):
            removed = set(ordinals_of(live)) - set(ordinals_of(wanted))
            yield from (each for each in volumes.claims_of(key, wanted, claims) if volumes.ordinal_of(each) in removed)

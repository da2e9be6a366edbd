"""Computes an entry's net effect on each object, including cascading deletions. Pure."""

import sys
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import Final

from knarr.client.history import Change
from knarr.client.protocol import Object, Resource
from knarr.client.resources import CUSTOM_RESOURCE_DEFINITIONS, NAMESPACES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from knarr.kits.objects import at, is_terminating, owners_of, uid_of
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.undo.finalizers import finalizer_deletions, find_finalizations
from knarr.undo.objects import Key
from knarr.undo.reversal import editable, reverse

#: The garbage collector may keep deleting dependents for this long after their owner is gone.
AFTERMATH: Final = timedelta(minutes=1)


@dataclass(frozen=True, slots=True, kw_only=True)
class Effect:
    """An object before and after an entry. If the uids differ, the entry has deleted one object and created another."""

    key: Key
    resource: Resource
    before: Object | None
    after: Object | None
    revision: int  # the revision of the first change
    subresources: frozenset[str] = frozenset()
    values_lost: bool = False
    is_taken_along: bool = False  # A controller has deleted the object because of the entry.

    @property
    def is_edit(self) -> bool:
        return self.before is not None and self.after is not None and uid_of(self.before) == uid_of(self.after)

    @property
    def deleted(self) -> Object | None:
        return None if self.is_edit else self.before

    @property
    def created(self) -> Object | None:
        return None if self.is_edit else self.after


def own_effects(changes: Iterable[Change]) -> list[Effect]:
    """Combine an entry's changes into one effect for each object. The changes are given oldest first."""
    by_key: dict[Key, list[Change]] = {}
    for change in changes:
        if change.operation != "erase":
            by_key.setdefault(Key.of_change(change), []).append(change)
    effects = list(map(_net_effect, by_key.values()))
    new_claims = {each.key for each in effects if each.created and each.key.is_a(PERSISTENT_VOLUME_CLAIMS)}
    return [each for each in effects if _has_changed(each) and not _serves_new_claim(each, new_claims)]


def with_taken_along(own: Sequence[Effect], later: Sequence[Change]) -> list[Effect]:
    """Add the cascading deletions to an entry's own effects.

    These cover the contents of deleted namespaces, the objects of deleted CRDs, the objects that finalizers have
    deleted, and the dependents of every deleted object.
    """
    effects = {each.key: each for each in own}
    gone = {uid_of(each.deleted) for each in own} - {""}
    deletions = [change for change in later if change.operation == "delete"]
    # Use each object's state at the start of its deletion. By the end of the deletion, a pod has stopped, and any
    # object may have lost finalizers.
    first_states = {uid_of(each.before): each for each in reversed(later) if _is_deletion(each)}
    beginnings = [each for uid, each in first_states.items() if uid and not is_terminating(each.before)]
    beginnings += [each for each in deletions if not uid_of(each.before)]
    finalizations = find_finalizations(later)
    ends = {uid_of(change.before): change for change in deletions}
    births = {uid_of(change.after): change.revision for change in later if change.operation == "create"}

    def take_along(change: Change) -> None:
        key = Key.of_change(change)
        uid = uid_of(change.before)
        gone.update({uid} - {""})
        if key not in effects:
            effects[key] = replace(_net_effect([first_states[uid] if uid else change, change]), is_taken_along=True)
        elif uid_of(effects[key].after) == uid:
            effects[key] = replace(effects[key], after=None)

    count = -1
    # Repeat until nothing is added, because in a foreground deletion, dependents are deleted before their owners.
    while count != len(gone):
        count = len(gone)
        for change in finalizer_deletions(finalizations, beginnings, gone):
            take_along(change)
        namespaces = _lifetimes(effects.values(), NAMESPACES, later)
        kinds = _lifetimes(effects.values(), CUSTOM_RESOURCE_DEFINITIONS, later)
        for change in deletions:
            if (uid := uid_of(change.before)) in gone:
                continue
            periods = (namespaces.get(change.namespace, ()), kinds.get(Key.of_change(change).group_resource, ()))
            if uid:
                is_dependent = is_orphaned(change.before, gone) and _was_owned(change, births.get(uid, 0), ends)
            else:
                is_dependent = _is_deleted_just_after(change, deletions, gone)
            if is_dependent or any(change.revision in period for period in periods):
                take_along(change)
    return [each for each in effects.values() if each.before or each.after]


def is_orphaned(item: Object | None, gone: set[str]) -> bool:
    """Whether the garbage collector deletes an object once the objects with these uids are gone."""
    owners = owners_of(item)
    return bool(owners) and all(owner.get("uid") in gone for owner in owners)


def _was_owned(deletion: Change, birth: int, ends: Mapping[str, Change]) -> bool:
    """Whether any owner that an object names has ever really owned the object.

    An owner reference alone is no proof, because anybody can name an owner that is gone or in another namespace.
    birth: the revision at which the object was created, or 0 if that is unknown. ends: the deletions, by uid.
    """
    created = seconds_or_zero(at(deletion.before, "metadata", "creationTimestamp"))
    for owner in owners_of(deletion.before):
        if (end := ends.get(owner["uid"])) is None:
            return True
        is_later = birth > end.revision or created > (end.time + AFTERMATH).timestamp()
        if not is_later and end.namespace in ("", deletion.namespace):
            return True
    return False


def _is_deleted_just_after(change: Change, deletions: Iterable[Change], gone: set[str]) -> bool:
    """Whether a controller deleted an object just after an object in `gone`.

    If a Secret's encryption key was rotated, the Secret's owners are unknown. The time is then the only clue.
    """
    times = (each.time for each in deletions if uid_of(each.before) in gone and each.namespace == change.namespace)
    return change.category == "controller" and any(abs(change.time - time) < AFTERMATH for time in times)


def _is_deletion(change: Change) -> bool:
    has_begun = is_terminating(change.after) and not is_terminating(change.before)
    return change.operation == "delete" or change.verb.startswith("delete") or has_begun


def _lifetimes(effects: Iterable[Effect], resource: Resource, later: Sequence[Change]) -> dict[str, range]:
    """For each deleted namespace or CRD, the range of revisions in which its contents were deleted with it."""
    deleted = (each for each in effects if each.key.is_a(resource) and each.deleted)
    return {
        each.key.name: range(each.revision if each.is_taken_along else 0, _next_creation(each, later))
        for each in deleted
    }


def _next_creation(effect: Effect, later: Iterable[Change]) -> int:
    """The revision at which another object got the name of a deleted one."""
    creations = (each for each in later if each.operation == "create" and Key.of_change(each) == effect.key)
    return next((each.revision for each in creations if each.revision > effect.revision), sys.maxsize)


def _net_effect(changes: Sequence[Change]) -> Effect:
    first, last = changes[0], changes[-1]
    # A Secret whose encryption key is gone may have no readable state.
    unknown: Object = {"apiVersion": "v1", "metadata": {}}
    before = None if first.operation == "create" else first.before or unknown
    after = None if last.operation == "delete" else last.after or unknown
    if is_terminating(after) and any(map(_is_deletion, changes)):
        after = None
    version = (last.after or last.before or unknown)["apiVersion"].rpartition("/")[2]
    effect = Effect(
        key=Key.of_change(first),
        resource=Resource(first.group, version, first.resource, first.kind, bool(first.namespace)),
        before=before,
        after=after,
        revision=first.revision,
        subresources=frozenset(each.subresource for each in changes) - {""},
        values_lost=any(each.values_lost for each in changes),
    )
    if len(changes) > 1 and effect.is_edit and not effect.values_lost:
        return replace(effect, before=_without_edits(changes))
    return effect


def _without_edits(changes: Sequence[Change]) -> Object:
    """The object's last state with these edits reversed. Changes that others made between the edits are kept."""
    state = changes[-1].after or {}
    for change in reversed(changes):
        state = reverse(change.before or {}, change.after or {}, state).result
    managers = at(changes[0].before, "metadata", "managedFields") or []
    return state | {"metadata": state["metadata"] | {"managedFields": managers}}


def _has_changed(effect: Effect) -> bool:
    if effect.before is None or effect.after is None:
        return bool(effect.before or effect.after)
    if not effect.is_edit or effect.values_lost or effect.subresources - {"status"}:
        return True
    if effect.key.is_custom and effect.before.get("status") != effect.after.get("status"):
        return True  # The object's kind has no subresource for the status, which is then a field like any other.
    has_new_annotations = at(effect.before, "metadata", "annotations") != at(effect.after, "metadata", "annotations")
    return has_new_annotations or editable(effect.before) != editable(effect.after)


def _serves_new_claim(effect: Effect, new_claims: set[Key]) -> bool:
    """Whether an effect only prepared a volume for a claim that the same entry created, as an undo does.

    Such an edit needs no undo: the binder has since changed the volume's claimRef, and releases the volume again when
    the claim is deleted.
    """
    if not effect.is_edit or not effect.key.is_a(PERSISTENT_VOLUMES):
        return False
    claim = at(effect.after, "spec", "claimRef") or {}
    return Key.of(PERSISTENT_VOLUME_CLAIMS, claim.get("namespace", ""), claim.get("name", "")) in new_claims

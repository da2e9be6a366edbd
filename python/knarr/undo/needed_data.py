"""Finds the claims whose data must be back before an undo may start pods. Pure.

This module compares the workloads' mounts (see `data_table`) before and after the entry. A claim is needed if the entry
removed the claim's mount from a workload, whatever has happened to the claim since. The workloads and claims that an
operator manages are attributed to the operator's custom object.
"""

import math
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from knarr.client import resources as kinds
from knarr.client.history import Change
from knarr.client.protocol import Object
from knarr.client.workload_resources import workload_resources
from knarr.diagnosis.data_table import DataRow, data_table, has_workload_as_owner
from knarr.kits.objects import at, is_terminating, owners_of, uid_of
from knarr.undo import recreation, volumes
from knarr.undo.effects import Effect
from knarr.undo.facts import Facts
from knarr.undo.former_state import former_claim, former_object, known_keys
from knarr.undo.objects import Key

WORKLOADS: Final = (*workload_resources(), kinds.PODS)


class Need(NamedTuple):
    user: Key  # the workload or the custom object whose step would start the pods
    claim: Key
    former: Object  # the claim before the entry; empty if the claim is gone and its deletion is not in the history


def find_needs(facts: Facts, effects: Sequence[Effect]) -> list[Need]:
    claims = {key: former_claim(facts, key) for key in known_keys(facts, kinds.PERSISTENT_VOLUME_CLAIMS)}
    bound = {key: claim for key, claim in claims.items() if claim and at(claim, "spec", "volumeName")}
    if not claims and not facts.gaps:
        return []
    workload_claims = list(_claims_of_workloads(facts, effects))
    pairs = dict.fromkeys(
        [
            *workload_claims,
            *_claims_of_custom_objects(facts, effects),
            *_claims_deleted_by_finalizers(effects, workload_claims),
        ]
    )
    needs = [Need(user, claim, bound[claim]) for user, claim in pairs if claim in bound]
    return needs + [Need(user, claim, {}) for user, claim in pairs if claim not in bound and _is_lost(facts, claim)]


def _is_lost(facts: Facts, claim: Key) -> bool:
    is_erased = any(each.operation == "erase" for each in facts.later.get(claim, ()))
    return facts.live.get(claim) is None and (is_erased or any(gap.until > facts.entry.time for gap in facts.gaps))


def may_need_data(effect: Effect) -> bool:
    """Whether the claims of an effect's namespace are worth reading."""
    if effect.before is None:
        return False
    if effect.key.is_a(*WORKLOADS):
        return bool(_all_claims(effect.before))
    return may_have_operator(effect)


def takes_claims(effect: Effect) -> bool:
    """Whether an entry has removed a claim's mount from a built-in workload."""
    if effect.before is None or not effect.key.is_a(*WORKLOADS):
        return False
    return bool(_claims_removed(effect.before, effect.after if effect.is_edit else None))


def may_have_operator(effect: Effect) -> bool:
    """Whether an operator may have removed pods or claims because of an effect."""
    is_changed = effect.deleted or (effect.is_edit and at(effect.before, "spec") != at(effect.after, "spec"))
    return effect.key.is_custom and bool(is_changed)


def claims_in_use(facts: Facts) -> dict[Key, str]:
    """The claims that the live workloads use, each with the title of one such workload.

    CronJobs do not count, because their pods end anyway.
    """
    keys = (key for key in known_keys(facts, *WORKLOADS) if not key.is_a(kinds.CRON_JOBS))
    live = filter(None, map(facts.live.get, keys))
    rows = data_table(live).items()
    return {_claim_key(path.workload.namespace, row): str(path.workload) for path, row in rows if row.claim}


class Dependents:
    """An index of each owner's dependents before the entry."""

    def __init__(self, facts: Facts) -> None:
        self._by_owner: dict[str, list[tuple[Key, Object]]] = {}
        for key in dict.fromkeys([*facts.later, *facts.live]):
            if item := former_object(facts, key):
                for owner in owners_of(item):
                    self._by_owner.setdefault(owner.get("uid", ""), []).append((key, item))

    def of(self, key: Key, item: Object) -> dict[Key, Object]:
        """An object's direct and indirect dependents."""
        found: dict[Key, Object] = {}
        pending = [item]
        while pending:
            for dependent, state in self._by_owner.get(uid_of(pending.pop()), ()):
                if dependent not in found and key.namespace in ("", dependent.namespace):
                    found[dependent] = state
                    pending.append(state)
        return found


def _claims_of_workloads(facts: Facts, effects: Iterable[Effect]) -> Iterator[tuple[Key, Key]]:
    for effect in effects:
        key, before = effect.key, effect.before
        if before is None or not key.is_a(*WORKLOADS):
            continue
        # A terminating claim lasts only as long as its pods. So the claim is lost if the entry or the undo replaces
        # those pods.
        if effect.deleted and recreation.is_made_anew(key, before):
            own = [] if effect.is_taken_along else _all_claims(before)
            yield from ((key, claim) for claim in own if _was_terminating(facts, claim))
            continue
        after = effect.after if effect.is_edit else None
        yield from ((key, claim) for claim in _claims_removed(before, after))
        if after and at(before, "spec", "template") != at(after, "spec", "template"):
            for claim in _all_claims(before):
                if is_terminating(facts.live.get(claim)) or _was_terminating(facts, claim):
                    yield key, claim


def _was_terminating(facts: Facts, claim: Key) -> bool:
    """Whether a claim's deletion had begun before the entry."""
    changes = facts.later.get(claim)
    return is_terminating(changes[0].before if changes else facts.live.get(claim))


def _all_claims(workload: Object) -> list[Key]:
    """All claims of a workload.

    The owner references are cleared first, because `data_table` omits a workload that belongs to another workload.
    """
    return _claims_removed(workload | {"metadata": workload["metadata"] | {"ownerReferences": []}}, None)


def _claims_of_custom_objects(facts: Facts, effects: Sequence[Effect]) -> Iterator[tuple[Key, Key]]:
    custom = list(filter(may_have_operator, effects))
    if not custom:
        return
    dependents = Dependents(facts)
    for effect in custom:
        before = effect.before or {}
        end = _next_edit(facts, effect)
        for key, item in dependents.of(effect.key, before).items():
            after = _state_after_operator(facts, key, item, end) if effect.is_edit else None
            if key.is_a(kinds.PERSISTENT_VOLUME_CLAIMS) and after is None:
                yield effect.key, key
            elif key.is_a(*WORKLOADS):
                yield from ((effect.key, claim) for claim in _claims_removed(item, after))
            if effect.is_edit and volumes.deletes_scaled_claims(item):
                yield from ((effect.key, claim) for claim in _scaled_claims(facts, key, item, end))


def _scaled_claims(facts: Facts, key: Key, stateful_set: Object, end: float) -> Iterator[Key]:
    """The claims that a scale-down has deleted before the revision `end`, or may still delete.

    This looks at the deletions of the claims, and not at the operator's write that scales the StatefulSet. That write
    may not have happened yet, or may have expired from the history.
    """
    in_use = _all_claims(stateful_set)
    for claim in volumes.claims_of(key, stateful_set, known_keys(facts, kinds.PERSISTENT_VOLUME_CLAIMS)):
        deletions = (each for each in facts.later.get(claim, ()) if each.after is None or is_terminating(each.after))
        if (deletion := next(deletions, None)) is None:
            if end == math.inf and claim in in_use and not is_terminating(facts.live.get(claim)):
                yield claim
        elif deletion.revision < end and _is_by_program(deletion) and volumes.owning_pod_name(deletion.before):
            yield claim


def operated_workloads(facts: Facts, effects: Iterable[Effect]) -> dict[Key, dict[Key, Object]]:
    """Map each custom object that the entry has edited to the object's workloads, as they were before the entry."""
    edited = [each for each in effects if each.is_edit and may_have_operator(each)]
    if not edited:
        return {}
    dependents = Dependents(facts)
    owned = {each.key: dependents.of(each.key, each.before or {}).items() for each in edited}
    return {
        owner: {key: item for key, item in found if key.is_a(*WORKLOADS) and not has_workload_as_owner(item)}
        for owner, found in owned.items()
    }


def _is_by_program(change: Change) -> bool:
    return change.category == "controller" or (change.category == "edit" and change.user.startswith("system:"))


def _claims_deleted_by_finalizers(
    effects: Sequence[Effect], workload_claims: Iterable[tuple[Key, Key]]
) -> Iterator[tuple[Key, Key]]:
    """The claims that an operator deleted while it finalized a custom object.

    The custom object did not own these claims. They are still needed, because the operator would otherwise replace them
    with empty claims.
    """
    taken_along = {each.key for each in effects if each.is_taken_along}
    claims = [each.key for each in effects if each.is_taken_along and each.key.is_a(kinds.PERSISTENT_VOLUME_CLAIMS)]
    claims += [claim for workload, claim in workload_claims if workload in taken_along]
    for effect in effects:
        if effect.key.is_custom and not effect.is_taken_along and at(effect.deleted, "metadata", "finalizers"):
            yield from ((effect.key, claim) for claim in claims)


def _claims_removed(before: Object, after: Object | None) -> list[Key]:
    """The claims that a workload no longer has at their former paths."""
    present = data_table([after] if after else [])
    rows = data_table([before]).items()
    return [_claim_key(path.workload.namespace, row) for path, row in rows if row.claim and present.get(path) != row]


def _claim_key(namespace: str, row: DataRow) -> Key:
    return Key.of(kinds.PERSISTENT_VOLUME_CLAIMS, namespace, row.claim)


def _next_edit(facts: Facts, effect: Effect) -> float:
    """The revision of the next change to a custom object's spec.

    The operator's writes after that revision were not caused by the entry.
    """
    changes = facts.others_changes(effect.key)
    return next((each.revision for each in changes if at(each.before, "spec") != at(each.after, "spec")), math.inf)


def _state_after_operator(facts: Facts, key: Key, former: Object, end: float) -> Object | None:
    """A dependent's state after the changes that programs made before the revision `end`.

    Returns None if a program deleted the dependent.
    """
    changes = [each for each in facts.later.get(key, ()) if each.revision < end and each.operation != "erase"]
    state = former
    for change in filter(_is_by_program, changes):
        if change.after is None or is_terminating(change.after):
            return None
        state = change.after
    return state

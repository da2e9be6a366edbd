"""Decides the steps of an undo from the facts. Pure."""

from collections import Counter
from dataclasses import replace
from typing import Final

from knarr.client import resources as kinds
from knarr.client.history import Change
from knarr.client.protocol import Object
from knarr.kits.objects import at, is_terminating, owners_of, uid_of
from knarr.kits.text.wording import command, format_count, format_names
from knarr.undo import limits, losses, recreation, volumes
from knarr.undo.completeness import check_history
from knarr.undo.custom_objects import plan_custom_objects
from knarr.undo.effects import Effect, is_orphaned
from knarr.undo.ephemeral_data import ephemeral_losses
from knarr.undo.facts import Facts, Listed
from knarr.undo.field_managers import MANAGER, manager_names
from knarr.undo.former_state import present_object
from knarr.undo.holds import without_steps
from knarr.undo.needed_data import claims_in_use, find_needs
from knarr.undo.objects import Key, author_of, is_by_undo
from knarr.undo.overwriters import overwriter_warnings
from knarr.undo.plan import Note, Step, UndoPlan, Wait, undo_command
from knarr.undo.restored_data import data_in_successor
from knarr.undo.reversal import Path, editable, path_text, reverse, value_at
from knarr.volumes.conventions import tasks as volume_tasks

_REVERSIBLE_SUBRESOURCES: Final = frozenset({"scale", "resize", "status"})


def make_plan(facts: Facts) -> UndoPlan:
    """The plan with all steps. holds.py later removes the steps that must wait."""
    return _Planner(facts).plan()


def without_refused(plan: UndoPlan) -> UndoPlan:
    """The plan of a partial undo."""
    skipped = [each for each in plan.refusals if not each.is_firm]
    return replace(without_steps(plan, skipped), refusals=[each for each in plan.refusals if each.is_firm])


class _Planner:
    def __init__(self, facts: Facts) -> None:
        self._facts = facts
        self._plan = UndoPlan(facts.entry)
        # Volumes come before their claims, and namespaces before their contents.
        self._effects = sorted(facts.effects(), key=lambda each: (recreation.rank(each.key), each.revision))
        self._made_anew: Counter[str] = Counter()
        self._removed: set[Key] = set()  # the objects that the steps delete

    def plan(self) -> UndoPlan:
        facts, plan = self._facts, self._plan
        check_history(facts, plan, [each for each in self._effects if each.deleted and not self._is_left_alone(each)])
        for effect in self._effects:
            self._plan_object(effect)
        self._plan_needed_claims()
        self._wait_for_dependents()
        if plan.waits:  # The deletion is still cascading, so the history does not have all of it yet.
            waiting = UndoPlan(facts.entry, waits=plan.waits)
            volumes.plan_rescue(facts, waiting)
            return waiting
        self._check_namespaces()
        self._map_owners()
        self._order_steps()
        plan_custom_objects(facts, plan, self._effects)
        self._warn_about_deletions()
        plan.warnings += overwriter_warnings(plan.steps)
        if self._made_anew:
            counts = ", ".join(format_count(count, kind) for kind, count in sorted(self._made_anew.items()))
            plan.warnings.append(Note(f"left to the controllers that own them: {counts}"))
        return plan

    # One object

    def _is_left_alone(self, effect: Effect) -> bool:
        item = effect.before or effect.after or {}
        return recreation.is_automatic(effect.key, item) or recreation.is_made_anew(effect.key, item)

    def _plan_object(self, effect: Effect) -> None:
        key, facts, plan = effect.key, self._facts, self._plan
        if not effect.is_edit and recreation.is_automatic(key, effect.before or effect.after or {}):
            return
        if recreation.is_own_record(key):
            self._skip_record(key)
        elif effect.deleted and not effect.created and recreation.is_made_anew(key, effect.deleted):
            if not effect.is_taken_along:
                self._made_anew[key.kind or key.plural] += 1
        elif not effect.created and facts.was_made_anew(effect):
            self._made_anew[key.kind or key.plural] += 1
        elif key in facts.outdated:
            text = f"{key} was recorded in the version {effect.resource.version}, which is not served any more"
            plan.refusals.append(Note(text, key=key))
        elif key not in facts.live:
            plan.refusals.append(Note(f"you may not read {key}", key=key))
        elif effect.is_edit:
            self._plan_edit(effect, effect.before or {}, effect.after or {})
        elif effect.deleted is not None:
            self._plan_deleted_object(effect, effect.deleted)
        elif effect.created is not None:
            self._plan_removal(effect, effect.created)

    def _skip_record(self, key: Key) -> None:
        if key.name == "knarr-images" and any(each.namespace != key.namespace for each in self._facts.entry.changes):
            self._plan.warnings.append(Note("the built images stay on the nodes"))
        elif not key.name.startswith(volume_tasks.PREFIX):
            self._plan.missing.append(Note(f"{key} is knarr's own record, which only its commands change"))
        elif not is_by_undo(self._facts.entry.changes[0]):
            hint = (
                "`knarr volume list` shows what is in the bin, and `knarr volume restore` brings it back. "
                "To undo an earlier change, name its id from `knarr history -A`"
            )
            self._plan.missing.append(Note("an undo does not reverse the tasks of `knarr volume`", hint))

    def _plan_edit(self, effect: Effect, before: Object, after: Object) -> None:
        key, facts, plan = effect.key, self._facts, self._plan
        live = facts.live[key]
        if effect.values_lost:
            plan.missing.append(_values_lost_note(key))
        elif others := sorted(effect.subresources - _REVERSIBLE_SUBRESOURCES):
            plan.missing.append(Note(f"the change to the {others[0]} of {key} cannot be taken back", key=key))
        elif _revives_token(key, before, after):
            plan.missing.append(Note(f"{key} stays as it is, because an old token could be valid again", key=key))
        elif live is None or is_terminating(live):
            plan.refusals.append(self._deleted_since_note(key))
        elif not facts.is_successor(key, after):
            plan.refusals.append(self._replaced_note(key))
        else:
            self._plan_update(effect, before, after, live)

    def _plan_update(self, effect: Effect, before: Object, after: Object, live: Object) -> None:
        key, plan = effect.key, self._plan
        body, conflicts = reverse(before, after, live)
        step = Step(
            action="update", key=key, resource=effect.resource, before=before, after=after, live=live, body=body
        )
        if conflicts:
            plan.refusals += [self._conflict_note(key, path) for path in conflicts]
        elif body != reverse(live, live, live).result:
            plan.steps.append(replace(step, subresource="resize" if "resize" in effect.subresources else ""))
            if key.is_a(kinds.CRON_JOBS) and at(live, "spec", "suspend") and not at(body, "spec", "suspend"):
                plan.warnings.append(Note(f"{key} is resumed, and makes up for its last missed run", key=key))
        elif MANAGER in manager_names(live):
            plan.steps.append(replace(step, action="finish"))

    def _plan_removal(self, effect: Effect, created: Object) -> None:
        key, facts, plan = effect.key, self._facts, self._plan
        live = facts.live[key]
        if live is None or is_terminating(live):
            return
        goes_with_namespace = Key.of(kinds.NAMESPACES, "", key.namespace) in self._removed
        if edit := self._edit_by_another_person(key, live):
            text = f"{key} was changed {author_of(edit)}, and deleting it would lose that"
            plan.refusals.append(Note(text, _undo_first_hint(edit.entry, key), key, is_firm=goes_with_namespace))
        elif goes_with_namespace:
            return
        elif key.is_a(kinds.NODES):
            plan.missing.append(Note(f"{key} stays", command("to remove it: knarr host remove {}", key.name), key))
        elif not facts.is_successor(key, created):
            if not recreation.is_default_account(key):
                plan.refusals.append(self._replaced_note(key))
        else:
            plan.steps.append(Step(action="delete", key=key, resource=effect.resource, live=live))
            self._removed.add(key)

    def _edit_by_another_person(self, key: Key, live: Object) -> Change | None:
        """The last edit by another person that is still in effect."""
        for change in reversed(self._facts.others_changes(key)):
            is_other_person = change.user != self._facts.entry.user and not change.user.startswith("system:")
            if not is_other_person or change.category != "edit" or is_by_undo(change):
                continue
            if change.before and change.after and uid_of(change.after) == uid_of(live):
                without = reverse(change.before, change.after, live).result
                if editable(without) != editable(live):
                    return change
        return None

    def _plan_deleted_object(self, effect: Effect, item: Object) -> None:
        key, facts, plan = effect.key, self._facts, self._plan
        live = facts.live[key]
        is_replacement = effect.created is not None and live is not None and uid_of(live) == uid_of(effect.created)
        if (reason := self._reason_to_leave(effect, item)) is not None:
            if live is None or is_replacement or is_terminating(live) or key.is_a(kinds.NODES):
                is_expected = effect.is_taken_along and not effect.values_lost
                (plan.warnings if is_expected else plan.missing).append(reason)
        elif key.is_a(kinds.PERSISTENT_VOLUMES) and self._goes_with_claim(key, item, live):
            self._skip_volume(key, item, live)
        elif live is None:
            self._plan_creation(effect, item)
        elif is_terminating(live) or uid_of(live) == uid_of(item):
            plan.waits.append(Wait(key, effect.resource, uid_of(live)))
        elif is_replacement and not key.is_a(kinds.NAMESPACES, kinds.PERSISTENT_VOLUME_CLAIMS):
            plan.steps.append(Step(action="delete", key=key, resource=effect.resource, live=live))
            self._removed.add(key)
            self._plan_creation(effect, item)
        elif not is_replacement and facts.is_successor(key, item):
            self._plan_rest_of_creation(effect, item, live)
        elif recreation.is_default_account(key):
            self._plan_update(effect, item, _empty_object(item), live)
        elif key.is_a(kinds.PERSISTENT_VOLUME_CLAIMS) and (data := data_in_successor(facts, key, item)):
            plan.warnings.append(Note(f"{key} is another object now. It stays, because it has {data}", key=key))
        else:
            plan.refusals.append(self._replaced_note(key))

    def _reason_to_leave(self, effect: Effect, item: Object) -> Note | None:
        reason = recreation.reason_to_leave_deleted(effect.key, item)
        return reason or (_values_lost_note(effect.key) if effect.values_lost else None)

    def _goes_with_claim(self, key: Key, item: Object, live: Object | None) -> bool:
        """Whether a deleted volume cannot simply be recreated, because it is still bound or its data is gone."""
        if live is None:
            return volumes.goes_with_claim(volumes.last_state(self._facts, key) or item)
        is_held = is_terminating(live) and at(live, "status", "phase") == "Bound"
        return (is_held and not self._has_deleted(volumes.claim_key(live))) or (
            not is_terminating(live) and volumes.goes_with_claim(item)
        )

    def _has_deleted(self, key: Key) -> bool:
        namespace = Key.of(kinds.NAMESPACES, "", key.namespace)
        return any(each.deleted and each.key in (key, namespace) for each in self._effects)

    def _skip_volume(self, key: Key, item: Object, live: Object | None) -> None:
        claim = volumes.claim_key(item)
        if is_terminating(live):
            text = f"the deletion of {key} cannot be stopped, but it waits as long as {claim} exists"
            self._plan.missing.append(Note(text, f"`knarr why {key.arguments}` says how to keep the data", key))
        elif live is None and not self._has_deleted(claim):
            hint = f"undo the deletion of the claim: `knarr undo {claim.arguments}`"
            self._plan.missing.append(Note(f"{key} stays deleted, because its data went with {claim}", hint, key))

    def _plan_creation(self, effect: Effect, item: Object) -> None:
        key, plan = effect.key, self._plan
        body, note = recreation.new_body(key, item)
        if key.is_a(kinds.PERSISTENT_VOLUME_CLAIMS) and not volumes.plan_data(self._facts, plan, effect):
            body["spec"].pop("volumeName", None)
        after = _empty_object(item) if recreation.is_default_account(key) else item
        step = Step(action="create", key=key, resource=effect.resource, before=item, after=after, body=body)
        plan.steps.append(replace(step, owners=tuple(owners_of(item))))
        plan.warnings += [note] if note else []

    def _plan_rest_of_creation(self, effect: Effect, item: Object, live: Object) -> None:
        """Restore the missing data and owners of an object that an earlier undo has created.

        That undo may have been interrupted before it restored them.
        """
        if effect.key.is_a(kinds.PERSISTENT_VOLUME_CLAIMS):
            volumes.plan_data(self._facts, self._plan, effect)
        has = {(each.get("kind"), each.get("name")) for each in owners_of(live)}
        lacks = tuple(each for each in owners_of(item) if (each.get("kind"), each.get("name")) not in has)
        step = Step(action="finish", key=effect.key, resource=effect.resource, before=item, after=item, live=live)
        self._plan.steps.append(replace(step, owners=lacks))  # `_map_owners` drops a step with nothing to do.

    # Refusals

    def _conflict_note(self, key: Key, path: Path) -> Note:
        changes = reversed(self._facts.others_changes(key))
        change = next((each for each in changes if value_at(each.before, path) != value_at(each.after, path)), None)
        hint = _undo_first_hint(change.entry, key) if change and change.category == "edit" else ""
        return Note(f"{path_text(path)} of {key} was changed again {author_of(change)}", hint, key)

    def _deleted_since_note(self, key: Key) -> Note:
        change = self._facts.last_change(key, "delete")
        hint = _undo_first_hint(change.entry) if change and change.category == "edit" else ""
        return Note(f"{key} was deleted {author_of(change)}", hint, key)

    def _replaced_note(self, key: Key) -> Note:
        change = self._facts.last_change(key, "create")
        hint = _undo_first_hint(change.entry, key) if change and change.category == "edit" else ""
        if key.is_a(kinds.PERSISTENT_VOLUME_CLAIMS):
            former = next((each.deleted for each in self._effects if each.key == key and each.deleted), None)
            if former:
                again = undo_command(self._facts.entry.id, self._facts.only, self._facts.is_partial)
                hint = f"{volumes.former_data_hint(self._facts, key, former)}. Then run `{again}`"
        return Note(f"{key} is another object now, which was created {author_of(change)}", hint, key)

    def _check_namespaces(self) -> None:
        """Check the namespaces of the objects that the plan creates.

        An object must not come back into a namespace that is gone, or that has another owner now.
        """
        facts, plan = self._facts, self._plan
        planned = {each.key for each in self._effects if each.deleted}
        for name in sorted({step.key.namespace for step in plan.steps if step.action == "create"} - {""}):
            key = Key.of(kinds.NAMESPACES, "", name)
            if key in planned or key not in facts.live:
                continue
            creations = [each for each in facts.others_changes(key) if each.operation == "create"]
            if facts.live[key] is None or is_terminating(facts.live[key]):
                plan.refusals.append(replace(self._deleted_since_note(key), is_firm=True))
            elif creations and not facts.is_successor(key, facts.others_changes(key)[0].before or {}):
                plan.refusals.append(self._replaced_note(key))

    # All objects together

    def _plan_needed_claims(self) -> None:
        """Bring back the claims that the entry's workloads used, even if the entry did not delete these claims."""
        facts, plan = self._facts, self._plan
        returning = {each.key for each in self._effects if each.deleted}
        needs = [each for each in find_needs(facts, self._effects) if each.claim not in returning]
        needed = {each.claim: each.former for each in needs}
        self._wait_for_doomed_claims([each.claim for each in needs if each.user.is_custom])
        in_use = claims_in_use(facts) if any(is_terminating(facts.live.get(key)) for key in needed) else {}
        for key, former in needed.items():
            if key not in facts.live or not volumes.had_data(facts, key, former):
                continue
            live = facts.live[key]
            claim = _without_pod_owners(former)
            effect = Effect(key=key, resource=kinds.PERSISTENT_VOLUME_CLAIMS, before=claim, after=None, revision=0)
            if live is None:
                self._plan_creation(effect, claim)
            elif is_terminating(live):
                plan.waits += [] if key in in_use else [Wait(key, effect.resource, uid_of(live))]
            elif uid_of(live) != uid_of(claim) and volumes.volume_key(live) == volumes.volume_key(claim):
                self._plan_rest_of_creation(effect, claim, live)

    def _wait_for_doomed_claims(self, claims: list[Key]) -> None:
        """Wait for the deletion of claims that are owned by their pods.

        Such a claim is deleted when its pod has stopped. An operator may be too slow to prevent that, and new pods
        would then start with empty volumes. So the undo lets these claims be deleted first, and then restores them with
        their data. It waits only if the owning pods are already stopping or gone, so that no running pod has to end.
        """
        facts = self._facts
        present = {key: claim for key in claims if (claim := present_object(facts, key))}
        if not any(map(volumes.owning_pod_name, present.values())):
            return
        in_use = claims_in_use(facts)
        unused = {key: claim for key, claim in present.items() if key not in in_use}
        pods = [Key.of(kinds.PODS, key.namespace, volumes.owning_pod_name(claim)) for key, claim in unused.items()]
        if all(pod.name and present_object(facts, pod) is None for pod in pods):
            self._plan.waits += [Wait(key, kinds.PERSISTENT_VOLUME_CLAIMS, uid_of(unused[key])) for key in unused]

    def _wait_for_dependents(self) -> None:
        """Wait until the dependents of deleted owners are gone.

        Otherwise the garbage collector would delete them after the undo, because their owners come back with new uids.
        """
        deleted = [each for each in self._effects if each.deleted]
        gone = {uid_of(each.deleted) for each in deleted}
        created = (step.key for step in self._plan.steps if step.action == "create")
        definitions = {key.name for key in created if key.is_a(kinds.CUSTOM_RESOURCE_DEFINITIONS)}
        # The garbage collector cannot look up an owner whose kind is gone, so it may leave that owner's dependents
        # until the kind is back. So rescue those dependents instead of waiting for them.
        unserved = {uid_of(each.deleted) for each in deleted if each.key.group_resource in definitions}
        for each in self._facts.listed:
            is_pending = uid_of(each.item) not in gone and is_orphaned(each.item, gone)
            if not is_pending or each.key.is_a(kinds.PODS, kinds.REPLICA_SETS):
                continue
            if is_terminating(each.item) or not any(owner["uid"] in unserved for owner in owners_of(each.item)):
                self._plan.waits.append(Wait(each.key, each.resource, uid_of(each.item)))
            else:
                self._plan.steps.append(_rescue(each))

    def _map_owners(self) -> None:
        """Keep the references to owners that exist or come back.

        Drop all other references, because they would make the garbage collector delete the object again.
        """
        facts, plan = self._facts, self._plan
        coming = {uid_of(step.before) for step in plan.steps if step.action == "create"}
        for uid, key in facts.owner_keys.items():
            if uid not in coming and facts.is_successor(key, {"metadata": {"uid": uid}}):
                plan.new_uids[uid] = uid_of(facts.live[key])
        steps = []
        for step in plan.steps:
            kept = tuple(each for each in step.owners if each.get("uid") in coming or each.get("uid") in plan.new_uids)
            if step.action == "create" and (lost := [each for each in step.owners if each not in kept]):
                names = format_names([f"{each.get('kind')} {each.get('name')}" for each in lost])
                plan.warnings.append(Note(f"{step.key} comes back without its owner {names}", key=step.key))
            if step.action != "finish" or kept or MANAGER in manager_names(step.live):
                steps.append(replace(step, owners=kept))
        plan.steps = steps

    def _order_steps(self) -> None:
        """Sort the steps.

        Deletions come last, when nothing needs their objects any more. A deletion comes earlier only if another step
        needs the object's name. If the undo revokes rights and grants none, it changes limits only after it has
        revoked the rights.
        """
        created = {step.key for step in self._plan.steps if step.action == "create"}
        bindings = [step for step in self._plan.steps if step.key.is_a(*limits.BINDINGS)]
        only_revokes = bool(bindings) and not any(limits.step_widens(step) for step in self._plan.steps)

        def position(step: Step) -> tuple[int, int, int]:
            rank = -1 if step.is_rescue else recreation.rank(step.key)
            if step.action == "delete" and step.key not in created:
                return 1, -rank, 0
            if only_revokes and step.action == "update" and limits.is_limit(step.key) and not step.is_rescue:
                return 1, -rank, 0
            return 0, rank, {"delete": 0, "restore": 2}.get(step.action, 1)

        self._plan.steps.sort(key=position)

    def _warn_about_deletions(self) -> None:
        facts, plan = self._facts, self._plan
        for step in (each for each in plan.steps if each.action == "delete"):
            key = step.key
            edits = [each for each in facts.others_changes(key) if each.category == "edit" and not is_by_undo(each)]
            # Ignore deletions, because they concern an earlier object of the same name.
            edits = [each for each in edits if not each.verb.startswith("delete")]
            if edits:
                plan.warnings.append(Note(f"{key} is deleted, although it was changed {author_of(edits[-1])}", key=key))
        plan.dangers += losses.dangers(facts, plan.steps, {each.key for each in self._effects})
        plan.dangers += ephemeral_losses(self._effects, plan.steps)


def _rescue(dependent: Listed) -> Step:
    """A step that saves a dependent from the garbage collector: it removes the owners now, and sets new ones later."""
    live = dependent.item
    free = live | {"metadata": {name: value for name, value in live["metadata"].items() if name != "ownerReferences"}}
    step = Step(action="update", key=dependent.key, resource=dependent.resource, before=free, after=live, live=live)
    return replace(step, body=free, owners=tuple(owners_of(live)), is_rescue=True)


def _without_pod_owners(claim: Object) -> Object:
    """The claim without pods as owners.

    In a scale-down, a StatefulSet makes a pod the owner of its claim. The only purpose of that reference is to delete
    the claim with the pod, so it must not be restored.
    """
    owners = [each for each in owners_of(claim) if each.get("kind") != "Pod"]
    return claim | {"metadata": claim["metadata"] | {"ownerReferences": owners}}


def _empty_object(item: Object) -> Object:
    """A blank object that keeps only the managedFields of `item`."""
    return {"metadata": {"managedFields": at(item, "metadata", "managedFields")}}


def _revives_token(key: Key, before: Object, after: Object) -> bool:
    is_account_token = key.is_a(kinds.SECRETS) and before.get("type") == recreation.ACCOUNT_TOKEN
    is_token = is_account_token or recreation.is_bootstrap_token(key, before)
    return is_token and before.get("data") != after.get("data")


def _values_lost_note(key: Key) -> Note:
    hint = "set it yourself. The history has values only of encrypted Secrets, until their key is rotated"
    return Note(f"the history does not have the values of {key}", hint, key)


def _undo_first_hint(entry: str, key: Key | None = None) -> str:
    return f"to take that back first, run `{undo_command(entry, key)}`"

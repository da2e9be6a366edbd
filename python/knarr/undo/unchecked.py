"""Finds the steps whose guards could not do their work, because something could not be read. Pure.

Few users may read everything, so a failed read counts only for the steps that it could make harmful.
"""

from collections.abc import Iterator
from typing import Final

from knarr.client import resources as kinds
from knarr.client.moments import local_time
from knarr.client.protocol import Resource
from knarr.kits.objects import owners_of
from knarr.kits.text.wording import format_names
from knarr.undo import limits, volumes
from knarr.undo.facts import Facts, FailedList
from knarr.undo.needed_data import may_have_operator, takes_claims
from knarr.undo.objects import Key
from knarr.undo.plan import Note, Step, UndoPlan

_HINT: Final = "run it again when that can be read, or as an administrator. --accept=unchecked takes the risk"
_CLAIMS: Final = kinds.PERSISTENT_VOLUME_CLAIMS


def unchecked_steps(facts: Facts, plan: UndoPlan, *, is_attended: bool) -> list[Note]:
    """A note for each open question. is_attended: whether a person reads the plan's lines `DATA:` before it runs."""
    effects = {each.key: each for each in facts.effects()} if facts.failed_lists else {}
    notes = []
    for step in plan.steps:
        questions = [*_about_owners(facts, step), *_about_limits(facts, step)]
        if step.action == "delete":
            questions += [*_about_dependents(facts, step), *_about_later_edits(facts, step.key)]
        elif step.action in ("create", "update") and (why := _list_failure(facts, step.key.namespace, _CLAIMS)):
            effect = effects.get(step.key)
            if effect and (takes_claims(effect) or may_have_operator(effect)):
                questions.append(f"whether {step.key} finds its data: {why}")
            elif step.key.is_a(kinds.STATEFUL_SETS) and volumes.deletes_scaled_claims(step.body):
                questions.append(f"whether {step.key} deletes claims: {why}")
        notes += [Note(f"not checked: {each}", _HINT, step.key) for each in questions]
    for danger in () if is_attended else plan.dangers:
        if danger.is_uncertain:
            notes.append(Note(f"not checked: whether the bin would keep the data: {danger.text}", _HINT, danger.key))
    return notes


def _about_dependents(facts: Facts, step: Step) -> Iterator[str]:
    """A namespace and a definition take all their objects along. Other objects may own claims."""
    key = step.key

    def is_at_stake(failed: FailedList) -> bool:
        if key.is_a(kinds.NAMESPACES):
            return failed.resource.namespaced and failed.namespace in ("", key.name)
        if key.is_a(kinds.CUSTOM_RESOURCE_DEFINITIONS):
            return key.name == f"{failed.resource.plural}.{failed.resource.group}"
        may_own_claims = key.is_custom or key.is_a(kinds.STATEFUL_SETS)
        is_known_harmless = failed.is_forbidden and not (may_own_claims and failed.resource == _CLAIMS)
        return key.namespace in ("", failed.namespace) and not is_known_harmless

    reasons = [_reason(list(filter(is_at_stake, facts.failed_lists)))]
    if key.is_a(kinds.NAMESPACES) and facts.stale_apis:
        reasons.append(f"the API {format_names(facts.stale_apis)} does not answer")
    if why := "; ".join(filter(None, reasons)):
        yield f"what else is deleted with {key}: {why}"


def _about_later_edits(facts: Facts, key: Key) -> Iterator[str]:
    question = f"whether somebody else has changed {key}, which would be deleted"
    if key in facts.hidden_histories:
        yield f"{question}: you may not read its history"
    elif later := [each.since for each in facts.gaps if each.until > facts.entry.changes[-1].time]:
        yield f"{question}: the history has a gap from {local_time(min(later))}"


def _about_owners(facts: Facts, step: Step) -> Iterator[str]:
    """The garbage collector deletes an object that gets back an owner which is gone."""
    if step.action == "update" and owners_of(step.body) != owners_of(step.live):
        owners = (facts.owner_keys.get(each["uid"]) for each in owners_of(step.body))
        if unread := [str(each) for each in owners if each and each not in facts.live]:
            yield f"whether the former owner of {step.key} still exists: you may not read {format_names(unread)}"


def _about_limits(facts: Facts, step: Step) -> Iterator[str]:
    key = step.key
    namespaced = (each for each in limits.LIMITS if each.namespaced)
    if limits.step_widens(step) and (why := _list_failure(facts, key.namespace, *namespaced)):
        yield f"whether the rights of {key} come back with their limits: {why}"
    namespace = key.name if key.is_a(kinds.NAMESPACES) else key.namespace
    if limits.is_limit(key) and (why := _list_failure(facts, namespace, kinds.ROLE_BINDINGS)):
        yield f"whether {key} limits rights that stay: {why}"


def _list_failure(facts: Facts, namespace: str, *resources: Resource) -> str:
    """Why some of these kinds could not be listed in a namespace, or ""."""
    return _reason([each for each in facts.failed_lists if each.namespace == namespace and each.resource in resources])


def _reason(failures: list[FailedList]) -> str:
    forbidden = sorted({each.resource.plural for each in failures if each.is_forbidden})
    reasons = [f"you may not list {format_names(forbidden)}"] if forbidden else []
    errors = [f"{each.resource.plural} cannot be listed: {each.error}" for each in failures if not each.is_forbidden]
    return "; ".join([*reasons, *errors[:1]])

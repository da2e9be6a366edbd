"""Finds the obstacles that keep pods from starting, even though an undo has restored their workloads."""

import time
from collections.abc import Sequence
from typing import Final

from knarr.client import resources as kinds
from knarr.client.errors import Forbidden, NotFound
from knarr.client.history import read_changes
from knarr.client.http import HttpClient
from knarr.client.protocol import Object, Resource
from knarr.conventions.pod_needs import pod_needs
from knarr.conventions.workload_kinds import POD_SPEC_PATHS
from knarr.diagnosis.data_table import data_table, has_workload_as_owner, runs_pods
from knarr.kits.objects import at
from knarr.kits.text.wording import format_names
from knarr.undo import volumes
from knarr.undo.effects import Effect
from knarr.undo.facts import Facts
from knarr.undo.needed_data import WORKLOADS, Need
from knarr.undo.objects import Key, author_of
from knarr.undo.plan import Note, UndoPlan, undo_command
from knarr.undo.surroundings import list_by_key
from knarr.volumes.conventions.verdicts import VolumeFacts, claim_ref, judge_claim

#: The kinds of objects that a pod may need to start. Claims are left out, because the plan brings them back.
_NEEDED: Final = {
    each.kind: each
    for each in (
        kinds.SECRETS,
        kinds.CONFIG_MAPS,
        kinds.SERVICE_ACCOUNTS,
        kinds.PRIORITY_CLASSES,
        kinds.RUNTIME_CLASSES,
    )
}


async def start_obstacles(client: HttpClient, facts: Facts, plan: UndoPlan, needs: Sequence[Need]) -> list[Note]:
    """The obstacles to starting the pods.

    An obstacle is left out if the plan already names it. Unreadable objects add a warning to the plan. Raises ApiError.
    """
    named = {each.key for each in plan.missing}
    written = {step.key: step.body for step in plan.steps if step.action in ("create", "update")}
    keys = [each.key for each in facts.effects() if _starts_pods(each) and each.key not in named]
    results = {key: written.get(key) or facts.live.get(key) for key in keys}
    workloads = {key: item for key, item in results.items() if item and runs_pods(_with_kind(key, item))}
    claims = {need.claim: need.user for need in needs if need.user.is_custom and need.user not in named}
    for key, item in workloads.items():
        rows = data_table([_with_kind(key, item)]).values()
        claims |= {Key.of(kinds.PERSISTENT_VOLUME_CLAIMS, key.namespace, row.claim): key for row in rows if row.claim}
    # Skip the claims that the plan writes, because a node takes a moment to report a volume that was just restored.
    left_out = named | {step.key for step in plan.steps}
    claims = {claim: user for claim, user in claims.items() if claim not in left_out}
    notes, unread = await _removed_needs(client, facts, workloads, named)
    if unread:
        plan.warnings.append(_not_checked(f"whether new pods find {format_names(unread)}"))
    try:
        notes += await _unusable_volumes(client, facts, claims)
    except Forbidden:
        plan.warnings.append(_not_checked(f"whether a node has the data of {format_names(map(str, claims))}"))
    return notes


def _not_checked(question: str) -> Note:
    return Note(f"not checked, because you may not read it: {question}", "`knarr why` shows pods that do not start")


def _starts_pods(effect: Effect) -> bool:
    if not effect.before or not effect.key.is_a(*WORKLOADS) or has_workload_as_owner(effect.before):
        return False
    return not effect.is_edit or at(effect.before, "spec") != at(effect.after, "spec")


def _with_kind(key: Key, item: Object) -> Object:
    resource = next(each for each in WORKLOADS if key.is_a(each))
    return item | {"apiVersion": resource.api_version, "kind": resource.kind}


async def _removed_needs(
    client: HttpClient, facts: Facts, workloads: dict[Key, Object], named: set[Key | None]
) -> tuple[list[Note], list[str]]:
    """Check the objects that the workloads need.

    Returns notes about the removed objects, and the names of the objects that the user may not read. An object that was
    already missing before the entry gets no note.
    """
    # For each needed object: maps a key in its data to a workload that needs the key. "" stands for the whole object.
    users: dict[Key, dict[str, Key]] = {}
    for workload, item in workloads.items():
        for need in pod_needs(at(item, *POD_SPEC_PATHS[_with_kind(workload, item)["kind"]])):
            if (resource := _NEEDED.get(need.kind)) and not need.is_for_pulls:
                key = Key.of(resource, workload.namespace if resource.namespaced else "", need.name)
                users.setdefault(key, {}).setdefault(need.key, workload)
    notes: list[Note] = []
    unread = []
    for key in (each for each in users if each not in named):
        try:
            notes += await _removal_notes(client, facts, key, users[key])
        except Forbidden:
            unread.append(str(key))
    return notes, unread


async def _removal_notes(client: HttpClient, facts: Facts, key: Key, users: dict[str, Key]) -> list[Note]:
    live = await _get(client, _NEEDED[key.kind], key)
    for part, workload in users.items():
        if _exists_with_key(live, part):
            continue
        changes = await read_changes(
            client,
            group=key.group,
            resource=key.plural,
            namespace=key.namespace,
            name=key.name,
            include="lasting",
            after=facts.entry.changes[0].revision - 1,
            secrets=True,
        )
        if change := next((each for each in changes if _exists_with_key(each.before, part)), None):
            what = f"the key {part} of {key}" if live else str(key)
            text = f"{workload} cannot start new pods, because {what} was deleted {author_of(change)}"
            return [Note(text, f"to bring it back, run `{undo_command(change.entry, key)}`", workload)]
    return []


def _exists_with_key(item: Object | None, part: str) -> bool:
    return item is not None and (not part or any(part in (item.get(each) or ()) for each in ("data", "binaryData")))


async def _get(client: HttpClient, resource: Resource, key: Key) -> Object | None:
    try:
        return await client.get(resource, key.name, key.namespace)
    except NotFound:
        return None


async def _unusable_volumes(client: HttpClient, facts: Facts, claims: dict[Key, Key]) -> list[Note]:
    """Notes about volumes that cannot be used. claims: each claim with a workload that uses it. Raises ApiError."""
    names = {claim: volumes.volume_key(facts.live.get(claim) or {}) for claim in claims}
    if not any(each.name for each in names.values()):
        return []
    notes = []
    known = VolumeFacts((await list_by_key(client, kinds.NODES, "")).values(), ())
    for claim, key in ((claim, key) for claim, key in names.items() if key.name):
        volume = (facts.volumes or {}).get(key.name) or await _get(client, kinds.PERSISTENT_VOLUMES, key)
        verdict = judge_claim(claim_ref(claim.full_name), volume, known, time.time())
        if verdict.state in ("missing", "stranded"):
            finding = verdict.findings[0]
            notes.append(Note(f"{claims[claim]} cannot reach its data: {finding.message}", finding.hint, claim))
    return notes

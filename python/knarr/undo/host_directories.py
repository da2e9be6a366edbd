"""After an undo has restarted pods, checks that each pod runs on the node that holds its host directories."""

import json
import shlex
from typing import Final

from knarr.client import resources as kinds
from knarr.client.errors import Forbidden
from knarr.client.history import read_changes
from knarr.client.http import HttpClient
from knarr.client.protocol import Object
from knarr.diagnosis.data_table import DataPath, DataTable, changed_rows, data_table
from knarr.kits.objects import at, uid_of
from knarr.kits.polling import Polls
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.kits.text.wording import format_names
from knarr.undo.effects import Effect
from knarr.undo.executor import POLL_SECONDS
from knarr.undo.facts import Facts
from knarr.undo.objects import Key
from knarr.undo.plan import Note, UndoPlan
from knarr.undo.surroundings import list_by_key

_SCHEDULING_SECONDS_MAX: Final = 10.0
#: The kinds to check: the scheduler may move their pods to other nodes. DaemonSets are left out because they run on all
#: nodes. Jobs are left out because a Job's next pod may run anywhere.
_KINDS: Final = (kinds.DEPLOYMENTS, kinds.STATEFUL_SETS, kinds.REPLICA_SETS, kinds.REPLICATION_CONTROLLERS, kinds.PODS)


async def misplaced_pods(client: HttpClient, facts: Facts, plan: UndoPlan) -> list[Note]:
    """A note for each workload whose pods have written to a host directory, and run elsewhere now. Raises ApiError."""
    named = {each.key for each in plan.missing}
    notes = []
    for effect in facts.effects():
        if effect.key not in named and (paths := _removed_host_paths(effect)):
            try:
                notes += await _misplacement_notes(client, facts, effect, paths)
            except Forbidden:
                question = f"whether the pods of {effect.key} run on the nodes that have their directories"
                notes.append(Note(f"you may not read {question}", "see `knarr get pods -o wide`", effect.key))
    return notes


def _removed_host_paths(effect: Effect) -> set[DataPath]:
    """The writable host directories that the entry has taken from a workload."""
    if effect.before is None or not effect.key.is_a(*_KINDS):
        return set()
    after = data_table([effect.after] if effect.after and effect.is_edit else [])
    rows = changed_rows(data_table([effect.before]), after)
    return {path for path, row, _ in rows if row.source == "host" and not row.is_read_only}


async def _misplacement_notes(client: HttpClient, facts: Facts, effect: Effect, paths: set[DataPath]) -> list[Note]:
    key = effect.key
    objects = await _former_objects(client, facts, key.namespace) | {uid_of(effect.before): effect.before or {}}
    former = {path: row for path, row in data_table(objects.values()).items() if path in paths and row.nodes}
    if not former:
        return []
    async for _ in Polls(_SCHEDULING_SECONDS_MAX, POLL_SECONDS, client.wire.sleep):
        live: list[Object] = []
        for resource in {effect.resource, kinds.REPLICA_SETS, kinds.PODS}:
            live += (await list_by_key(client._patient(), resource, key.namespace)).values()
        present = data_table(live)
        if _are_scheduled(former, present):
            break
    moved = [(row, other) for _, row, other in changed_rows(former, present) if other]
    return [_note(key, row.directory, row.nodes - other.nodes, row.nodes) for row, other in moved[:1]]


async def _former_objects(client: HttpClient, facts: Facts, namespace: str) -> dict[str, Object]:
    """The pods and ReplicaSets from before the entry that have changed since, by uid."""
    found: dict[str, Object] = {}
    after = facts.entry.changes[0].revision - 1
    for resource in (kinds.REPLICA_SETS, kinds.PODS):
        changes = await read_changes(
            client, group=resource.group, resource=resource.plural, namespace=namespace, after=after, include="all"
        )
        for item in filter(None, (each.before for each in changes)):  # The oldest state comes last.
            if seconds_or_zero(at(item, "metadata", "creationTimestamp")) <= facts.entry.time.timestamp():
                found[uid_of(item)] = item
    return found


def _are_scheduled(former: DataTable, present: DataTable) -> bool:
    return all(path not in present or len(present[path].nodes) >= len(row.nodes) for path, row in former.items())


def _note(key: Key, directory: str, lacking: frozenset[str], nodes: frozenset[str]) -> Note:
    text = f"{key} has no pod on node {format_names(sorted(lacking))}, which has its directory {directory}"
    if len(nodes) > 1 or key.is_a(kinds.PODS):
        return Note(text, "give its pods a nodeSelector or an affinity for the former nodes, or copy the data", key)
    selector = {"kubernetes.io/hostname": min(nodes)}
    patch = json.dumps({"spec": {"template": {"spec": {"nodeSelector": selector}}}}, separators=(",", ":"))
    return Note(text, f"to run it there, run `knarr patch {key.arguments} -p {shlex.quote(patch)}`", key)

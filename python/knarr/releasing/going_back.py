"""Rolls back a release's writes, by undoing its history entry, or from memory where the history cannot help."""

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from knarr.client.command_headers import one_command
from knarr.client.errors import AlreadyExists, ApiError, ConnectionFailed, Forbidden, NotFound
from knarr.client.history import Change, Entry, HistoryUnavailable, read_changes
from knarr.client.http import HttpClient
from knarr.client.wire import finish
from knarr.conventions.release_gate import Check, gate_annotation
from knarr.kits.objects import Object, annotations_of, uid_of
from knarr.planning.writes import Write
from knarr.releasing.writes import Effect, has_rollouts, is_changed, is_new, remaining
from knarr.undo import UndoFailed
from knarr.undo.choice import command_of
from knarr.undo.objects import RESTART_SUFFIX, Key, is_kept, undone_entry
from knarr.undo.recreation import new_body
from knarr.undo.reversal import merge_patch, reverse
from knarr.undo.run import Request, undo

_RECENT_CHANGES: Final = 20

Checks = Callable[[Object], list[Check]]


def key_of(write: Write) -> Key:
    return Key.of(write.resource, write.namespace, write.name)


def entry_changes(http: HttpClient, entry: str) -> list[Change] | None:
    """An entry's changes, newest first.

    None if the cluster keeps no history, or the user may not read it. Raises ApiError.
    """
    try:
        return finish(read_changes(http, entry=entry, secrets=True))
    except Forbidden, HistoryUnavailable:
        return None


def later_edits(http: HttpClient, changes: Sequence[Change]) -> list[Change]:
    """The latest edits of these changes' objects that came after them. Raises ApiError."""
    edits = []
    for key, revision in {Key.of_change(each): each.revision for each in reversed(changes)}.items():
        later = read_changes(
            http,
            limit=_RECENT_CHANGES,
            group=key.group,
            resource=key.plural,
            namespace=key.namespace,
            name=key.name,
            after=revision,
        )
        edits += [each for each in finish(later) if each.subresource not in ("scale", "status")]
    return edits


def is_part_of_rollback(edit: Change, entry: str) -> bool:
    return undone_entry(edit) == entry or edit.command.endswith(RESTART_SUFFIX)


def undo_entry(http: HttpClient, entry: str, seconds: float, checks: Checks, done: Collection[Key] = ()) -> list[str]:
    """Undo an entry. Returns what was not taken back. Raises ApiError.

    checks: the gate's checks for a workload's earlier template. done: the objects to leave as they are.
    """

    def to_undo(changes: Sequence[Change]) -> list[Change]:
        created = {Key.of_change(each) for each in changes if each.operation == "create"}
        deleted = {Key.of_change(each) for each in changes if each.verb.startswith("delete")}
        left_out = {*filter(is_kept, created - deleted), *done}
        return [each for each in changes if Key.of_change(each) not in left_out]

    def amend(found: Entry) -> Entry:
        changes = [
            replace(each, before=each.before and _with_gate(each.before, checks)) for each in to_undo(found.changes)
        ]
        return replace(found, changes=tuple(changes))

    if not to_undo(entry_changes(http, entry) or ()):
        return []
    try:
        plan = finish(undo(http, Request(entry=entry, is_partial=True, seconds=seconds, amend=amend)))
    except UndoFailed as error:
        return [error.message]
    return [each.text + (f" ({each.hint})" if each.hint else "") for each in (*plan.refusals, *plan.missing)]


def _with_gate(item: Object, checks: Checks) -> Object:
    if "kind" not in item or not has_rollouts(item):
        return item
    annotations = annotations_of(item) | gate_annotation(item["spec"]["template"], checks(item))
    return item | {"metadata": item["metadata"] | {"annotations": annotations}}


def restore(http: HttpClient, entry: str, writes: Sequence[Write], checks: Checks) -> list[str]:
    """Take back these writes without the history. Returns what was not taken back. Raises ConnectionFailed."""
    earlier = (each for each in writes if Effect.CHANGED in each.done and not is_kept(key_of(each)))
    missing = [f"{key_of(each)} stays as an earlier run of the release has left it" for each in earlier]
    with one_command(command_of(entry, None), is_separate=True):
        for write in sorted(filter(is_changed, map(remaining, writes)), key=lambda each: each.before is None):
            try:
                missing += _restore(http, write, checks)
            except ConnectionFailed:
                raise
            except ApiError as error:
                missing.append(f"{key_of(write)} could not be taken back: {error.message}")
    return missing


def _restore(http: HttpClient, write: Write, checks: Checks) -> list[str]:
    resource, key = write.resource, key_of(write)
    try:
        live = finish(http.get(resource, write.name, write.namespace))
    except NotFound:
        live = None
    if is_new(write):
        if live and uid_of(live) != uid_of(write.before) and not is_kept(key):
            with suppress(NotFound):
                finish(http.delete(resource, write.name, write.namespace, propagation="Background"))
    elif write.before and write.after and live:
        body, conflicts = reverse(_with_gate(write.before, checks), write.after, live)
        if conflicts:
            return [f"{key} was changed again by something else, and stays as it is"]
        if patch := merge_patch(live, body):
            finish(http.patch(resource, write.name, patch, write.namespace))
    elif write.before and not live:
        if write.after or is_kept(key):
            return [f"{key} stays deleted"]
        with suppress(AlreadyExists):
            finish(http.create(resource, new_body(key, write.before)[0], write.namespace))
    return []

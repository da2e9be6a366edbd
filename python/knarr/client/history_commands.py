"""Reads the history, and regroups it into one entry for each Helm command.

The stored entries are not changed, so this also works with a history that 0.5 has stored.
helm_commands.py decides which changes belong together.
"""

import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Unpack

from knarr.client.errors import Forbidden
from knarr.client.helm_commands import DURATION_MAX, Command, candidates, find_commands, first_revisions, may_be_by_helm
from knarr.client.history import Change, Entry, Filters, History, group_entries, read_changes, read_history
from knarr.client.protocol import Client
from knarr.conventions.helm import RECORD_PLURALS, RECORD_SELECTOR


@dataclass(frozen=True, slots=True, kw_only=True, repr=False)
class HelmEntry(Entry):
    """The changes of one command of Helm. They carry the command's id instead of the stored entries' ids."""

    helm: Command
    pieces: frozenset[str]  # the ids of the stored entries that hold these changes
    unsure: tuple[Change, ...]  # changes that could be from this command or from another one
    rivals: frozenset[Command]  # the other commands that may have made the unsure changes


async def read_commands(client: Client, *, limit: int | None = None, **filters: Unpack[Filters]) -> History:
    """Like `read_history`, but with one entry for each command of Helm.

    Filtering by a stored entry's id returns, in full, every command that has a change in that entry.
    """
    if filters.get("entry"):
        return await _read_by_id(client, filters)
    size = limit
    while True:
        stored = await read_history(client, limit=size, **filters)
        history = await join_commands(client, stored)
        if history is stored or limit is None or size is None:
            return history
        if not history.more or len(history.entries) >= limit:
            break
        size *= 2
    kept = history.entries[:limit]
    if history.more:  # A command may have begun before the oldest entry that was read.
        kept = tuple([await _read_whole_entry(client, each, filters) for each in kept])
    return replace(history, entries=kept, more=history.more or len(kept) < len(history.entries))


async def join_commands(client: Client, history: History) -> History:
    """Group a history's changes by command. If no change is from Helm, returns `history` and makes no request."""
    changes = _changes_of(history)
    commands, is_stale = await _commands_near(client, changes)
    if not commands:
        return history
    return replace(history, entries=_group_by_command(changes, commands), stale=history.stale or is_stale)


def _changes_of(history: History) -> list[Change]:
    """All changes of a history, newest first."""
    changes = (change for entry in history.entries for change in entry.changes)
    return sorted(changes, key=lambda each: each.revision, reverse=True)


async def _commands_near(client: Client, changes: Iterable[Change]) -> tuple[list[Command], bool]:
    """The commands that may have made these changes, and whether the history is stale. The commands' release records
    are read without the user's filters, so that a command gets the same id with any filter."""
    suspects = list(filter(may_be_by_helm, changes))
    records: list[Change] = []
    is_stale = False
    for user in {each.user for each in suspects}:
        times = [each.time for each in suspects if each.user == user]
        period: Filters = {"since": min(times) - DURATION_MAX, "until": max(times) + DURATION_MAX}
        for plural in RECORD_PLURALS:
            filters: Filters = {**period, "user": user, "resource": plural, "label_selector": RECORD_SELECTOR}
            with suppress(Forbidden):
                found = await read_history(client, **filters)
                records += _changes_of(found)
                is_stale = is_stale or found.stale
    return find_commands(records), is_stale


def _group_by_command(changes: Sequence[Change], commands: Sequence[Command]) -> tuple[Entry, ...]:
    """Group the changes into entries by command. changes: newest first."""
    makers = {each.revision: found for each in changes if (found := candidates(commands, each))}
    disputed = [each for each in reversed(changes) if len(makers.get(each.revision, ())) > 1]
    stored_ids = {each.revision: each.entry for each in changes}
    renamed = (
        replace(each, entry=makers[each.revision][0].id) if each.revision in makers else each for each in changes
    )
    entries: list[Entry] = []
    for entry in group_entries(renamed):
        if entry.changes[0].revision not in makers:
            entries.append(entry)
            continue
        command = makers[entry.changes[0].revision][0]
        unsure = tuple(each for each in disputed if command in makers[each.revision])
        joined = HelmEntry(
            id=entry.id,
            time=entry.time,
            user=entry.user,
            program=entry.program,
            command=entry.command,
            changes=entry.changes,
            helm=command,
            pieces=frozenset(stored_ids[each.revision] for each in entry.changes),
            unsure=unsure,
            rivals=frozenset(rival for each in unsure for rival in makers[each.revision]) - {command},
        )
        entries.append(joined)
    return tuple(entries)


async def _read_whole_entry(client: Client, entry: Entry, filters: Filters) -> Entry:
    if not isinstance(entry, HelmEntry):
        return entry
    return next(iter((await _read_command(client, entry.helm, filters)).entries), entry)


async def _read_command(client: Client, command: Command, filters: Filters) -> History:
    """The changes of one command that pass the filters."""
    user = command.first.user
    since = max(command.since, filters.get("since") or command.since)
    until = min(command.until, filters.get("until") or command.until)
    if since > until or filters.get("user") not in (None, "", user):
        return History()
    narrowed: Filters = {**filters, "entry": "", "user": user, "since": since, "until": until}
    history = await join_commands(client, await read_history(client, **narrowed))
    return replace(history, entries=tuple(each for each in history.entries if each.id == command.id))


async def _read_by_id(client: Client, filters: Filters) -> History:
    history = await join_commands(client, await read_history(client, **filters))
    commands = [each.helm for each in history.entries if isinstance(each, HelmEntry)]
    if not history.entries:
        commands = await _commands_with_id(client, filters["entry"])
    if not commands:
        return history
    parts = [await _read_command(client, each, filters) for each in commands]
    joined = [entry for part in parts for entry in part.entries]
    entries = [*joined, *(each for each in history.entries if not isinstance(each, HelmEntry))]
    return replace(
        history,
        entries=tuple(sorted(entries, key=lambda each: each.changes[-1].revision, reverse=True)),
        gaps=tuple(dict.fromkeys(gap for part in (history, *parts) for gap in part.gaps)),
        hidden=history.hidden or await _has_hidden_changes(client, joined),
        stale=any(part.stale for part in (history, *parts)),
    )


async def _commands_with_id(client: Client, command_id: str) -> list[Command]:
    if not re.fullmatch(r"[0-9a-f]{10}", command_id) or not (newest := await read_changes(client, limit=1)):
        return []
    for revision in first_revisions(command_id, newest[0].revision):
        commands, _ = await _commands_near(client, await read_changes(client, after=revision - 1, before=revision + 1))
        if found := [each for each in commands if each.id == command_id]:
            return found
    return []


async def _has_hidden_changes(client: Client, entries: Iterable[Entry]) -> bool:
    """Whether the user may not read some of these entries' changes. The server reports that only for stored entries."""
    for entry in entries:
        for piece in entry.pieces if isinstance(entry, HelmEntry) else ():
            if (await read_history(client, entry=piece, user=entry.user)).hidden:
                return True
    return False

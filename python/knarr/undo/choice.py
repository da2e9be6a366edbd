"""Finds the entry of the history that an undo takes back."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import timedelta
from typing import Final, Unpack
from urllib.parse import quote, unquote

from knarr.client.errors import Forbidden
from knarr.client.history import STALE_TEXT, Entry, Filters, History
from knarr.client.history_commands import read_commands
from knarr.client.http import HttpClient
from knarr.client.moments import local_time
from knarr.client.origin import origin_of, own_origin
from knarr.client.resources import CONFIG_MAPS, SELF_SUBJECT_REVIEWS
from knarr.conventions import volume_tasks
from knarr.kits.objects import at, labels_of
from knarr.kits.text.wording import format_names
from knarr.undo.boundaries import describe_entry
from knarr.undo.hooks import without_former_hooks
from knarr.undo.objects import UNDO_COMMAND, Key
from knarr.undo.plan import UndoFailed
from knarr.undo.recreation import is_own_record

_EARLIER_UNDO: Final = re.compile(rf"{UNDO_COMMAND} ([0-9a-f]{{10}})(?: ([^./ ]+)\.?([^/ ]*)/(.+?)(?: -n (\S+))?)?")
#: The program that applies the manifests directory. It uses the administrator's certificate, but its entries never
#: count as a user's last command.
_MANIFESTS_PROGRAM: Final = "knarr-manifests"
_RECENT_ENTRIES: Final = (3, 200)  # how many entries are searched for the user's last command, at first and at most
#: If the user's last two entries are this close together, they may come from two people who share a kubeconfig.
_SAME_TIME: Final = timedelta(minutes=30)


def command_of(entry_id: str, only: Key | None) -> str:
    """The command that the history shows. `choose_undo_target` parses it."""
    if only is None:
        return f"{UNDO_COMMAND} {entry_id}"
    name = quote(only.name, safe=":@")  # The name of a role may have any character.
    place = f" -n {only.namespace}" if only.namespace else ""
    return f"{UNDO_COMMAND} {entry_id} {only.group_resource}/{name}{place}"


async def choose_undo_target(
    client: HttpClient,
    entry_id: str,
    only: Key | None,
    namespace: str,
    say: Callable[[str], object] = lambda text: None,
) -> tuple[str, str, Key | None, str]:
    """Choose what to undo.

    Returns the entry, its user if known, the object, and the id of an undo that has already begun.

    If the user's last command was an undo, that undo is continued. So rerunning an interrupted undo never reverses it.
    say: gets a note if the last entry may be from another person with the same kubeconfig.
    """
    if entry_id:
        return entry_id, "", only, ""
    last, *earlier = await _last_entries(client, only, namespace)
    if note := _check_entry_is_own(last, earlier):
        say(note)
    if (match := _EARLIER_UNDO.fullmatch(last.command)) is None:
        return last.id, last.user, only, ""
    entry_id, plural, group, name, namespace = match.groups()
    chosen = Key(group, plural, namespace or "", unquote(name)) if name else None
    return entry_id, "", only or chosen, last.id


async def _last_entries(client: HttpClient, only: Key | None, namespace: str) -> list[Entry]:
    """The user's last entry, and some before it."""
    review = {"apiVersion": SELF_SUBJECT_REVIEWS.api_version, "kind": SELF_SUBJECT_REVIEWS.kind}
    user = at(await client.create(SELF_SUBJECT_REVIEWS, review), "status", "userInfo", "username")
    filters: Filters = {"user": user, "namespace": namespace or None}
    if only is not None:
        filters |= {"group": only.group, "resource": only.plural, "namespace": only.namespace, "name": only.name}
    for limit in _RECENT_ENTRIES:
        history = await _read_current(client, limit=limit, **filters)
        commands = (each for each in history.entries if each.id and each.program != _MANIFESTS_PROGRAM)
        entries = [each for each in commands if not _only_reads_volumes(each)]
        # If the last entry is another person's, read more entries, so that `_check_entry_is_own` finds the user's own.
        if entries and (limit == _RECENT_ENTRIES[-1] or _login_of(entries[0]) in ("", own_origin().login)):
            if namespace and only is None:
                entries = [*await _later_volume_tasks(client, user, namespace, entries[0]), *entries]
            _refuse_later_gap(history, entries[0])
            return entries
    what = f"no change to {only}" if only else f"no change in the namespace {namespace}" if namespace else "no change"
    raise UndoFailed(f"the history has {what} by {user}", "name an entry; `knarr history` shows them")


async def _later_volume_tasks(client: HttpClient, user: str, namespace: str, last: Entry) -> list[Entry]:
    """The commands that have changed the data of a namespace's claims, newest first.

    They need a separate query, because their volume tasks are stored in another namespace.
    """
    filters: Filters = {"user": user, "namespace": volume_tasks.NAMESPACE, "label_selector": volume_tasks.LABEL}
    try:
        history = await _read_current(client, **filters | {"after": last.changes[-1].revision})
    except Forbidden:
        return []

    def changes_data(entry: Entry) -> bool:
        tasks = volume_tasks.summarize(each.after for each in entry.changes if each.after)
        writing = (each for each in tasks if each.operation not in volume_tasks.READING_OPERATIONS)
        return any(claim.startswith(f"{namespace}/") for each in writing for claim in each.claims)

    return [each for each in history.entries if each.id != last.id and changes_data(each)]


async def _read_current(client: HttpClient, *, limit: int | None = None, **filters: Unpack[Filters]) -> History:
    history = await read_commands(client, limit=limit, **filters)
    if history.stale:
        raise UndoFailed(f"cannot undo now: {STALE_TEXT}", "run it again; if this lasts, see `knarr status`")
    return history


def _check_entry_is_own(last: Entry, earlier: Sequence[Entry]) -> str:
    """A note if the last entry may be another person's, or "". Raises UndoFailed if that is likely."""
    own = own_origin()
    if origin_of(last.program) == own:
        return ""
    earlier = [each for each in earlier if not all(is_own_record(Key.of_change(one)) for one in each.changes)]
    near = [each for each in earlier if last.time - each.changes[-1].time < _SAME_TIME]
    if _login_of(last) in ("", own.login):
        if not near:
            return ""
        previous = describe_entry(near[0])
        return f"This is the last entry of anybody who acts as {last.user}. The one before it is {previous}."
    elsewhere = f"the last entry of {last.user}, {describe_entry(last)}, came from another host or login"
    others = [each for each in earlier if _login_of(each) == own.login]
    others += [each for each in near if not _login_of(each)]
    if not others:
        return f"warning: {elsewhere}"
    hint = f"somebody else may use the same kubeconfig, so name the entry. Yours may be {describe_entry(others[0])}"
    raise UndoFailed(elsewhere, hint)


def _login_of(entry: Entry) -> str:
    """The login name of an entry's author; empty if the author's program does not report it."""
    origin = origin_of(entry.program)
    return origin.login if origin else ""


def _only_reads_volumes(entry: Entry) -> bool:
    """Whether an entry only asked a master to list or make backups.

    Such an entry is skipped, because a user may run these commands between a mistake and its undo.
    """
    return all(
        (each.resource, each.namespace) == (CONFIG_MAPS.plural, volume_tasks.NAMESPACE)
        and labels_of(each.after or each.before or {}).get(volume_tasks.LABEL) in volume_tasks.READING_OPERATIONS
        for each in entry.changes
    )


def _refuse_later_gap(history: History, entry: Entry) -> None:
    """Refuse an entry if the history has a gap after it.

    The user may want to undo a change that was lost in the gap, and not this older entry. Raises UndoFailed.
    """
    if ends := [gap.until for gap in history.gaps if gap.until > entry.changes[-1].time]:
        until = local_time(max(ends), round_up=True)
        message = f"your last change may be missing, because the history has a gap until {until}"
        raise UndoFailed(message, "name an entry; `knarr history` shows those that were recorded")


async def read_entry(client: HttpClient, entry_id: str) -> History:
    history = await _read_current(client, entry=entry_id, include="lasting", secrets=True)
    if history.entries:
        # When a stored entry is read, each Helm command in it becomes a separate entry with its own id. The remaining
        # changes keep the stored id, so prefer the entry with that id.
        entries = [each for each in history.entries if each.id == entry_id] or history.entries
        return replace(history, entries=tuple(map(without_former_hooks, entries)))
    if history.hidden:
        raise UndoFailed(f"you may not read the changes of the entry {entry_id}", "ask an administrator to undo it")
    since = f", and begins at {local_time(history.begins, round_up=True)}" if history.begins else ""
    raise UndoFailed(f"the history has no edit or deletion with the id {entry_id}{since}", "see `knarr history`")


def single_entry(entries: Sequence[Entry], author: str, only: Key | None) -> Entry:
    """Choose the intended entry among entries that have the same id.

    An id can be ambiguous for two reasons. Ids are short, so one user can produce the id of another user's entry. And
    a stored entry may contain parts of several Helm commands.

    Raises UndoFailed.
    """
    meant = [each for each in entries if each.user == author] if author else entries
    if len(meant) > 1 and only is not None:
        meant = [each for each in meant if only in map(Key.of_change, each.changes)]
    if len(meant) == 1:
        return meant[0]
    if len({each.user for each in entries}) == 1:
        names = format_names([describe_entry(each) for each in entries])
        raise UndoFailed(f"this id belongs to several commands: {names}", "name one of them")
    users = format_names(sorted(each.user for each in entries))
    hint = "`knarr history ID` shows them. To choose one, add an object that only this one has changed, as KIND/NAME"
    raise UndoFailed(f"the id {entries[0].id} belongs to entries of several users: {users}", hint)

"""Finds the entry of the history that an undo takes back."""

import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from datetime import timedelta
from typing import Final, NamedTuple, Unpack
from urllib.parse import quote, unquote

from knarr.client.errors import Forbidden
from knarr.client.history import STALE_TEXT, Entry, Filters, History
from knarr.client.history_commands import read_commands
from knarr.client.http import HttpClient
from knarr.client.moments import local_time
from knarr.client.origin import origin_of, own_origin
from knarr.client.recent_commands import check_file
from knarr.client.resources import CONFIG_MAPS
from knarr.kits.objects import labels_of
from knarr.kits.text.wording import format_names
from knarr.undo.boundaries import describe_entry
from knarr.undo.hooks import without_former_hooks
from knarr.undo.last_command import Caller, describe_command, find_fruitless_command, is_undo
from knarr.undo.objects import RESTART_SUFFIX, UNDO_COMMAND, Key, is_kept
from knarr.undo.plan import UndoFailed, UndoPlan, undo_command
from knarr.undo.recreation import is_own_record
from knarr.volumes.conventions import tasks as volume_tasks

_EARLIER_UNDO: Final = re.compile(rf"{UNDO_COMMAND} ([0-9a-f]{{10}})(?: ([^./ ]+)\.?([^/ ]*)/(.+?)(?: -n (\S+))?)?")
#: The program that applies the manifests directory. It uses the administrator's certificate, but its entries never
#: count as a user's last command.
_MANIFESTS_PROGRAM: Final = "knarr-manifests"
_RECENT_ENTRIES: Final = (3, 20, 200)  # how many entries are searched for the user's last command, in each attempt
#: If the user's last two entries are this close together, they may come from two people who share a kubeconfig.
_SAME_TIME: Final = timedelta(minutes=30)


class Target(NamedTuple):
    """What an undo takes back."""

    entry: str
    user: str = ""  # the entry's user, if it is known
    only: Key | None = None
    earlier_undo: str = ""  # the id of an undo of it that has already begun


def command_of(entry_id: str, only: Key | None) -> str:
    """The command that the history shows. `_target_of_undo` parses it."""
    if only is None:
        return f"{UNDO_COMMAND} {entry_id}"
    name = quote(only.name, safe=":@")  # The name of a role may have any character.
    place = f" -n {only.namespace}" if only.namespace else ""
    return f"{UNDO_COMMAND} {entry_id} {only.group_resource}/{name}{place}"


def _target_of_undo(entry: Entry) -> Target | None:
    """What an entry has taken back; None if it is not an undo."""
    if (match := _EARLIER_UNDO.fullmatch(entry.command)) is None:
        return None
    entry_id, plural, group, name, namespace = match.groups()
    return Target(entry_id, "", Key(group, plural, namespace or "", unquote(name)) if name else None, entry.id)


class Chooser:
    """Chooses what an undo without an id takes back. Its methods raise UndoFailed and ApiError.

    only, namespace: limit the search to one object or one namespace.
    plan: plans an undo without carrying it out.
    say: gets notes on the choice.
    """

    def __init__(
        self,
        client: HttpClient,
        caller: Caller,
        only: Key | None,
        namespace: str,
        plan: Callable[[Target], Awaitable[UndoPlan]],
        say: Callable[[str], object],
    ) -> None:
        self._client = client
        self._caller = caller
        self._only = only
        self._namespace = namespace
        self._plan = plan
        self._say = say

    async def choose(self, *, needs_file: bool) -> Target:
        """Choose the user's last entry. If that is an undo, continue it or, once it is complete, go a step back.

        needs_file: whether the user's commands are noted in the file, so that it must be usable.
        """
        history, entries = await self._last_entries()
        last = next(iter(entries), None)
        if self._only is None:
            await self._require_fruitful_command(last, needs_file)
        if last is None:
            place = f" in the namespace {self._namespace}" if self._namespace else ""
            what = f" to {self._only}" if self._only else place
            message = f"the history has no change{what} by {self._caller.user}"
            raise UndoFailed(message, "name an entry; `knarr history` shows them")
        if undone := _target_of_undo(last):
            undone = undone._replace(only=self._only or undone.only)
            if await self._is_complete(last, undone):
                return await self._step_back(last, undone)
        self._check(history, last, entries[1:])
        return undone or Target(last.id, last.user, self._only)

    async def _require_fruitful_command(self, last: Entry | None, needs_file: bool) -> None:
        """Raises UndoFailed unless the last entry is of the user's last command, or later."""
        command = await find_fruitless_command(self._client, self._caller, last, self._namespace)
        outcome = "changed nothing"
        if command is None and last and _only_keeps_records(last):
            command = self._caller.command_behind(last)
            outcome = "changed nothing but knarr's own records"
        if command:
            message = f"your last command, {describe_command(command)}, {outcome}, so nothing was undone"
            raise UndoFailed(message, await self._name_entry_before())
        try:
            if needs_file:
                check_file()
        except OSError as error:
            message = f"your last command is not known, because {error.filename} cannot be written: {error.strerror}"
            raise UndoFailed(message, await self._name_entry_before()) from None

    async def _is_complete(self, undo: Entry, undone: Target) -> bool:
        """Whether an undo has ended well. That of a failed release leaves the namespaces and claims that it created."""
        again = command_of(undone.entry, undone.only)
        repeats = [each for each in self._caller.commands if each.name in (undo.command, again)]
        maker = self._caller.command_behind(undo)
        if maker and is_undo(maker):
            return repeats[0].is_complete
        plan = await self._plan(undone)
        if maker:
            left = [step for step in plan.steps if not (step.action == "delete" and is_kept(step.key))]
            return not (left or plan.waits or plan.refusals)
        return _is_empty(plan)

    async def _step_back(self, undo: Entry, undone: Target) -> Target:
        """Choose the newest entry that is still in effect, after a complete undo."""
        maker = self._caller.command_behind(undo)
        if maker and not is_undo(maker):
            message = f"your last command, {describe_command(maker)}, failed and has taken itself back"
            raise UndoFailed(f"{message}, so nothing was undone", await self._name_entry_before())
        async for history, entry, earlier in self._entries_in_effect():
            self._check(history, entry, earlier)
            self._say(f"{undone.entry} is undone already, so this is the next step back")
            return Target(entry.id, entry.user, self._only)
        message = f"{undone.entry} is undone already, and no earlier entry of yours is left to undo"
        raise UndoFailed(message, f"to take the undo back, run `{undo_command(undo.id)}`")

    async def _name_entry_before(self) -> str:
        async for _, entry, _ in self._entries_in_effect():
            return f"your last change is {describe_entry(entry)}. To take that back, run `{undo_command(entry.id)}`"
        return "`knarr history` shows the entries"

    async def _entries_in_effect(self) -> AsyncIterator[tuple[History, Entry, list[Entry]]]:
        """The user's entries that nobody has undone, newest first. Each comes with the history and those before it."""
        seen = 0
        for limit in _RECENT_ENTRIES:
            history, entries = await self._read(limit)
            standing = list(_without_undone(entries))
            for index, entry in enumerate(standing[seen:], seen):
                if not _only_keeps_records(entry) and not await self._has_nothing_left(entry):
                    yield history, entry, standing[index + 1 :]
            seen = len(standing)
            if not history.more:
                return

    async def _has_nothing_left(self, entry: Entry) -> bool:
        try:
            return _is_empty(await self._plan(Target(entry.id, entry.user, self._only)))
        except UndoFailed:
            return False  # The undo of this entry reports the error.

    async def _last_entries(self) -> tuple[History, list[Entry]]:
        """The user's last entry, and some before it."""
        for limit in _RECENT_ENTRIES:
            history, entries = await self._read(limit)
            # If the last entry is another person's, read on, so that `_check_entry_is_own` finds the user's own.
            if not history.more or (entries and _login_of(entries[0]) in ("", own_origin().login)):
                break
        return history, entries

    async def _read(self, limit: int) -> tuple[History, list[Entry]]:
        user, only, namespace = self._caller.user, self._only, self._namespace
        filters: Filters = {"user": user, "namespace": namespace or None}
        if only is not None:
            filters |= {"group": only.group, "resource": only.plural, "namespace": only.namespace, "name": only.name}
        history = await _read_current(self._client, limit=limit, **filters)
        entries = list(filter(_is_users_command, history.entries))
        if entries and namespace and only is None:
            entries = [*await _later_volume_tasks(self._client, user, namespace, entries[0]), *entries]
        return history, entries

    def _check(self, history: History, entry: Entry, earlier: Sequence[Entry]) -> None:
        _refuse_later_gap(history, entry)
        if note := _check_entry_is_own(entry, earlier):
            self._say(note)


def _is_empty(plan: UndoPlan) -> bool:
    return not (plan.steps or plan.waits or plan.refusals or plan.missing)


def _is_users_command(entry: Entry) -> bool:
    is_automatic = entry.program == _MANIFESTS_PROGRAM or entry.command.endswith(RESTART_SUFFIX)
    return bool(entry.id) and not is_automatic and not _only_reads_volumes(entry)


def _only_keeps_records(entry: Entry) -> bool:
    """Whether an entry has only changed knarr's own records, such as that of built images, and no volume."""
    keys = list(map(Key.of_change, entry.changes))
    return all(is_own_record(key) and not key.name.startswith(volume_tasks.PREFIX) for key in keys)


def _without_undone(entries: Iterable[Entry]) -> Iterator[Entry]:
    """Leave out undos and what they have taken back, unless they were undone themselves. entries: newest first."""
    undone: dict[str, set[Key | None]] = {}  # the objects by entry; None stands for all
    for entry in entries:
        keys = undone.get(entry.id, set())
        if None in keys or keys.issuperset(map(Key.of_change, entry.changes)):
            continue
        if target := _target_of_undo(entry):
            undone.setdefault(target.entry, set()).add(target.only)
        else:
            yield entry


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
    others = ["its changes fell into a gap"] if history.gaps else []
    others += [f"it ran before {local_time(history.begins, round_up=True)}"] if history.begins else []
    hint = f"unless {' or '.join(['the id is mistyped', *others])}, there is nothing to undo"
    raise UndoFailed(f"{entry_id} changed nothing: the history has no edit or deletion with that id", hint)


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

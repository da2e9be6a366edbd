"""Reads the history that a knarr cluster keeps. `knarr history`, `knarr undo` and `Client.history` are built on it.

The server returns single changes, newest first and in pages. The changes of one command have the same id, and are
grouped into an entry here. Users and programs choose most of the texts, so escape them for a terminal.
"""

import json
from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass
from datetime import datetime
from typing import Final, Literal, TypedDict, Unpack

from knarr.client.errors import ApiError, Forbidden, NotFound
from knarr.client.field_diff import FieldChange, field_changes
from knarr.client.protocol import Client, Object
from knarr.conventions.history import HISTORY_OFF
from knarr.kits.objects import at
from knarr.kits.text.timestamps import format_micro_time, parse_time

HISTORY_PATH: Final = "/knarr/v1/history"
STALE_TEXT: Final = "the newest changes may be missing, because the master could not catch up with the leader"
_PAGE_SIZE: Final = 500  # changes


class HistoryUnavailable(ApiError):
    """The cluster keeps no history: it is not knarr, or history is switched off."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """One write to one object."""

    revision: int
    time: datetime
    entry: str = ""  # the id of the change's entry
    user: str = ""  # empty if the write went through a master that does not record history
    program: str = ""  # the User-Agent
    command: str = ""  # such as `knarr apply`, if the program sent one
    verb: str = ""  # the request's verb; a deletion that waits for finalizers is an update with the verb `delete`
    subresource: str = ""
    category: str = "edit"  # edit, controller or status
    operation: str = "update"  # create, update, delete or erase
    group: str = ""
    resource: str = ""  # the plural
    kind: str = ""  # may be empty
    namespace: str = ""
    name: str = ""
    values_lost: bool = False  # true for a Secret whose values were not kept, or can no longer be decrypted
    #: If this change is an undo that recreates a deleted object, the deleted object's uid.
    recreates: str | None = None
    before: Object | None = None
    after: Object | None = None

    @property
    def fields(self) -> list[FieldChange]:
        """The fields that changed. Status fields are included only if the category is `status`."""
        return field_changes(self.before, self.after, status=self.category == "status")

    @property
    def typed_name(self) -> str:
        """Such as `deployment.apps/web`, as commands print and accept it."""
        kind = self.kind.lower() or self.resource
        return f"{kind}.{self.group}/{self.name}" if self.group else f"{kind}/{self.name}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Entry:
    """The changes of one command, oldest first. `time` is the time of the first change."""

    id: str
    time: datetime
    user: str
    program: str
    command: str
    changes: tuple[Change, ...]


@dataclass(frozen=True, slots=True)
class Gap:
    """A period in which changes may be missing."""

    since: datetime
    until: datetime


@dataclass(frozen=True, slots=True, kw_only=True)
class History:
    """A list of entries, sorted by their latest change, newest first."""

    entries: tuple[Entry, ...] = ()
    begins: datetime | None = None  # nothing is known about earlier times
    details_since: datetime | None = None  # before this time, only edits and deletions are known
    gaps: tuple[Gap, ...] = ()
    more: bool = False  # the limit left out older entries
    hidden: bool = False  # the user may not read some changes of the entry that was asked for
    stale: bool = False  # the newest changes may be missing, because the master could not catch up with the leader


class Filters(TypedDict, total=False):
    """Which changes to read. A filter that is missing or None selects all."""

    group: str
    resource: str  # the plural
    namespace: str | None  # "" selects cluster-scoped objects
    name: str
    entry: str
    user: str
    label_selector: str
    include: Literal["edits", "lasting", "all"]  # lasting: edits, and deletions by controllers too
    since: datetime | None
    until: datetime | None
    after: int  # only revisions above this one
    before: int  # only revisions below this one
    secrets: bool  # returns the values of Secrets


async def read_changes(client: Client, *, limit: int | None = None, **filters: Unpack[Filters]) -> list[Change]:
    """The newest `limit` changes, or all, newest first.

    The result does not report gaps or staleness, so never base a write on it. Raises HistoryUnavailable and ApiError.
    """
    changes: list[Change] = []
    async for page in _pages(client, filters, min(limit or _PAGE_SIZE, _PAGE_SIZE)):
        changes += map(_parse_change, page["changes"])
        if limit is not None and len(changes) >= limit:
            break
    return changes[:limit]


async def read_history(client: Client, *, limit: int | None = None, **filters: Unpack[Filters]) -> History:
    """The newest `limit` entries, or all, each with all its changes that pass the filters.

    Raises HistoryUnavailable and ApiError.
    """
    changes: list[Change] = []
    seen: set[tuple[str, str]] = set()
    gaps: dict[Gap, None] = {}
    hidden = False
    stale = False
    page: Object = {}
    async for page in _pages(client, filters, _PAGE_SIZE):
        found = [_parse_change(each) for each in page["changes"]]
        changes += found
        seen.update(map(_entry_key, found))
        gaps |= {Gap(parse_time(gap["since"]), parse_time(gap["until"])): None for gap in page.get("gaps") or ()}
        hidden = hidden or bool(page.get("hidden"))
        stale = stale or bool(page.get("stale"))
        if limit is not None and len(seen) > limit:
            break
    entries = group_entries(changes)
    kept = entries[:limit]
    if page["next"]:  # A command may have begun long before the others, so fetch each entry's older changes.
        completed = [await _completed(client, entry, filters, page["next"]) for entry in kept]
        kept = [entry for entry, _ in completed]
        stale = stale or any(is_stale for _, is_stale in completed)
    more = len(kept) < len(entries)
    start = min(entry.time for entry in kept) if more and kept else filters.get("since")
    return History(
        entries=tuple(kept),
        begins=_optional_time(page.get("begins")),
        details_since=_optional_time(page.get("detailsSince")),
        gaps=_gaps_between(gaps, start, filters.get("until")),
        more=more,
        hidden=hidden,
        stale=stale,
    )


async def read_latest(client: Client, *, limit: int, **filters: Unpack[Filters]) -> History:
    """The newest `limit` changes, grouped into entries. Unlike `read_history`, this reads no further changes, which
    bounds the cost. So an entry may lack its older changes. Raises HistoryUnavailable and ApiError."""
    changes: list[Change] = []
    stale = False
    page: Object = {}
    async for page in _pages(client, filters, min(limit, _PAGE_SIZE)):
        stale = stale or bool(page.get("stale"))
        changes += map(_parse_change, page["changes"])
        if len(changes) >= limit:
            break
    return History(
        entries=tuple(group_entries(changes[:limit])),
        begins=_optional_time(page.get("begins")),
        details_since=_optional_time(page.get("detailsSince")),
        gaps=tuple(Gap(parse_time(gap["since"]), parse_time(gap["until"])) for gap in page.get("gaps") or ()),
        more=bool(page["next"]) or len(changes) > limit,
        stale=stale,
    )


async def erase_history(client: Client, *, group: str, resource: str, namespace: str, name: str) -> list[Object] | None:
    """Erase all that is recorded about one object. Raises HistoryUnavailable and ApiError.

    Returns what each master reports, as docs/reference/history-api.md describes it; None from a master of release 0.6.
    """
    params = {"group": group, "resource": resource, "namespace": namespace, "name": name}
    masters: list[Object] | None = json.loads(await _request(client, "DELETE", params)).get("masters")
    return masters


def group_entries(changes: Iterable[Change]) -> list[Entry]:
    """Group changes, which are given newest first, by their entry."""
    groups: dict[tuple[str, str], list[Change]] = {}
    for change in changes:
        groups.setdefault(_entry_key(change), []).append(change)
    return [_entry_of(group[::-1]) for group in groups.values()]


def permission_hint(error: Exception) -> str:
    """What to do about an error that denies the permission to read the history; "" for any other error."""
    if not isinstance(error, Forbidden) or error.details.get("kind") != "history" or "cannot get" not in str(error):
        return ""
    binding = "knarr create rolebinding history --clusterrole=knarr:history-reader --user=USER -n NAMESPACE"
    return f"an administrator can allow it with `{binding}`, or for -A with a clusterrolebinding"


def _unavailable_reason(error: ApiError) -> HistoryUnavailable | None:
    """The exception to raise instead, if an error of a history route means that there is no history."""
    if isinstance(error, NotFound | Forbidden) and not error.details.get("kind"):
        message = "this cluster keeps no history: it is not knarr"
        return HistoryUnavailable(404, "NotFound", message)
    if any(at(cause, "reason") == HISTORY_OFF for cause in error.causes()):
        return HistoryUnavailable(error.code, error.reason, str(error))
    return None


def _gaps_between(gaps: Iterable[Gap], start: datetime | None, end: datetime | None) -> tuple[Gap, ...]:
    inside = (gap for gap in gaps if (start is None or gap.until >= start) and (end is None or gap.since <= end))
    return tuple(sorted(inside, key=lambda gap: gap.since))


def _entry_key(change: Change) -> tuple[str, str]:
    """The key that groups changes into entries.

    Changes without an id have no known author, so each is an entry of its own.
    """
    return change.entry or f"revision {change.revision}", change.user


def _entry_of(changes: list[Change]) -> Entry:
    first = changes[0]
    return Entry(
        id=first.entry,
        time=first.time,
        user=first.user,
        program=first.program,
        command=first.command,
        changes=tuple(changes),
    )


async def _completed(client: Client, entry: Entry, filters: Filters, before: int) -> tuple[Entry, bool]:
    """Add an entry's changes from before a revision. Returns the entry, and whether the added changes are stale.

    Staleness is checked again, because another master may answer this request.
    """
    if not entry.id:
        return entry, False
    rest: Filters = {**filters, "entry": entry.id, "user": entry.user, "before": before}
    pages = [page async for page in _pages(client, rest, _PAGE_SIZE)]
    older = [_parse_change(each) for page in pages for each in page["changes"]]
    return _entry_of([*reversed(older), *entry.changes]), any(page.get("stale") for page in pages)


async def _pages(client: Client, filters: Filters, size: int) -> AsyncIterator[Object]:
    params = _params(filters) | {"limit": str(size)}
    while True:
        try:
            page = json.loads(await _request(client, "GET", params))
        except ValueError:
            page = None
        if not isinstance(page, dict) or "changes" not in page:
            raise HistoryUnavailable(0, "", "this cluster keeps no history: the server's answer is not knarr's")
        yield page
        if not page["next"]:
            return
        params["before"] = str(page["next"])


def _params(filters: Filters) -> dict[str, str]:
    params: dict[str, str] = {}
    for name, value in filters.items():
        if isinstance(value, datetime):
            params[name] = format_micro_time(value)
        elif value is True:
            params[name] = "true"
        elif value or (name == "namespace" and value is not None):
            params["labelSelector" if name == "label_selector" else name] = str(value)
    return params


async def _request(client: Client, method: str, params: dict[str, str]) -> bytes:
    try:
        return await client.request(method, HISTORY_PATH, params=params)
    except ApiError as error:
        raise _unavailable_reason(error) or error from None


def _parse_change(record: Object) -> Change:
    texts = ("entry", "user", "program", "command", "verb", "subresource", "group", "resource", "kind", "namespace")
    return Change(
        revision=record["revision"],
        time=parse_time(record["time"]),
        category=record["class"],
        operation=record["operation"],
        name=record["name"],
        values_lost=bool(record.get("valuesLost")),
        recreates=record.get("recreates"),
        before=record.get("before"),
        after=record.get("after"),
        **{name: record.get(name, "") for name in texts},
    )


def _optional_time(text: str | None) -> datetime | None:
    return parse_time(text) if text else None

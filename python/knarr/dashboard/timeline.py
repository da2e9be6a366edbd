"""The timeline of an object, a namespace or the cluster: one page of its history, with the diffs as lines of text."""

from datetime import datetime
from typing import Final

from knarr.client.field_diff import FieldChange
from knarr.client.field_diff_text import change_lines
from knarr.client.history import Change, Entry, Filters, History, HistoryUnavailable, read_latest
from knarr.client.history_commands import join_commands
from knarr.client.history_words import action_of, program_of, undo_command
from knarr.client.http import HttpClient
from knarr.client.protocol import Object
from knarr.dashboard.objects import HIDDEN
from knarr.kits import clock
from knarr.kits.text.printing import escape_document
from knarr.kits.text.timestamps import format_micro_time

CHANGES_MAX: Final = 100  # the maximum number of changes on one page
LINES_MAX: Final = 200  # the maximum number of lines per change
_WIDTH: Final = 500  # characters of one value


async def read_timeline(http: HttpClient, filters: Filters) -> Object:
    """Read one page of the timeline. Raises ApiError, but not for a cluster that keeps no history."""
    try:
        history = await join_commands(http, await read_latest(http, limit=CHANGES_MAX, **filters))
    except HistoryUnavailable as error:
        return timeline_json(History(), filters) | {"unavailable": str(error)}
    return timeline_json(history, filters)


def timeline_json(history: History, filters: Filters) -> Object:
    """The entries and the gaps between them, newest first. `older` selects the next page."""
    changes = [change for entry in history.entries for change in entry.changes]
    oldest = min(changes, key=lambda change: change.revision, default=None) if history.more else None
    items = [(entry.changes[-1].time, _entry_json(entry)) for entry in history.entries]
    for gap in history.gaps:
        if oldest is None or gap.until > oldest.time:
            period = {"since": format_micro_time(gap.since), "until": format_micro_time(gap.until)}
            place = next((index for index, (time, _) in enumerate(items) if time <= gap.since), len(items))
            items.insert(place, (gap.since, {"gap": period}))
    if history.stale:
        now = clock.now()
        since = items[0][0] if items else history.begins or now
        items.insert(0, (now, {"gap": {"since": format_micro_time(since), "until": format_micro_time(now)}}))
    has_lost_details = filters.get("include") == "all" and history.details_since != history.begins
    return {
        "items": [escape_document(item) for _, item in items],
        "older": oldest.revision if oldest else 0,
        "begins": _time_json(history.begins),
        "detailsSince": _time_json(history.details_since) if has_lost_details else None,
        "unavailable": "",
    }


def _time_json(time: datetime | None) -> str | None:
    return format_micro_time(time) if time else None


def _entry_json(entry: Entry) -> Object:
    can_be_undone = any(each.category == "edit" and each.operation != "erase" for each in entry.changes)
    return {
        "id": entry.id,
        "time": format_micro_time(entry.changes[-1].time),
        "user": entry.user,
        "program": program_of(entry),
        "undo": undo_command(entry.id) if can_be_undone else "",
        "changes": [_change_json(each) for each in entry.changes],
    }


def _change_json(change: Change) -> Object:
    item = change.after or change.before or {}
    lines = [] if action_of(change) == "deleted" else _diff_lines(change)
    return {
        "revision": change.revision,
        "action": action_of(change),
        "category": change.category,
        "object": {
            "apiVersion": item.get("apiVersion") or f"{change.group}/v1".removeprefix("/"),
            "kind": change.kind or item.get("kind") or change.resource,
            "namespace": change.namespace,
            "name": change.name,
        },
        "lines": lines[:LINES_MAX],
        "omitted": max(len(lines) - LINES_MAX, 0),
        "valuesLost": change.values_lost,
    }


def _diff_lines(change: Change) -> list[str]:
    if (change.group, change.resource) == ("", "secrets"):
        return [line for each in change.fields for line in _secret_lines(each)]
    return [line for each in change.fields for line in change_lines(each, width=_WIDTH)]


def _secret_lines(field: FieldChange) -> list[str]:
    """The lines for a Secret's field.

    The server redacts the values. This function redacts them too, as a safeguard.
    """
    if field.path.startswith(("data", "stringData", "metadata.annotations")):
        old = None if field.old is None else HIDDEN
        new = None if field.new is None else "(hidden, changed)" if old else HIDDEN
        field = FieldChange(field.path, old, new)
    return change_lines(field, width=_WIDTH)

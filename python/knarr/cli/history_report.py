"""The output of `knarr history`: text for people, and the document for `-o json`. Pure."""

import base64
from collections.abc import Iterator, Mapping
from dataclasses import replace
from datetime import datetime
from typing import Final, NamedTuple

from knarr.client.deletion_causes import is_deletion
from knarr.client.field_diff import without_noise
from knarr.client.field_diff_text import NO_FIELDS, change_lines
from knarr.client.history import STALE_TEXT, Change, Entry, History
from knarr.client.moments import local_time
from knarr.codec import yaml_dump
from knarr.kits.objects import Object
from knarr.kits.text.human_time import duration
from knarr.kits.text.timestamps import format_micro_time

_CHANGES_MAX: Final = 10  # the most changes shown per entry in an overview
_LINES_MAX: Final = 12  # the most lines shown per change in an overview
_AUTHOR_MAX: Final = 80  # characters of a user's or a program's name

Causes = Mapping[int, Change]
"""Maps the revision of a deletion to the edit that caused it."""


class View(NamedTuple):
    """How to print."""

    now: datetime
    namespace: str | None = None  # the namespace that was asked for; other namespaces are named in the output
    is_detailed: bool = False  # whether to print whole objects and values
    shows_secrets: bool = False


def entry_lines(entry: Entry, view: View, causes: Causes) -> list[str]:
    """The headline, and the changes below it."""
    lines = [_headline(entry, view.now)]
    changes = _without_bookkeeping(entry.changes)
    shown = changes if view.is_detailed else changes[:_CHANGES_MAX]
    for change in shown:
        lines.append(f"  {_title(change, view.namespace)} {_action(change, causes.get(change.revision))}")
        details = list(_details(_decoded(change) if view.shows_secrets else change, view.is_detailed))
        if not view.is_detailed and len(details) > _LINES_MAX + 1:
            details[_LINES_MAX:] = [_omission_line(len(details) - _LINES_MAX, "lines", entry)]
        lines += (f"    {line}" for line in details)
    if left_out := len(changes) - len(shown):
        lines.append(f"  {_omission_line(left_out, 'change' if left_out == 1 else 'changes', entry)}")
    return lines


def notes(history: History, since: datetime | None, *, wants_details: bool) -> list[str]:
    """Notes that explain what may be missing from the entries: gaps, the limit, and where the history begins."""
    found = [
        f"warning: changes between {local_time(gap.since)} and {local_time(gap.until)} may be missing"
        for gap in history.gaps
    ]
    if history.stale:
        found.append(f"warning: {STALE_TEXT}")
    if history.hidden:
        found.append("warning: this entry has more changes, which you may not read")
    if history.more:
        found.append("There are older entries: raise --limit, or choose a period with --since and --until.")
    elif history.begins and (since is None or since < history.begins):
        found.append(f"The history begins at {local_time(history.begins, round_up=True)}.")
    reached = history.entries[-1].time if history.more else since
    details = history.details_since
    if wants_details and details and details != history.begins and (reached is None or reached < details):
        found.append(f"Before {local_time(details)}, only edits and deletions are kept.")
    return found


def document(history: History, causes: Causes) -> Object:
    """What `-o json` prints. docs/reference/history-api.md describes it; fields may only be added."""
    return {
        "entries": [_entry_document(entry, causes) for entry in history.entries],
        "more": history.more,
        "hidden": history.hidden,
        "stale": history.stale,
        "begins": history.begins and format_micro_time(history.begins),
        "detailsSince": history.details_since and format_micro_time(history.details_since),
        "gaps": [
            {"since": format_micro_time(gap.since), "until": format_micro_time(gap.until)} for gap in history.gaps
        ],
    }


def _entry_document(entry: Entry, causes: Causes) -> Object:
    return {
        "id": entry.id,
        "time": format_micro_time(entry.time),
        "user": entry.user,
        "program": entry.program,
        "command": entry.command,
        "changes": [_change_document(change, causes.get(change.revision)) for change in entry.changes],
    }


def _change_document(change: Change, cause: Change | None) -> Object:
    fields = change.fields if change.operation == "update" else []
    return {
        "revision": change.revision,
        "time": format_micro_time(change.time),
        "operation": change.operation,
        "verb": change.verb,
        "subresource": change.subresource,
        "class": change.category,
        "group": change.group,
        "resource": change.resource,
        "kind": change.kind,
        "namespace": change.namespace,
        "name": change.name,
        "valuesLost": change.values_lost,
        "deletedBy": cause.entry if cause else "",
        "fields": [{"path": field.path, "old": field.old, "new": field.new} for field in fields],
        "before": change.before,
        "after": change.after,
    }


def _without_bookkeeping(changes: tuple[Change, ...]) -> list[Change]:
    """Drop the updates that change no field, except for an object's first change.

    An undo makes such an update when it resets the field managers.
    """
    seen: set[tuple[str, str]] = set()
    kept = []
    for change in changes:
        key = (change.typed_name, change.namespace)
        is_update = change.operation == "update" and not is_deletion(change)
        if not (key in seen and is_update and not change.values_lost and not change.fields):
            kept.append(change)
        seen.add(key)
    return kept


def _headline(entry: Entry, now: datetime) -> str:
    age = duration(max((now - entry.time).total_seconds(), 0))
    program = entry.command or entry.program.partition(" ")[0]  # The rest of a User-Agent names the platform.
    author = "  ".join(text[:_AUTHOR_MAX] for text in (entry.user or "(unknown user)", program) if text)
    return f"{entry.id or '(no id)':10}  {local_time(entry.time)} ({age} ago)  {author}"


def _omission_line(count: int, unit: str, entry: Entry) -> str:
    return f"... and {count} more {unit}" + (f": knarr history {entry.id}" if entry.id else "")


def _title(change: Change, namespace: str | None) -> str:
    return change.typed_name + (f" in {change.namespace}" if change.namespace not in ("", namespace) else "")


def _action(change: Change, cause: Change | None) -> str:
    if change.operation == "erase":
        return "had its history erased"
    if cause is not None:
        is_itself = (cause.typed_name, cause.namespace) == (change.typed_name, change.namespace)
        how = "gone, after its deletion" if is_itself else f"deleted with {cause.typed_name},"
        return f"{how} by entry {cause.entry} of {cause.user[:_AUTHOR_MAX]}"
    if is_deletion(change):
        has_waited = "deletionTimestamp" in (change.before or {}).get("metadata", {})
        return "gone" if has_waited and change.operation == "delete" else "deleted"
    return "created" if change.operation == "create" else "changed"


def _details(change: Change, is_detailed: bool) -> Iterator[str]:
    if change.operation == "update" and not is_deletion(change):
        fields = change.fields
        for field in fields:
            yield from change_lines(field, width=None) if is_detailed else change_lines(field)
        if not fields and not change.values_lost:
            yield NO_FIELDS
    elif is_detailed and (item := change.after if change.operation == "create" else change.before):
        mark = "+" if change.operation == "create" else "-"
        yield from (f"{mark} {line}" for line in yaml_dump(without_noise(item)).removesuffix("\n").split("\n"))
    if change.values_lost and (is_detailed or change.operation == "update"):
        yield "(the values of this Secret are not in the history)"


def _decoded(change: Change) -> Change:
    """A Secret's change with text in place of base64, where the values are text."""
    if (change.group, change.resource) != ("", "secrets"):
        return change
    return replace(change, before=_with_decoded_values(change.before), after=_with_decoded_values(change.after))


def _with_decoded_values(secret: Object | None) -> Object | None:
    if not secret or not secret.get("data"):
        return secret
    return secret | {"data": {key: _text_of(value or "") for key, value in secret["data"].items()}}


def _text_of(encoded: str) -> str:
    try:
        return base64.b64decode(encoded, validate=True).decode()
    except ValueError:
        return encoded

"""Field changes as text for people. Whatever the objects hold, no result contains a control character."""

import json
from collections.abc import Sequence
from typing import Any, Final
lazy from difflib import SequenceMatcher

from knarr.client.field_diff import FieldChange

NO_FIELDS: Final = "(only fields that the server or `apply` keeps for itself)"

_WIDTH: Final = 120  # characters of one value
_LEAD: Final = 20  # The characters of context that are shown before the first difference of two long values.
# Matching lines takes quadratic time, so a longer run of lines is shown as replaced in full.
_MATCHED_LINES_MAX: Final = 1000


def change_lines(change: FieldChange, *, width: int | None = _WIDTH) -> list[str]:
    """`path: old -> new`, `+ path: new` or `- path: old`. A text of several lines gives `path:` and an indented diff.

    width: the characters that are shown of each value or line; None shows all.
    """
    if not _is_multiline(change):
        return [short_form(change, width=width)]
    lines = _line_diff(change.old or "", change.new or "")
    return [f"{_marked_path(change)}:", *(f"  {_shown(line.expandtabs(4), width)}" for line in lines)]


def short_form(change: FieldChange, *, width: int | None = _WIDTH) -> str:
    """One line, also for a text of several lines."""
    path = _marked_path(change)
    if _is_multiline(change):
        marks = [line[0] for line in _line_diff(change.old or "", change.new or "")]
        return f"{path}: lines +{marks.count('+')} -{marks.count('-')}"
    if change.old is None or change.new is None:
        return f"{path}: {_shown(_value_text(change.new if change.old is None else change.old), width)}"
    old = _value_text(change.old)
    new = _value_text(change.new)
    if old == new:  # the values differ in type, as 1 and "1" do
        old = json.dumps(change.old)
        new = json.dumps(change.new)
    if width is not None and max(len(old), len(new)) > width and (skipped := _common_length(old, new) - _LEAD) > 0:
        old = f"...{old[skipped:]}"
        new = f"...{new[skipped:]}"
    return f"{path}: {_shown(old, width)} -> {_shown(new, width)}"


def summary(changes: Sequence[FieldChange], *, count: int = 2, width: int = 60) -> str:
    """The first few changes on one line, and how many more there are."""
    parts = [short_form(change, width=width) for change in changes[:count]]
    if len(changes) > count:
        parts.append(f"and {len(changes) - count} more")
    return "; ".join(parts)


def _marked_path(change: FieldChange) -> str:
    mark = "+ " if change.old is None else "- " if change.new is None else ""
    return mark + _shown(change.path, 4 * _WIDTH)


def _is_multiline(change: FieldChange) -> bool:
    texts = [value for value in (change.old, change.new) if value is not None]
    return all(isinstance(text, str) for text in texts) and any("\n" in text.rstrip("\n") for text in texts)


def _value_text(value: Any) -> str:
    if isinstance(value, str) and value and value == value.strip():
        return value
    return json.dumps(value, ensure_ascii=False)


def _shown(text: str, width: int | None) -> str:
    return text if width is None or len(text) <= width else f"{text[:width]}..."


def _common_length(old: Sequence[str], new: Sequence[str]) -> int:
    pairs = enumerate(zip(old, new, strict=False))
    return next((index for index, (first, second) in pairs if first != second), min(len(old), len(new)))


def _line_diff(old_text: str, new_text: str) -> list[str]:
    """Removed and added lines, with one line of context around each run of them."""
    if old_text.removesuffix("\n") == new_text.removesuffix("\n"):
        mark = "+" if new_text.endswith("\n") else "-"
        return [f"{mark} (the newline at the end)"]
    old = old_text.removesuffix("\n").split("\n") if old_text else []
    new = new_text.removesuffix("\n").split("\n") if new_text else []
    head = max(_common_length(old, new) - 1, 0)
    tail = max(_common_length(old[head:][::-1], new[head:][::-1]) - 1, 0)
    old = old[head : len(old) - tail]
    new = new[head : len(new) - tail]
    if min(len(old), len(new)) > _MATCHED_LINES_MAX:
        return [f"- {line}" for line in old] + [f"+ {line}" for line in new]
    lines: list[str] = []
    for group in SequenceMatcher(None, old, new).get_grouped_opcodes(1):
        if lines:
            lines.append("  ...")
        for tag, old_start, old_end, new_start, new_end in group:
            if tag == "equal":
                lines += [f"  {line}" for line in old[old_start:old_end]]
            else:
                lines += [f"- {line}" for line in old[old_start:old_end]]
                lines += [f"+ {line}" for line in new[new_start:new_end]]
    return lines

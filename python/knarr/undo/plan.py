"""The plan of an undo: its steps, and its messages for the user."""

import json
from dataclasses import dataclass, field, replace
from itertools import zip_longest
from typing import Final, Literal, NamedTuple

from knarr.client.field_diff import FieldChange, field_changes
from knarr.client.field_diff_text import NO_FIELDS, change_lines
from knarr.client.history import Entry
from knarr.client.history_words import program_of
from knarr.client.moments import local_time
from knarr.client.protocol import Object, Resource
from knarr.client.resources import SECRETS
from knarr.kits.text.printing import join_lines
from knarr.kits.text.timestamps import format_micro_time
from knarr.kits.text.wording import command, one_line
from knarr.undo.objects import Key

HIDDEN: Final = "(hidden)"
_VALUE_CHARACTERS_MAX: Final = 100

Action = Literal["create", "update", "delete", "restore", "finish"]


@dataclass(frozen=True, slots=True)
class Note:
    """A message for the user. It may have text from the cluster, so escape it for a terminal."""

    text: str
    hint: str = ""
    key: Key | None = None  # the object that the note is about
    is_firm: bool = False  # This refusal stops even a partial undo.
    is_for_good: bool = False  # The note warns of deleted data that no bin keeps.
    is_uncertain: bool = False  # The note warns of deleted data, and it is not known whether a bin keeps that.

    def lines(self, label: str) -> list[str]:
        return [f"{label}: {one_line(self.text)}", *([f"  hint: {self.hint}"] if self.hint else [])]


@dataclass(frozen=True, slots=True, kw_only=True)
class Step:
    """The step that restores one object.

    The action `restore` gives a claim its data from the bin. The action `finish` sets the owners that an interrupted
    undo has left out.
    """

    action: Action
    key: Key
    resource: Resource
    # These fields may have the values of a Secret.
    before: Object = field(default_factory=dict, repr=False)  # the object before the entry
    after: Object = field(default_factory=dict, repr=False)  # the object after the entry, unless the entry deleted it
    live: Object = field(default_factory=dict, repr=False)  # the object when the plan was made
    body: Object = field(default_factory=dict, repr=False)  # what the object is to become
    # The owner references to set once all owners exist. They still have the owners' former uids.
    owners: tuple[Object, ...] = ()
    # The step tries to save a dependent from the garbage collector, by removing its owner references in time.
    is_rescue: bool = False
    subresource: str = ""
    bin_entry: str = ""  # ID@NODE

    @property
    def fields(self) -> list[FieldChange]:
        """What an update changes, without the values of a Secret."""
        changes = field_changes(self.live, self.body, status=self.key.is_custom) if self.action == "update" else []
        return list(map(_without_values, changes)) if self.key.is_a(SECRETS) else changes

    def lines(self) -> list[str]:
        what = {
            "restore": f"the data of {self.key}, from the bin ({self.bin_entry})",
            "finish": f"the owners of {self.key}",
        }.get(self.action, str(self.key))
        details = [line for each in self.fields for line in _field_lines(each)]
        if self.action == "update" and not details:
            details = [NO_FIELDS]
        return [f"  {self.action:8}{what}", *(f"{'':12}{one_line(line)}" for line in details)]


class Wait(NamedTuple):
    """An object whose deletion must end before the rest can be planned."""

    key: Key
    resource: Resource
    uid: str


@dataclass(slots=True)
class UndoPlan:
    """The plan for undoing one entry. `print` it for the text of `knarr undo`."""

    entry: Entry = field(repr=False)
    steps: list[Step] = field(default_factory=list)
    warnings: list[Note] = field(default_factory=list)
    dangers: list[Note] = field(default_factory=list)  # warnings about data
    missing: list[Note] = field(default_factory=list)  # what the steps do not take back
    refusals: list[Note] = field(default_factory=list)  # Any refusal prevents all writes.
    waits: list[Wait] = field(default_factory=list)
    # Maps the former uid of each existing owner to its current uid.
    new_uids: dict[str, str] = field(default_factory=dict, repr=False)
    is_done: bool = False  # the steps were carried out
    undo_entry: str = ""  # the id of the entry that the steps have made

    def to_dict(self) -> Object:
        """The document of `knarr undo -o json`."""
        entry = self.entry
        notes = {"warnings": self.warnings, "dangers": self.dangers, "missing": self.missing, "refusals": self.refusals}
        return {
            "entry": {
                "id": entry.id,
                "time": format_micro_time(entry.time),
                "user": entry.user,
                "program": entry.program,
                "command": entry.command,
            },
            "steps": list(map(_step_document, self.steps)),
            **{name: [{"text": each.text, "hint": each.hint} for each in found] for name, found in notes.items()},
            "waits": [_key_document(each.key) for each in self.waits],
            "done": self.is_done,
            "undoEntry": self.undo_entry,
        }

    def __str__(self) -> str:
        entry = self.entry
        author = f"by {entry.user or 'an unknown user'} at {local_time(entry.time)}"
        origin = ", ".join(filter(None, (program_of(entry), author)))
        lines = [f"Entry {entry.id}: {origin}"]
        lines += [line for step in self.steps for line in step.lines()]
        lines += [f"  {'wait':8}until {each.key} is gone, and plan the rest" for each in self.waits]
        notes = {"warning": self.warnings, "DATA": self.dangers, "not undone": self.missing, "refused": self.refusals}
        lines += [line for label, found in notes.items() for line in _note_lines(label, found)]
        return join_lines(lines)


def undo_command(entry: str, only: Key | None = None, is_partial: bool = False) -> str:
    """An undo command for a hint. It names the entry, because the user may make newer entries before running it."""
    words = [command("knarr undo {}", entry), only.arguments if only else "", "--partial" if is_partial else ""]
    return " ".join(filter(None, words))


class UndoFailed(Exception):
    """An undo was refused or could not go on. `plan` has the details, unless the entry was not found."""

    def __init__(self, message: str, hint: str = "", plan: UndoPlan | None = None) -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint
        self.plan = plan


def _note_lines(label: str, notes: list[Note]) -> list[str]:
    """The lines for some notes. Consecutive notes with the same hint share it."""
    lines: list[str] = []
    for note, following in zip_longest(notes, notes[1:]):
        lines += (replace(note, hint="") if following and following.hint == note.hint else note).lines(label)
    return lines


def _without_values(change: FieldChange) -> FieldChange:
    """A Secret's change with its values hidden. Annotations may have copies of the values."""
    if not change.path.startswith(("data", "metadata.annotations")):
        return change
    old, new = (None if value is None else HIDDEN for value in (change.old, change.new))
    return FieldChange(change.path, old, new)


def _field_lines(change: FieldChange) -> list[str]:
    """The lines for a changed field. Long and multi-line values are cut down to the part that differs."""
    old = _shown(change.old)
    new = _shown(change.new)
    has_lines = any(isinstance(value, str) and "\n" in value for value in (change.old, change.new))
    if has_lines or max(len(old), len(new)) > _VALUE_CHARACTERS_MAX:
        return change_lines(change)
    return [f"{change.path}: {old} -> {new}"]


def _shown(value: object) -> str:
    if value is None or value == HIDDEN:
        return HIDDEN if value else "(none)"
    return json.dumps(value, ensure_ascii=False)


def _key_document(key: Key) -> Object:
    return {"group": key.group, "resource": key.plural, "kind": key.kind, "namespace": key.namespace, "name": key.name}


def _step_document(step: Step) -> Object:
    fields = [{"path": each.path, "old": each.old, "new": each.new} for each in step.fields]
    return {"action": step.action, **_key_document(step.key), "fields": fields}

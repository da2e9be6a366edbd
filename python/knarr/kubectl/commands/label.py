"""kubectl label: sets and removes labels."""

import re
from typing import Final

from knarr.kubectl.apply.create_patch import two_way_merge_patch
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, raise_all
from knarr.kubectl.flags import Line
from knarr.kubectl.printers.output import result_printer
from knarr.kubectl.resource.builder import Item
from knarr.kubectl.resource.label_annotate import (
    METADATA_FLAGS,
    MetadataChanges,
    change_objects,
    show_list,
    split_arguments,
    validate_arguments,
    without_version,
)
from knarr.kubectl.resource.mutation import field_manager_flag, record_cause
from knarr.kubectl.session import Object, Params, Session

_VALUE_PATTERN: Final = "(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?"
_VALUE_LENGTH_MAX: Final = 63


def _label(session: Session, line: Line) -> None:
    flags = line.flags
    resources, words = split_arguments(line.words, "label")
    changes = _parse_changes(words)
    validate_arguments(flags, resources, changes, "label", "pod")
    line = Line(flags, resources)

    def patch_object(item: Item, params: Params) -> None:
        old, new = changed(item.object)
        labels = old["metadata"].get("labels") or {}
        for name in changes.remove:
            if name not in labels:
                session.say(f'label "{name}" not found.')
        if labels != new["metadata"]["labels"]:
            session.patch(item.place.path(), "merge", two_way_merge_patch(old, new), params)
        result_printer(session, _operation_name(old, new))(new)

    def show_changed(item: Object) -> None:
        old, new = changed(item)
        if flags.list:
            show_list(session, line, new, "labels")
        else:
            result_printer(session, _operation_name(old, new))(new)

    def changed(item: Object) -> tuple[Object, Object]:
        if not flags.overwrite:
            _check_no_overwrite(item, changes.set)
        if flags.resource_version:
            item = without_version(item)
        return item, record_cause(session, changes.applied(item, "labels", flags.resource_version))

    change_objects(session, line, patch_object, show_changed)


def _parse_changes(words: list[str]) -> MetadataChanges:
    """Parse `key=value` and `key-` arguments. Raises CommandError."""
    changes = MetadataChanges({}, [])
    for word in words:
        if "=" not in word:
            changes.remove.append(word[:-1])
            continue
        name, _, value = word.partition("=")
        if "=" in value:
            raise CommandError(f"invalid label spec: {word}")
        problems = _value_errors(value)
        if problems:
            raise CommandError(f'invalid label value: "{word}": {";".join(problems)}')
        changes.set[name] = value
    if any(name in changes.set for name in changes.remove):
        raise CommandError("can not both modify and remove a label in the same command")
    return changes


def _value_errors(value: str) -> list[str]:
    problems = [f"must be no more than {_VALUE_LENGTH_MAX} bytes"] if len(value) > _VALUE_LENGTH_MAX else []
    if not re.fullmatch(_VALUE_PATTERN, value):
        problems.append(
            "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must "
            "start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', regex used for "
            f"validation is '{_VALUE_PATTERN}')"
        )
    return problems


def _check_no_overwrite(item: Object, new: dict[str, str]) -> None:
    labels = item["metadata"].get("labels") or {}
    raise_all(
        [
            CommandError(f"'{name}' already has a value ({labels[name]}), and --overwrite is false")
            for name, value in new.items()
            if labels.get(name, value) != value
        ]
    )


def _operation_name(old: Object, new: Object) -> str:
    before, after = ((item.get("metadata") or {}).get("labels") or {} for item in (old, new))
    is_added = any(before.get(name) != value for name, value in after.items())
    if before.keys() - after.keys():
        return "modified" if is_added else "unlabeled"
    return "labeled" if is_added else "not labeled"


COMMAND = Command(
    usage="(TYPE NAME | TYPE -l SELECTOR | -f FILE) KEY=VALUE... KEY-... [flags]",
    help="Set labels; KEY- removes one.",
    run=_label,
    flags=(*METADATA_FLAGS, field_manager_flag("kubectl-label")),
)

"""kubectl annotate: sets and removes annotations."""

from dataclasses import replace
from typing import Final

from knarr.kubectl.apply.create_patch import two_way_merge_patch
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Line
from knarr.kubectl.printers.output import result_printer
from knarr.kubectl.resource.builder import RECURSIVE, Item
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

#: This annotation may always be overwritten, because it records the cause of the latest change.
_CAUSE: Final = "kubernetes.io/change-cause"


def _annotate(session: Session, line: Line) -> None:
    flags = line.flags
    show = result_printer(session, "annotated")
    resources, words = split_arguments(line.words, "annotation")
    changes = MetadataChanges(
        dict((name, value) for name, equals, value in (word.partition("=") for word in words) if equals),
        [word[:-1] for word in words if "=" not in word],
    )
    validate_arguments(flags, resources, changes, "annotation", "rsrc")
    both = [name for name in changes.remove if name in changes.set]
    if both:
        message = "can not both modify and remove the following annotation(s) in the same command"
        raise CommandError(f"{message}: {', '.join(both)}")
    line = Line(flags, resources)

    def patch_object(item: Item, params: Params) -> None:
        old = without_version(item.object) if flags.resource_version else item.object
        show(session.patch(item.place.path(), "merge", two_way_merge_patch(old, changed(old)), params))

    def show_changed(item: Object) -> None:
        new = changed(item)
        if flags.list:
            show_list(session, line, new, "annotations")
        else:
            show(new)

    def changed(item: Object) -> Object:
        if not flags.overwrite:
            _check_no_overwrite(item, changes.set)
        item = record_cause(session, item | {"metadata": dict(item["metadata"])})
        return changes.applied(item, "annotations", flags.resource_version)

    change_objects(session, line, patch_object, show_changed)


def _check_no_overwrite(item: Object, new: dict[str, str]) -> None:
    existing = item["metadata"].get("annotations") or {}
    conflicts = "; ".join(
        f"'{name}' already has a value ({existing[name]})"
        for name, value in new.items()
        if existing.get(name, value) != value and name != _CAUSE
    )
    if conflicts:
        raise CommandError(f"--overwrite is false but found the following declared annotation(s): {conflicts}")


COMMAND = Command(
    usage="(TYPE NAME | TYPE -l SELECTOR | -f FILE) KEY=VALUE... KEY-... [flags]",
    help="Set annotations; KEY- removes one.",
    run=_annotate,
    flags=(
        *(replace(flag, default=True) if flag is RECURSIVE else flag for flag in METADATA_FLAGS),
        field_manager_flag("kubectl-annotate"),
    ),
)

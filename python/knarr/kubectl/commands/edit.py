"""kubectl edit: opens objects in an editor, and sends the changes."""

from knarr.kubectl.apply.create_patch import json_equal
from knarr.kubectl.apply.patcher import two_way_patch
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.printers.output import PRINT, result_printer, without_metadata
from knarr.kubectl.resource.builder import FILES, Item, for_each_object
from knarr.kubectl.resource.editor import IDENTITY_CHANGED, LINE_ENDINGS, edit
from knarr.kubectl.resource.mutation import (
    RECORD,
    SAVE_CONFIG,
    SUBRESOURCE,
    VALIDATE,
    compact_json,
    field_manager_flag,
    mutation_params,
    record_cause,
    with_last_applied,
)
from knarr.kubectl.session import Object, Session


def _edit(session: Session, line: Line) -> None:
    flags = line.flags
    params = mutation_params(flags)
    items: list[Item] = []

    def submit(item: Item, new: Object) -> None:
        old = without_metadata(item.object, "managedFields")
        if flags.save_config:
            new = with_last_applied(new)
        if json_equal(old, new):
            return result_printer(session, "skipped")(new)
        how, patch = two_way_patch(item.place, old, record_cause(session, new))
        if "apiVersion" in patch or "kind" in patch or "name" in (patch.get("metadata") or {}):
            raise CommandError(IDENTITY_CHANGED)
        if flags.output_patch:
            session.say(f"Patch: {compact_json(patch)}")
        result_printer(session, "edited")(session.patch(item.place.path(flags.subresource), how, patch, params))

    for_each_object(session, line, items.append, lists=True)
    if not items:
        raise CommandError("edit cancelled, no objects found")
    edit(session, items, submit)


COMMAND = Command(
    usage="(TYPE NAME | TYPE/NAME | -f FILE) [flags]",
    help="Change objects in an editor: the one in KUBE_EDITOR or EDITOR, or vi.",
    run=_edit,
    flags=(
        *PRINT,
        *FILES,
        VALIDATE,
        LINE_ENDINGS,
        RECORD,
        SAVE_CONFIG,
        SUBRESOURCE,
        field_manager_flag("kubectl-edit"),
        Flag("output-patch", "Print the patch that is sent.", default=False),
    ),
)

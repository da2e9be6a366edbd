"""kubectl apply edit-last-applied: edits the last-applied annotation."""

from typing import Final

from knarr.codec import json_loads
from knarr.kubectl.apply.create_patch import json_equal
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Line
from knarr.kubectl.printers.output import PRINT, result_printer
from knarr.kubectl.resource.builder import FILES, Item, for_each_object
from knarr.kubectl.resource.editor import LINE_ENDINGS, edit
from knarr.kubectl.resource.mutation import (
    LAST_APPLIED,
    VALIDATE,
    compact_json,
    field_manager_flag,
    last_applied,
    mutation_params,
)
from knarr.kubectl.session import Object, Session

_HEAD: Final = """\
# Please edit the 'last-applied-configuration' annotations below.
# Lines beginning with a '#' will be ignored, and an empty file will abort the edit.
#
"""


def _edit(session: Session, line: Line) -> None:
    params = mutation_params(line.flags)
    items: list[Item] = []

    def collect(item: Item) -> None:
        if text := last_applied(item.object):
            items.append(Item(item.place, json_loads(text)))

    def submit(item: Item, new: Object) -> None:
        if json_equal(item.object, new):
            return result_printer(session, "skipped")(new)
        patch = {"metadata": {"annotations": {LAST_APPLIED: compact_json(new) + "\n"}}}
        session.patch(item.place.path(), "merge", patch, params)
        result_printer(session, "edited")(new)

    for_each_object(session, line, collect, lists=True)
    if not items:
        raise CommandError(
            "no last-applied-configuration annotation found on resources, to create the annotation, use command "
            "`kubectl apply set-last-applied --create-annotation`"
        )
    edit(session, items, submit, _HEAD)


COMMAND = Command(
    usage="(TYPE NAME | TYPE/NAME | -f FILE) [flags]",
    help="Change the remembered configuration in an editor.",
    run=_edit,
    flags=(*PRINT, *FILES, VALIDATE, LINE_ENDINGS, field_manager_flag("kubectl-client-side-apply")),
)

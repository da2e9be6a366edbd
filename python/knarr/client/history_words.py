"""The wording with which `knarr why` and the dashboard describe a change in the history. Pure."""

import re
from typing import Final

from knarr.client.history import Change, Entry
from knarr.kits.text.wording import command

_ENTRY_ID: Final = re.compile(r"[0-9a-f]{1,64}")
_ACTIONS: Final = {"create": "created", "delete": "deleted", "erase": "erased"}


def action_of(change: Change) -> str:
    """`created`, `changed`, `deleted` or `erased`. A deletion that waits for finalizers is `deleted` too."""
    if change.operation == "update" and change.verb.startswith("delete"):
        return "deleted"
    return _ACTIONS.get(change.operation, "changed")


def program_of(author: Change | Entry) -> str:
    """The command, or else the first word of the User-Agent, such as `Helm/3.19.0`."""
    return author.command or author.program.partition(" ")[0]


def object_undo_command(change: Change) -> str:
    """The command that takes back what an entry did to one object; "" if a name is not safe to paste."""
    names = [*change.typed_name.split("/", 1), *filter(None, [change.namespace])]
    template = " {}/{} -n {}" if change.namespace else " {}/{}"
    target, whole = command(template, *names), undo_command(change.entry)
    return whole + target if whole and target == template.format(*names) else ""


def undo_command(entry_id: str) -> str:
    """The command that takes back an entry. People paste it, so it is "" unless the id is safe to paste."""
    return f"knarr undo {entry_id}" if _ENTRY_ID.fullmatch(entry_id) else ""

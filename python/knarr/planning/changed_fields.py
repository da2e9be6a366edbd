"""The fields that a command changes in an object, as lines for the report."""

from knarr.client.field_diff import field_changes
from knarr.client.field_diff_text import short_form
from knarr.kits.objects import Object

_VALUE_WIDTH = 40  # characters


def changed_fields(kind: str, before: Object | None, after: Object | None) -> tuple[str, ...]:
    """One line for each field of an updated object. A Secret's lines have no values."""
    if before is None or after is None:
        return ()
    changes = field_changes(before, after)
    if kind == "Secret":
        return tuple(each.path for each in changes)
    return tuple(short_form(each, width=_VALUE_WIDTH) for each in changes)

"""`--sort-by`: sorts objects, or the rows of a table, by a field.

Source: kubectl `pkg/cmd/get/sorter.go`.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from knarr.client.jsonpath import JsonPath, PathError, normalize_path
from knarr.codec import Quantity, QuantityError
from knarr.kubectl.errors import CommandError, as_command_error
from knarr.kubectl.printers.pdqsort import pdqsorted
from knarr.kubectl.session import Object


def sort_rows(table: Object, path: str) -> None:
    """Sort a table's rows in place by a field. Each row must contain its whole object. Raises CommandError."""
    rows = table.get("rows") or []
    table["rows"] = _sorted_by_field(rows, [row["object"] for row in rows], path)


def sort_objects(items: list[Object], path: str) -> None:
    """Sort objects in place by a field. Raises CommandError."""
    items[:] = _sorted_by_field(items, items, path)


def _sorted_by_field[T](entries: Sequence[T], objects: Sequence[Object], path: str) -> list[T]:
    """Sort `entries` by a field of the corresponding objects. Objects without the field come first."""
    if not entries:
        return []
    with as_command_error(PathError):
        field = normalize_path(path)
        parsed = JsonPath(field)
        found = [parsed.find(item) for item in objects]
    keys = [_sort_key(values[0][0]) if values and values[0] else None for values in found]
    if not any(keys):
        raise CommandError(f'couldn\'t find any field with path "{field}" in the list of objects')
    return [entries[at] for at in pdqsorted(range(len(entries)), lambda left, right: _less(keys[left], keys[right]))]


class _SortKey(NamedTuple):
    value: Any
    quantity: Quantity | None  # set if the value parses as a quantity, such as `500m`


def _sort_key(value: Any) -> _SortKey:
    if isinstance(value, str):
        with suppress(QuantityError):
            return _SortKey(value, Quantity(value))
    return _SortKey(value, None)


def _less(left: _SortKey | None, right: _SortKey | None) -> bool:
    """Compare two sort keys. None stands for a missing field and sorts first."""
    if left is None or right is None:
        return left is None
    if left.value is None or right.value is None:
        return right.value is not None
    if type(left.value) is not type(right.value) or isinstance(left.value, bool | dict | list):
        raise CommandError(f"unsortable type: {type(left.value).__name__}")
    if left.quantity is not None and right.quantity is not None:
        return left.quantity < right.quantity
    return bool(left.value < right.value)

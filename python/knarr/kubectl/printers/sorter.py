"""`--sort-by`: sorts objects, or the rows of a table, by a field.

Source: kubectl `pkg/cmd/get/sorter.go`.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import cmp_to_key
from typing import Any, TypeVar

from knarr.client.jsonpath import JsonPath, PathError, relaxed
from knarr.codec import Quantity, QuantityError
from knarr.kubectl.errors import CommandError
from knarr.kubectl.session import Object

T = TypeVar("T")


def sort_rows(table: Object, path: str) -> None:
    """Each row must contain its whole object. Raises CommandError."""
    rows = table.get("rows") or []
    table["rows"] = _sorted(rows, [row["object"] for row in rows], path)


def sort_objects(items: list[Object], path: str) -> None:
    """Raises CommandError."""
    items[:] = _sorted(items, items, path)


def _sorted(things: Sequence[T], objects: Sequence[Object], path: str) -> list[T]:
    """Those without the field come first."""
    if not things:
        return []
    try:
        field = relaxed(path)
        parsed = JsonPath(field)
        found = [parsed.find(item) for item in objects]
    except PathError as error:
        raise CommandError(str(error)) from None
    pairs: list[tuple[Any, T]] = [
        (values[0][0], thing) for values, thing in zip(found, things, strict=True) if values and values[0]
    ]
    missing = [thing for values, thing in zip(found, things, strict=True) if not values or not values[0]]
    if not pairs:
        raise CommandError(f'couldn\'t find any field with path "{field}" in the list of objects')
    place = cmp_to_key(_compare)
    pairs.sort(key=lambda pair: place(pair[0]))
    return missing[::-1] + [thing for _, thing in pairs]


def _compare(left: Any, right: Any) -> int:
    """Negative: left comes first. Texts that are quantities, such as `500m`, are compared as such."""
    if left is None or right is None:
        return (left is not None) - (right is not None)
    if type(left) is not type(right) or isinstance(left, bool | dict | list):
        raise CommandError(f"unsortable type: {type(left).__name__}")
    if isinstance(left, str):
        with suppress(QuantityError):
            left, right = Quantity(left), Quantity(right)
    return bool(left > right) - bool(left < right)

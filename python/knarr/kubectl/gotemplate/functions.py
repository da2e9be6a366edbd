"""The functions of Go's templates: `{{len .items}}`, `{{if eq .kind "Pod"}}`."""

import base64
import binascii
import html
from collections.abc import Callable, Mapping
from typing import Any, Final
from urllib.parse import quote_plus

from knarr.kits.text.gofmt import format_value, sprint, sprintf, type_name

#: The sentinel value for a field that an object does not have.
MISSING: Final = object()


class FunctionError(ValueError):
    """The function does not work with these arguments."""


def is_true(value: Any) -> bool:
    """Whether `if` takes the value as true. Missing fields, zero and empty values are false."""
    return value is not MISSING and bool(value)


def _check_comparable(left: Any, right: Any) -> None:
    """Reject a comparison of different types, as Go does."""
    if type(left) is not type(right):
        raise FunctionError("incompatible types for comparison")


def _equal(first: Any, *others: Any) -> bool:
    if not others:
        raise FunctionError("missing argument for comparison")
    for other in others:
        if first is not None and other is not None:
            _check_comparable(first, other)
        if isinstance(first, dict | list) and isinstance(other, dict | list):
            raise FunctionError(f"non-comparable type {format_value(first)}: {type_name(first)}")
        if first == other:
            return True
    return False


def _less(left: Any, right: Any) -> bool:
    if any(value is None or isinstance(value, dict | list) for value in (left, right)):
        raise FunctionError("invalid type for comparison")
    _check_comparable(left, right)
    if isinstance(left, bool):
        raise FunctionError("invalid type for comparison")
    return bool(left < right)


def _less_or_equal(left: Any, right: Any) -> bool:
    return _less(left, right) or _equal(left, right)


def _not(value: Any) -> bool:
    return not is_true(value)


def _not_equal(left: Any, right: Any) -> bool:
    return not _equal(left, right)


def _greater(left: Any, right: Any) -> bool:
    return not _less_or_equal(left, right)


def _greater_or_equal(left: Any, right: Any) -> bool:
    return not _less(left, right)


def _checked_index(index: Any, size: int) -> int:
    if index is None:
        raise FunctionError("cannot index slice/array with nil")
    if not isinstance(index, int) or isinstance(index, bool):
        raise FunctionError(f"cannot index slice/array with type {type_name(index)}")
    if not 0 <= index < size:
        raise FunctionError(f"index out of range: {index}")
    return index


def _index(item: Any, *indexes: Any) -> Any:
    if item is None:
        raise FunctionError("index of untyped nil")
    for index in indexes:
        match item:
            case None:
                raise FunctionError("index of nil pointer")
            case dict():
                if not isinstance(index, str):
                    raise FunctionError(f"value has type {type_name(index)}; should be string")
                item = item.get(index)
            case list():
                item = item[_checked_index(index, len(item))]
            case str():
                item = item.encode()[_checked_index(index, len(item.encode()))]
            case _:
                raise FunctionError(f"can't index item of type {type_name(item)}")
    return item


def _slice(item: Any, *indexes: Any) -> Any:
    if item is None:
        raise FunctionError("slice of untyped nil")
    if not isinstance(item, str | list):
        raise FunctionError(f"can't slice item of type {type_name(item)}")
    start, end = [*(_checked_index(index, len(item) + 1) for index in indexes), *(0, len(item))[len(indexes) :]][:2]
    if start > end:
        raise FunctionError(f"invalid slice index: {start} > {end}")
    return item[start:end]


def _length(item: Any) -> int:
    if item is None:
        raise FunctionError("len of nil pointer")
    if not isinstance(item, str | list | dict):
        raise FunctionError(f"len of type {type_name(item)}")
    return len(item.encode() if isinstance(item, str) else item)


def _exists(item: Any, *indexes: Any) -> bool:
    """Whether `index` would find something. kubectl adds this function to Go's."""
    try:
        return _index(item, *indexes) is not None
    except FunctionError:
        return False


def _base64decode(text: Any) -> str:
    """Decode base64. kubectl adds this function to Go's built-ins."""
    if not isinstance(text, str):
        raise FunctionError("invalid value; expected string")
    try:
        return base64.b64decode(text, validate=True).decode(errors="replace")
    except binascii.Error as error:
        raise FunctionError(f"base64 decode failed: {error}") from None


def _short_circuit_placeholder(*_values: Any) -> Any:
    raise AssertionError("and, or: the template evaluates their arguments itself")


FUNCTIONS: Final[Mapping[str, Callable[..., Any]]] = {
    "and": _short_circuit_placeholder,
    "or": _short_circuit_placeholder,
    "not": _not,
    "eq": _equal,
    "ne": _not_equal,
    "lt": _less,
    "le": _less_or_equal,
    "gt": _greater,
    "ge": _greater_or_equal,
    "index": _index,
    "slice": _slice,
    "len": _length,
    "print": lambda *values: sprint(values),
    "println": lambda *values: " ".join(map(format_value, values)) + "\n",
    "printf": lambda template, *values: sprintf(template, values),
    "html": lambda *values: html.escape(sprint(values)).replace("&#x27;", "&#39;").replace("&quot;", "&#34;"),
    "urlquery": lambda *values: quote_plus(sprint(values)),
    "exists": _exists,
    "base64decode": _base64decode,
}

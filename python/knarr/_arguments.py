"""Rejects arguments that Python would silently misread, such as a string where a list is expected.

Each check raises TypeError with the argument's name. The SDK raises its own errors, so it calls the `is_` functions.
"""

import dataclasses
import functools
import inspect
import reprlib
import warnings
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from types import NoneType, UnionType
from typing import Any, Final, get_args, get_origin

Check = Callable[[str, Any], object]
"""Gets an argument's name and value, and raises an error if it is wrong."""
_CONTAINERS: Final = (list, tuple, set, frozenset, dict)


def wrong_shape(name: str, expected: str, value: object, error: type[Exception] = TypeError) -> Exception:
    label = "" if value is None or type(value) in (int, float) else f"{type(value).__name__} "
    return error(f"{name} must be {expected}, not {label}{reprlib.repr(value)}")


def warn_caller(message: str) -> None:
    """Issue a warning at the line that called knarr. Use this for a likely mistake that could also be intentional."""
    frame, level = inspect.currentframe(), 1
    while frame is not None and frame.f_globals.get("__name__", "").startswith("knarr."):
        frame, level = frame.f_back, level + 1
    warnings.warn(message, stacklevel=level)


def is_text(value: object) -> bool:
    """Whether a value can be used as a string. Numbers and paths can, because they have an obvious string form."""
    return value is not None and not isinstance(value, (bytes, _CONTAINERS))


def is_flag(value: object) -> bool:
    """Whether a value can be used as a boolean. The string "false" cannot, because it is truthy."""
    return not isinstance(value, str) or value.lower() in ("", "1", "true", "yes", "on")


def check_text(name: str, value: object) -> None:
    if not is_text(value):
        raise wrong_shape(name, "a string", value)


def check_flag(name: str, value: object) -> None:
    if not is_flag(value):
        raise wrong_shape(name, "True or False", value)


def check_number(name: str, value: object) -> None:
    if isinstance(value, (bool, str, bytes, _CONTAINERS)):
        raise wrong_shape(name, "a number", value)


def check_mapping(name: str, value: object) -> None:
    if not isinstance(value, (dict, Mapping)):  # The check for a dict is much faster.
        raise wrong_shape(name, "a dict", value)


def check_list(name: str, value: Any, each: Check | None = None) -> None:
    """Check a list argument. A generator does not pass, because it would be empty at its second use."""
    if not isinstance(value, (tuple, list)) and (
        isinstance(value, (str, bytes, Mapping)) or not isinstance(value, Collection)
    ):
        raise wrong_shape(name, "a list or tuple", value)
    if each is not None:
        for item in value:
            each(f"each item of {name}", item)


def read_list(name: str, value: Any, each: Check) -> list[Any]:
    """Check the items of an argument, and return them as a list. The argument is read once, so a generator passes."""
    items = list(value) if isinstance(value, Iterator) else value
    check_list(name, items, each)
    return list(items)


def check_fields(instance: Any) -> None:
    """Check a dataclass's fields by their annotations. Empty values pass."""
    for field, name, check in _field_checks(instance.__class__):
        if value := getattr(instance, field):
            check(name, value)


def _check_name(name: str, value: object) -> None:
    if value is not None:  # Stored CustomResourceDefinitions may have a null in a list.
        check_text(name, value)


_CHECKS: Final[dict[object, Check]] = {
    str: check_text,
    bool: check_flag,
    int: check_number,
    float: check_number,
    dict: check_mapping,
    Mapping: check_mapping,
}
_ITEM_CHECKS: Final[dict[object, Check]] = {str: _check_name, tuple: check_list, Mapping: check_mapping}


def _check_of(annotation: Any) -> Check | None:
    origin, arguments = get_origin(annotation) or annotation, get_args(annotation)
    if origin is UnionType:
        first, *others = (each for each in arguments if each is not NoneType)
        return None if others else _check_of(first)
    if origin in (tuple, Sequence, frozenset):
        return functools.partial(check_list, each=_ITEM_CHECKS.get(get_origin(arguments[0]) or arguments[0]))
    return _CHECKS.get(origin)


@functools.cache
def _field_checks(cls: Any) -> list[tuple[str, str, Check]]:
    checks = {field.name: _check_of(field.type) for field in dataclasses.fields(cls)}
    return [(name, f"{cls.__name__}.{name}", check) for name, check in checks.items() if check is not None]


class CheckedFields:
    """A base of dataclasses, which runs `check_fields` on each new instance."""

    __slots__ = ()

    def __post_init__(self) -> None:
        check_fields(self)

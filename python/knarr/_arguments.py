"""Rejects arguments that Python would silently misread, such as a string where a list is expected.

Each check raises TypeError with the argument's name. The SDK raises its own errors, so it calls the `is_` functions.
"""

import inspect
import reprlib
import warnings
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any, Final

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

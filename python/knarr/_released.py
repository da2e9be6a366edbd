"""Decorators that keep a call working in the form that an earlier release offered (docs/compatibility.md).

Each records that form in `EARLIER`, where the listing of the public interface finds it.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable
from typing import Any, ParamSpec, TypeVar

P = ParamSpec("P")
R = TypeVar("R")
T = TypeVar("T")

#: a class or function to its earlier form: a function, or the position and names from which the order differed
EARLIER: dict[object, Callable[..., Any] | tuple[int, tuple[str, ...]]] = {}


def earlier_order(position: int, *names: str, when: Callable[[Any], bool]) -> Callable[[type[T]], type[T]]:
    """For a class whose positional arguments from `position` on used to be `names`. when: recognizes the earlier order
    by the value at that position."""

    def decorate(cls: type[T]) -> type[T]:
        construct = cls.__init__

        @functools.wraps(construct)
        def __init__(self: T, *args: Any, **kwargs: Any) -> None:
            if position < len(args) <= position + len(names) and when(args[position]):
                construct(self, *args[:position], **dict(zip(names, args[position:], strict=False)), **kwargs)
            else:
                construct(self, *args, **kwargs)

        cls.__init__ = __init__  # type: ignore[assignment, method-assign]
        EARLIER[cls] = (position, names)
        return cls

    return decorate


def earlier_form(earlier: Callable[..., R]) -> Callable[[Callable[P, R]], Callable[P, R]]:
    """For a function whose arguments have changed: a call that fits only `earlier` goes there."""

    def decorate(current: Callable[P, R]) -> Callable[P, R]:
        @functools.wraps(current)
        def either(*args: P.args, **kwargs: P.kwargs) -> R:
            is_earlier = not _fits(current, args, kwargs) and _fits(earlier, args, kwargs)
            return earlier(*args, **kwargs) if is_earlier else current(*args, **kwargs)

        EARLIER[either] = earlier
        return either

    return decorate


def _fits(function: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
    try:
        inspect.signature(function).bind(*args, **kwargs)
    except TypeError:
        return False
    return True

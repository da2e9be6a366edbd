"""Decorators that keep the signatures of earlier releases working (docs/reference/compatibility.md).

Each decorator records the old signature in `EARLIER`, so that the listing of the public interface can include it.
"""

import functools
import inspect
from annotationlib import Format
from collections.abc import Callable
from typing import Any

#: Maps a function to its old implementation, and a class to the position and names of its reordered arguments.
EARLIER: dict[object, Callable[..., Any] | tuple[int, tuple[str, ...]]] = {}


def accepts_legacy_order[T](position: int, *names: str, when: Callable[[Any], bool]) -> Callable[[type[T]], type[T]]:
    """Let a class accept its old argument order.

    names: the old order of the positional arguments, starting at index `position`.
    when: takes the value at `position`, and returns whether the call uses the old order.
    """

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


def accepts_legacy_signature[R, **P](earlier: Callable[..., R]) -> Callable[[Callable[P, R]], Callable[P, R]]:
    """Let a function accept its old signature: calls that match only `earlier` are forwarded to `earlier`."""

    def decorate(current: Callable[P, R]) -> Callable[P, R]:
        @functools.wraps(current)
        def either(*args: P.args, **kwargs: P.kwargs) -> R:
            is_earlier = not _accepts_arguments(current, args, kwargs) and _accepts_arguments(earlier, args, kwargs)
            return earlier(*args, **kwargs) if is_earlier else current(*args, **kwargs)

        EARLIER[either] = earlier
        return either

    return decorate


def _accepts_arguments(function: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
    try:
        inspect.signature(function, annotation_format=Format.FORWARDREF).bind(*args, **kwargs)
    except TypeError:
        return False
    return True

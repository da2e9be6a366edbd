"""Formats phrases for findings and hints."""

import re
from collections.abc import Iterable, Sized
from itertools import islice
from typing import Final

_TEXT_MAX: Final = 600  # characters
_COLOR: Final = re.compile(r"\x1b\[[0-9;]*m")
_PLAIN_NAME: Final = re.compile(r"[A-Za-z0-9][-A-Za-z0-9.:_]{0,252}")
_BYTE_UNITS: Final = (("Gi", 1 << 30), ("Mi", 1 << 20), ("Ki", 1 << 10))


def one_line(text: str, length_max: int = _TEXT_MAX) -> str:
    """The text as one line of limited length, without colors."""
    return shorten(_COLOR.sub("", text).rstrip().replace("\n", " ").replace("\t", "    "), length_max)


def shorten(text: str, length_max: int) -> str:
    """Shorten a text by cutting out the middle. The end is kept, because an error message ends with the cause."""
    return text if len(text) <= length_max else f"{text[: length_max // 2]} ... {text[-length_max // 2 :]}"


def command(template: str, *names: str) -> str:
    """A command for a hint, with a name in place of each `{}`.

    Users choose these names, and an administrator may paste the result. So a name is replaced by `NAME` if a shell or
    knarr could read it as anything but a name.
    """
    return template.format(*map(plain_name, names))


def plain_name(name: str) -> str:
    """The name, or `NAME` if a shell or knarr could read it as anything but a name."""
    return name if _PLAIN_NAME.fullmatch(name) else "NAME"


def format_count(count: int, noun: str) -> str:
    """Format a count with its noun: `1 pod`, `1,200 pods`."""
    if count == 1:
        return f"1 {noun}"
    if noun.endswith("y") and noun[-2:-1] not in "aeiou":
        return f"{count:,} {noun[:-1]}ies"
    return f"{count:,} {noun}{'es' if noun.endswith(('s', 'x', 'ch')) else 's'}"


def format_fraction(part: int, total: int, noun: str, state: str) -> str:
    """Format a phrase such as `1 of 3 pods is ready`."""
    if total == 1:
        return f"its {noun} is {'' if part else 'not '}{state}"
    return f"{part:,} of {format_count(total, noun)} {'is' if part == 1 else 'are'} {state}"


def format_names(names: Iterable[str], most: int = 5, total: int = 0) -> str:
    """Format a list such as `a, b and 3 more`. total: the full count, if `names` is incomplete."""
    if not total and isinstance(names, Sized):
        total = len(names)
    known = list(islice(names, most) if total else names)
    more = (total or len(known)) - len(known[:most])
    return ", ".join(known[:most]) + (f" and {more:,} more" if more > 0 else "")


def format_quantity(resource: str, value: int) -> str:
    """Format a value from `pod_total`. Bytes are rounded to a tenth of the unit."""
    if resource == "cpu":
        return f"{value}m" if value % 1000 else str(value // 1000)
    if resource in ("memory", "ephemeral-storage") or resource.startswith("hugepages-"):
        for unit, size in _BYTE_UNITS:
            if value >= size and (unit != "Gi" or value % size == 0):
                return f"{value / size:.1f}".removesuffix(".0") + unit
    return str(value)

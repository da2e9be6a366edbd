"""Colour for text that a person reads on a terminal. NO_COLOR (no-color.org) and `TERM=dumb` turn it off."""

import os
from typing import IO, Any, Final, Literal

Style = Literal["red", "green", "yellow", "cyan", "bold", "dim"]
_CODES: Final[dict[Style, int]] = {"red": 31, "green": 32, "yellow": 33, "cyan": 36, "bold": 1, "dim": 2}


def wants_color(stream: IO[Any] | None) -> bool:
    if os.environ.get("NO_COLOR") or os.environ.get("TERM") == "dumb":
        return False
    return stream is not None and stream.isatty()


def paint(text: str, style: Style, stream: IO[Any] | None) -> str:
    """The text in this style if `stream` shows colour, and otherwise unchanged. Pad the text before painting it."""
    return f"\x1b[{_CODES[style]}m{text}\x1b[0m" if text and wants_color(stream) else text

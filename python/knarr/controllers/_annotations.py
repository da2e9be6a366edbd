"""Reads annotations. They may contain anything, because anybody may write them."""

from __future__ import annotations

from typing import Final

_DIGITS_MAX: Final = 18  # what always fits into 64 bits


def number(text: str | None, default: int = 0) -> int:
    """A decimal number without a sign, or the default."""
    return int(text) if text and len(text) <= _DIGITS_MAX and text.isascii() and text.isdigit() else default

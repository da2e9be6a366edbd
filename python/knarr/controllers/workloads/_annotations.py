"""Reads annotations. They may contain anything, because anybody may write them."""

from typing import Final

NUMBER_MAX: Final = 2**63 - 1
_DIGITS_MAX: Final = len(str(NUMBER_MAX))


def parse_number(text: str | None, default: int = 0) -> int:
    """Parse an unsigned decimal that fits into an int64. Any other text gives `default`."""
    if not text or len(text) > _DIGITS_MAX or not text.isascii() or not text.isdigit():
        return default
    return int(text) if int(text) <= NUMBER_MAX else default

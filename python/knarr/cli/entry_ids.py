"""Finds the id of a history entry among a command's arguments."""

import re
from collections.abc import Sequence
from typing import Final

ENTRY_ID: Final = re.compile(r"[0-9a-f]{10}")


def split_entry_id(words: Sequence[str]) -> tuple[str, tuple[str, ...]]:
    """Split the words into the id (or "") and the rest.

    The id is the first word, or follows KIND/NAME or KIND NAME. The word after a bare KIND is the object's name, even
    if it looks like an id.
    """
    if words and ENTRY_ID.fullmatch(words[0]):
        return words[0], tuple(words[1:])
    if words and ENTRY_ID.fullmatch(words[-1]) and "/" in "/".join(words[:-1]):
        return words[-1], tuple(words[:-1])
    return "", tuple(words)

"""Explains why a built-in kind is missing from discovery during an upgrade of knarr."""

from __future__ import annotations

from collections.abc import Callable

from knarr.client.errors import ApiError


def why_held_back(word: str, get: Callable[[str], object]) -> str:
    """The server's own explanation; empty if it has none. word: a kind or a resource, perhaps with its group."""
    from knarr.api import all_kinds  # Only a failing command pays for this import.

    name = word.rpartition("/")[2].partition(".")[0].lower()
    for kind in all_kinds():
        if kind.feature_level and name in (kind.kind.lower(), kind.plural):
            try:
                get(f"/apis/{kind.group}/{kind.version}/{kind.plural}")
            except ApiError as error:
                return error.message.partition(": ")[2] if "`knarr upgrade finish`" in error.message else ""
    return ""

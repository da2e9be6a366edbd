"""Explains why a built-in kind is missing from discovery during an upgrade of knarr."""

from collections.abc import Callable

from knarr.client.errors import ApiError
lazy from knarr.api import all_kinds


def why_held_back(word: str, get: Callable[[str], object]) -> str:
    """Ask the server why it does not serve a kind yet. Returns "" if the reason is not an unfinished upgrade.

    word: a kind or a resource, optionally with its group.
    """
    name = word.rpartition("/")[2].partition(".")[0].lower()
    for kind in all_kinds():
        if kind.feature_level and name in (kind.kind.lower(), kind.plural):
            try:
                get(f"/apis/{kind.group}/{kind.version}/{kind.plural}")
            except ApiError as error:
                return error.message.partition(": ")[2] if "`knarr upgrade finish`" in error.message else ""
    return ""

"""Maps each kind to its describer. generic.py describes all other kinds."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

from knarr.kubectl.describe.subject import Subject, find_events
from knarr.kubectl.describe.text import Text
from knarr.kubectl.session import Object

Write = Callable[[Subject, Text], None]
Events = Callable[[Subject], list[Object]]


class Describer(NamedTuple):
    """How to describe a kind."""

    write: Write  # writes everything but the events
    versions: tuple[str, ...]  # the supported API versions, preferred first
    events: Events | None  # finds the events; None if kubectl shows none for this kind


#: The describers, by API group and kind.
KINDS: Final[dict[tuple[str, str], Describer]] = {}


def describes(
    group: str, kind: str, *, versions: tuple[str, ...] = ("v1",), events: Events | None = find_events
) -> Callable[[Write], Write]:
    """A decorator that registers a function as the describer of a kind."""

    def mark(write: Write) -> Write:
        KINDS[group, kind] = Describer(write, versions, events)
        return write

    return mark

"""Maps each kind to its describer. generic.py describes all other kinds."""

from collections.abc import Callable
from typing import Final, NamedTuple

from knarr.kubectl.describe.subject import Subject, find_events
from knarr.kubectl.describe.text import Text
from knarr.kubectl.session import Object

WriteDescription = Callable[[Subject, Text], None]
FindEvents = Callable[[Subject], list[Object]]


class Describer(NamedTuple):
    """How to describe a kind."""

    write: WriteDescription  # writes everything but the events
    versions: tuple[str, ...]  # the supported API versions, preferred first
    events: FindEvents | None  # finds the events; None if kubectl shows none for this kind


#: The describers, by API group and kind.
KINDS: Final[dict[tuple[str, str], Describer]] = {}


def describes(
    group: str, kind: str, *, versions: tuple[str, ...] = ("v1",), events: FindEvents | None = find_events
) -> Callable[[WriteDescription], WriteDescription]:
    """A decorator that registers a function as the describer of a kind."""

    def mark(write: WriteDescription) -> WriteDescription:
        KINDS[group, kind] = Describer(write, versions, events)
        return write

    return mark

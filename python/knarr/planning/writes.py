"""An object that a change writes, as it is before and after."""

from typing import NamedTuple

from knarr.client.protocol import Object, Resource


class Write(NamedTuple):
    """A written object. `before` is None if it is new or unreadable. `after` is None if it is deleted."""

    resource: Resource
    namespace: str
    name: str
    before: Object | None
    after: Object | None
    is_copied: bool = True  # Whether the copy holds the object's kind, in this version.
    done: frozenset[str] = frozenset()  # The effects that earlier runs of the same release have had on the object.

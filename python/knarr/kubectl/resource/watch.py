"""Follows the changes of one object."""

from __future__ import annotations

import math
import time
from collections.abc import Iterator
from typing import Final

from knarr.client.errors import Expired, NotFound
from knarr.client.wire import each
from knarr.kubectl.session import Object, Place, Session

_WATCH_SECONDS: Final = 300.0  # one watch


def states(session: Session, place: Place, seconds: float = 0.0) -> Iterator[Object | None]:
    """The object as it is, and after each change; None when it is gone. Ends when the time is over; 0: never."""
    end = time.monotonic() + (seconds or math.inf)
    while True:
        try:
            item = session.get(place.path())
        except NotFound:
            yield None
            return
        yield item
        try:
            while (left := end - time.monotonic()) > 0:
                changes = session.http.watch(
                    place.served.resource,
                    place.namespace,
                    resource_version=item["metadata"]["resourceVersion"],
                    field_selector=f"metadata.name={place.name}",
                    timeout_seconds=min(left, _WATCH_SECONDS),
                )
                for change in each(changes):
                    item = change.object
                    if change.type == "DELETED":
                        yield None
                        return
                    if change.type != "BOOKMARK":
                        yield item
        except Expired:  # too many changes since the last one; look again
            continue
        return


def until_gone(session: Session, place: Place, uid: str, seconds: float) -> bool:
    """Wait until the object is gone, or until another one has its name. Returns whether that was in time."""
    seen = states(session, place, seconds)
    return any(item is None or bool(uid and item["metadata"]["uid"] != uid) for item in seen)

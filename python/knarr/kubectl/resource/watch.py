"""Follows the changes of one object."""

import math
import time
from collections.abc import Iterator

from knarr.client import watch
from knarr.client.wire import iterate_blocking
from knarr.kubectl.session import Object, Place, Session

FOREVER_SECONDS = 7 * 24 * 3600.0


def seconds_left(deadline: float) -> float:
    """The time until a monotonic deadline. It is never 0, so that a wait checks its condition at least once."""
    return max(deadline - time.monotonic(), 0.001)


def watch_object(session: Session, place: Place, seconds: float = 0.0) -> Iterator[Object | None]:
    """Yield the object now and after each change, or None when it is gone. Ends after `seconds` (0: never)."""
    return iterate_blocking(
        watch.watch_object(session.http, place.served.resource, place.namespace, place.name, seconds or math.inf)
    )


def wait_until_gone(session: Session, place: Place, uid: str, seconds: float) -> bool:
    """Wait until the object is deleted or recreated. Returns False after a timeout."""
    seen = watch_object(session, place, seconds)
    return any(item is None or bool(uid and item["metadata"]["uid"] != uid) for item in seen)

"""Limits how many requests read the history at once, because each may hold many megabytes.

This limit is for memory. kits/cpu_share.py limits only CPU time: it delays a tenant after the work is done, when the
memory is already free.
"""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from knarr.apiserver.http import User
from knarr.apiserver.shares import share_holder
from knarr.errors import StatusError

READERS_MAX: Final = 4
WAIT_SECONDS_MAX: Final = 30.0


class Turns:
    """The slots for concurrent reads. A user gets one at a time, so nobody can take all. Administrators never wait."""

    def __init__(self, wait_seconds: float = WAIT_SECONDS_MAX) -> None:
        self._wait_seconds = wait_seconds
        self._readers: set[str] = set()
        self._changed = threading.Condition()

    @contextmanager
    def take(self, user: User) -> Iterator[None]:
        """Hold a slot during the `with` block. Raises StatusError (429) if the user gets no slot in time."""
        if "system:masters" in user.groups:
            yield
            return
        holder = share_holder(user.name)
        with self._changed:
            if not self._changed.wait_for(lambda: self._has_room_for(holder), self._wait_seconds):
                raise StatusError.too_many_requests("too many requests are reading the history", 1)
            self._readers.add(holder)
        try:
            yield
        finally:
            with self._changed:
                self._readers.remove(holder)
                self._changed.notify_all()

    def _has_room_for(self, holder: str) -> bool:
        return holder not in self._readers and len(self._readers) < READERS_MAX

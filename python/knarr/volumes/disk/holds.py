"""A hold protects a volume or a bin entry while a task works on it.

No container starts with a held volume, and a held entry stays in the bin. A hold exists only in memory and expires
unless it is renewed, so a task that has died never blocks a pod for long. A task that relies on a hold must therefore
check that the hold never expired. The token shows this, because a new hold has a new token.
"""

import os
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

HOLD_SECONDS: Final = 60.0


@dataclass(frozen=True, slots=True)
class Hold:
    purpose: str  # completes the phrase "it is being ..." in the Event of a waiting pod
    token: str
    until: float


class Holds:
    """The holds of a node, by the name of a volume or the id of an entry. Only `get` may be called from any thread."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._holds: dict[str, Hold] = {}

    def get(self, name: str) -> Hold | None:
        hold = self._holds.get(name)
        return hold if hold is not None and hold.until > self._clock() else None

    def renew(self, name: str, purpose: str) -> str:
        """Begin or extend a hold, and return its token."""
        now = self._clock()
        self._holds = {key: hold for key, hold in self._holds.items() if hold.until > now}
        token = self._holds[name].token if name in self._holds else os.urandom(8).hex()
        self._holds[name] = Hold(purpose, token, now + HOLD_SECONDS)
        return token

    def release(self, name: str) -> None:
        self._holds.pop(name, None)

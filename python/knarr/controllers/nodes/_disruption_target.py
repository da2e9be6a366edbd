"""The pod condition DisruptionTarget, which tells a pod's owner why the pod ends."""

from __future__ import annotations

from datetime import datetime
from typing import Protocol

from knarr.client.protocol import Object
from knarr.kits.text.timestamps import format_time


class Target(Protocol):
    """A pod's row, in which `disrupted` is the status of its DisruptionTarget condition."""

    @property
    def generation(self) -> int | None: ...
    @property
    def disrupted(self) -> str | None: ...


def disruption_target(pod: Target, status: str, reason: str | None, message: str | None, now: datetime) -> Object:
    """The condition for a strategic merge patch, in which None removes a field. Its time changes with its status."""
    changed = {} if pod.disrupted == status else {"lastTransitionTime": format_time(now)}
    return {
        "type": "DisruptionTarget",
        "status": status,
        "reason": reason,
        "message": message,
        "observedGeneration": pod.generation,
        **changed,
    }

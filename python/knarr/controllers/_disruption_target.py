"""The pod condition DisruptionTarget, which tells a pod's owner why the pod ends."""

from datetime import datetime
from typing import Annotated

from knarr.client.protocol import Object
from knarr.controllers.runtime.declare import ObjectRow
from knarr.kits.text.timestamps import format_time


class DisruptablePod(ObjectRow):
    generation: Annotated[int | None, "metadata.generation"]
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]
    disrupted: Annotated[str | None, "status.conditions[type=DisruptionTarget].status"]


def disruption_target(
    pod: DisruptablePod, status: str, reason: str | None, message: str | None, now: datetime
) -> Object:
    """Build the condition for a strategic merge patch, in which None removes a field.

    `lastTransitionTime` is set only if the status changes.
    """
    changed = {} if pod.disrupted == status else {"lastTransitionTime": format_time(now)}
    return {
        "type": "DisruptionTarget",
        "status": status,
        "reason": reason,
        "message": message,
        "observedGeneration": pod.generation,
        **changed,
    }

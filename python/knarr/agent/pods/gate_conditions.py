"""The pod conditions of the release gate, which keeps a new pod unready until its ports answer. Pure."""

from typing import TYPE_CHECKING

from knarr.conventions.release_gate import ANSWERING

from .observed import ObservedState

if TYPE_CHECKING:
    from . import v1


def with_gate_conditions(conditions: list[v1.PodCondition], observed: ObservedState) -> list[v1.PodCondition]:
    if observed.has_answered:
        return [*conditions, {"type": ANSWERING, "status": "True"}]
    if (hold := observed.hold) is None:
        return conditions
    unready: v1.PodCondition = {"type": "Ready", "status": "False", "reason": "PortNotAnswering", "message": str(hold)}
    held = [unready if (each["type"], each["status"]) == ("Ready", "True") else each for each in conditions]
    return [*held, {"type": ANSWERING, "status": "False", "reason": str(hold.reason), "message": hold.message}]

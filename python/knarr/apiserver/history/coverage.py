"""Says which times a history covers. `state` is the result of `_core.History.state`. No I/O."""

from collections.abc import Iterable
from typing import Final

from knarr.kits.objects import Object
from knarr.kits.text.timestamps import format_micro_time, format_time

STALE: Final = "this master could not catch up with the leader, so it may lack the newest changes"


def describe_coverage(state: Object, gaps: Iterable[Object]) -> Object:
    """The fields `begins`, `detailsSince` and `gaps` of a response."""
    points = {key: format_micro_time(state[key]["time"]) for key in ("begins", "detailsSince")}
    periods = [{key: format_micro_time(gap[key]) for key in ("since", "until")} for gap in gaps]
    return {**points, "gaps": periods}


def inexactness(state: Object, gaps: Iterable[Object], revision: int, is_stale: bool = False) -> list[str]:
    """The reasons why the objects read at `revision` may differ from those that the cluster had then."""
    reasons = [STALE] if is_stale else []
    details = state["detailsSince"]
    if revision < details["revision"]:
        reasons.append(
            f"only edits and deletions are kept from before {format_time(details['time'])}:"
            " a status may be of a later time, and objects of controllers may be missing"
        )
    if later := [gap for gap in gaps if gap["upto"] > revision]:
        since = format_time(min(gap["since"] for gap in later))
        until = format_time(max(gap["until"] for gap in later))
        count = "a gap" if len(later) == 1 else f"{len(later)} gaps"
        reasons.append(f"the history has {count} between {since} and {until}: changes of that time are not taken back")
    return reasons

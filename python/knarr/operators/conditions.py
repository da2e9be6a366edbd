"""Builds the `conditions` of a status."""

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from knarr._arguments import wrong_shape
from knarr.client.protocol import Object
from knarr.controllers.runtime.objects import set_condition
from knarr.kits import clock
from knarr.kits.objects import find_condition
from knarr.kits.text.timestamps import format_time
from knarr.operators.arguments import UsageError, check_items, check_type

_REASON: Final = re.compile(r"[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?")  # as for metav1.Condition


def with_condition(
    conditions: Sequence[Mapping[str, Any]] | None,
    type: str,
    status: bool | None,
    reason: str,
    message: str = "",
    *,
    generation: int | None = None,
) -> list[Object]:
    """A copy of an object's conditions with one of them set, for `set_status(web, conditions=...)`.

    `status` None means Unknown. `lastTransitionTime` changes only with the status, so the same arguments cause no new
    write. If you pass the object's `generation`, `wait` ignores the condition once the spec has a newer generation.
    """
    check_items("conditions", conditions or (), Mapping)
    for name, text in (("type", type), ("reason", reason), ("message", message)):
        check_type(name, text, str)
    given: object = status
    if given is not None and not isinstance(given, bool):
        raise wrong_shape("status", "True, False or None", given)
    if not _REASON.fullmatch(reason):
        raise UsageError(f"reason must be one word such as 'PodsReady', not {reason!r}")
    existing = [dict(each) for each in conditions or ()]
    word = "Unknown" if status is None else str(status)
    old = find_condition(existing, type) or {}
    since = old.get("lastTransitionTime") if old.get("status") == word else None
    new: Object = {"type": type, "status": word, "reason": reason, "message": message}
    new["lastTransitionTime"] = since or format_time(clock.now())
    if generation is not None:
        check_type("generation", generation, int)
        new["observedGeneration"] = generation
    return set_condition(existing, new)

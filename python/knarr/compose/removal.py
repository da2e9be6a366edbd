"""Removes services: all of them for `down`, and for `up` those that have left the file."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from knarr.cluster.waiting import wait_until
from knarr.compose.names import reference_to
from knarr.compose.stored import DATA, ROUTES, WORKLOADS, Stored
from knarr.compose.waiting import Show
from knarr.kits.deadline import Deadline
from knarr.kits.objects import Object, name_of

#: On a workload: the names of those that it depends on. So `down` knows the order without the file.
DEPENDS_ON: Final = "knarr.dev/depends-on"
CLAIM: Final = "PersistentVolumeClaim"


def stop_workloads(stored: Stored, workloads: Sequence[Object], show: Show, seconds: float) -> None:
    """Each stops before those that it depends on. Raises Refusal, ApiError."""
    left = list(workloads)
    while left:
        needed = {
            name for each in left for name in (each["metadata"].get("annotations") or {}).get(DEPENDS_ON, "").split()
        }
        # After a failed `up`, the dependencies of two versions can form a circle.
        free = [each for each in left if name_of(each) not in needed] or left
        _delete_and_wait(stored, free, seconds)
        for each in free:
            show(name_of(each), "removed")
        left = [each for each in left if each not in free]


def _delete_and_wait(stored: Stored, items: Sequence[Object], seconds: float) -> None:
    stored.delete(items)
    hint = f"`knarr why -n {stored.namespace}` says what holds it"
    wait_until("the deletion", lambda: ", ".join(map(reference_to, stored.remaining(items))), Deadline(seconds), hint)


def down(
    stored: Stored, confirm: Callable[[list[Object]], None] | None, show: Show, seconds: float
) -> list[str] | None:
    """Remove a project, and return the claims that stay; None if it has nothing. Raises Refusal, ApiError.

    confirm: None keeps the claims. Otherwise it gets them first, and may raise.
    """
    claims = stored.own(CLAIM)
    workloads = stored.own(*WORKLOADS)
    others = stored.own(*ROUTES, *DATA)
    if not (claims or workloads or others):
        return None
    if confirm and claims:
        confirm(claims)
    stop_workloads(stored, workloads, show, seconds)
    _delete_and_wait(stored, others, seconds)
    if confirm is None:
        return list(map(name_of, claims))
    _delete_and_wait(stored, claims, seconds)
    for each in claims:
        show(name_of(each), "volume deleted")
    return []

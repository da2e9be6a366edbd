"""Briefly delays the rollout of a new template, if the workload has opted in to restarts on configuration changes.

An apply may write the workload before its ConfigMap. Pods that start in between would have the old values, and would
need a second rollout. The delay also gives the restart controller time to put back an annotation that `replace` drops.
"""

from dataclasses import dataclass
from datetime import datetime
from typing import Final

from knarr.controllers.runtime.declare import Views
from knarr.controllers.workloads._restart.workload import (
    Workload,
    has_observed,
    restart_mark,
    restarts_on_change,
    template_digest,
    template_of,
)

HOLD_SECONDS: Final = 2.0


@dataclass(slots=True)
class _SeenVersion:
    version: tuple[str, int | None] | None = None  # uid and generation
    template: tuple[str, ...] = ()
    held_since: datetime | None = None


def seconds_held(views: Views, key: str, workload: Workload | None, now: datetime) -> float:
    """How much longer the workload's controller must wait before it acts. Further changes do not prolong the wait."""
    slot = f"hold {key}"
    if workload is None or not restarts_on_change(workload):
        views.memory.pop(slot, None)
        return 0.0
    seen: _SeenVersion = views.memory.setdefault(slot, _SeenVersion())
    if seen.version != (workload.uid, workload.generation):
        template = template_of(workload)
        current = (workload.uid, template_digest(template), restart_mark(template))
        if current != seen.template and not has_observed(workload, workload.generation):
            seen.held_since = seen.held_since or now
        seen.version = (workload.uid, workload.generation)
        seen.template = current
    if seen.held_since is not None and 0 <= (waited := (now - seen.held_since).total_seconds()) < HOLD_SECONDS:
        return HOLD_SECONDS - waited
    seen.held_since = None
    return 0.0

"""The ConfigMap that asks a master to run a volume task. volumes/master/tasks.py describes the ConfigMap's content."""

import json
import os
from collections.abc import Iterable, Sequence
from typing import Any, Final, NamedTuple

from knarr.kits.objects import Object, at, name_of

NAMESPACE: Final = "kube-system"
LABEL: Final = "knarr.dev/volume-task"
PREFIX: Final = "knarr-volume-task-"
READING_OPERATIONS: Final = ("backup", "list-backups")  # These operations change no volume.


def new_task(request: dict[str, Any]) -> dict[str, Any]:
    """The ConfigMap of a new task. request: the operation, the claims and the options."""
    metadata = {"name": PREFIX + os.urandom(4).hex(), "labels": {LABEL: request["operation"]}}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"request": json.dumps(request)}}


class TaskSummary(NamedTuple):
    """The fields of a task that are needed to judge a claim's data."""

    name: str  # the name of the task's ConfigMap
    operation: str
    claims: tuple[str, ...]
    phase: str
    has_begun: bool  # The task had a plan, so it was not refused at once.
    is_seen: bool  # A command has shown the task's failure.
    is_cancelled: bool
    error: str
    hint: str
    ended: float

    @property
    def may_switch_directories(self) -> bool:
        return self.operation in ("restore", "move") and self.phase == "running"

    @property
    def is_failed_restore(self) -> bool:
        return (self.operation, self.phase) == ("restore", "failed") and not self.is_cancelled

    @property
    def is_seen_refusal(self) -> bool:
        """Whether the task is a restore that was refused before it changed anything, and a user has seen that."""
        return self.is_failed_restore and self.is_seen and not self.has_begun


def summarize(config_maps: Iterable[Object]) -> list[TaskSummary]:
    """The valid tasks, in the order in which they ended."""
    return sorted(filter(None, map(_summarize, config_maps)), key=lambda task: (task.ended, task.name))


def _summarize(config_map: Object) -> TaskSummary | None:
    data = config_map.get("data") or {}
    try:
        request, state = json.loads(data["request"]), json.loads(data.get("state", "{}"))
        return TaskSummary(
            name=name_of(config_map),
            operation=str(request["operation"]),
            claims=tuple(map(str, request.get("claims", ()))),
            phase=str(state.get("phase", "waiting")),
            has_begun=bool(at(state, "plan", "source")),
            is_seen="seen" in data,
            is_cancelled="cancel" in data,
            error=str(state.get("error", "")),
            hint=str(state.get("hint", "")),
            ended=min(max(0.0, float(state.get("ended", 0))), 1 << 36),
        )
    except KeyError, ValueError, TypeError, AttributeError:
        return None


def unresolved_restores(tasks: Sequence[TaskSummary]) -> list[TaskSummary]:
    """The failed restores that were not cancelled, and that no later restore has resolved. tasks: from `summarize`."""
    restored: set[str] = set()
    found = []
    for task in reversed(tasks):
        if (task.operation, task.phase) == ("restore", "done"):
            restored.update(task.claims)
        elif task.is_failed_restore and restored.isdisjoint(task.claims):
            found.append(task)
    return found[::-1]


def failed_restores(tasks: Sequence[TaskSummary]) -> dict[str, TaskSummary]:
    """The newest unresolved restore of each claim, apart from refusals that a user has seen.

    The masters do not delete any task that this function returns.
    """
    return {claim: task for task in unresolved_restores(tasks) if not task.is_seen_refusal for claim in task.claims}

"""The result of a reconcile: a `Plan`, which lists every write in full.

These are pure values. Each write names the state that it was decided on (uid, revision). If that has changed, the
server refuses the write with 409, and the key is reconciled again with a newer view.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Literal

from knarr.client.events import Event
from knarr.client.protocol import Object, PatchType, Resource

__all__ = ["Event", "Plan", "Verb", "Write", "reference", "slow_start"]

Verb = Literal["create", "update", "patch", "delete", "deletecollection", "absent"]


@dataclass(frozen=True, slots=True)
class Write:
    """One request.

    group: writes of one group are sent concurrently; after a failure, later groups are skipped (slow start uses
        groups of 1, 2, 4, ...).
    uid, revision: preconditions ("" and 0: none).
    missing_ok: 404 counts as success (deletes).
    exists_ok: AlreadyExists counts as success (creates). `absent` writes nothing: it asks the server whether the
        object with this uid is really gone, and fails with a conflict if it is not. It is used for decisions on
        objects that no view has seen yet.
    on_success, on_failure: events.
    """

    verb: Verb
    resource: Resource
    namespace: str = ""
    name: str = ""
    body: Any = None
    subresource: str = ""
    patch_type: PatchType = "merge"
    uid: str = ""
    revision: int = 0
    propagation: str = ""
    grace_period: int | None = None
    group: int = 0
    missing_ok: bool = False
    exists_ok: bool = False
    on_success: Event | None = None
    on_failure: Event | None = None


@dataclass(slots=True)
class Plan:
    """The result of one reconcile.

    requeue_after: seconds until the key is reconciled again even if nothing changes; None: only after a change.
    failed: called with the error of a failed write, returns what to write then (a status condition).
    report: what was considered, and what the plan waits for.
    """

    writes: list[Write] = field(default_factory=list)
    events: list[Event] = field(default_factory=list)
    requeue_after: float | None = None
    report: list[str] = field(default_factory=list)
    failed: Callable[[str], list[Write]] | None = None


def slow_start(count: int) -> list[int]:
    """The group for each of `count` writes: 1, 2, 4, ... at a time, so that an exhausted quota refuses only a few."""
    groups: list[int] = []
    size, group = 1, 0
    while len(groups) < count:
        groups.extend([group] * min(size, count - len(groups)))
        size, group = size * 2, group + 1
    return groups


def reference(resource: Resource, namespace: str, name: str, uid: str) -> Object:
    """An ObjectReference for events."""
    ref = {"apiVersion": resource.api_version, "kind": resource.kind, "name": name, "uid": uid}
    return ref | {"namespace": namespace} if namespace else ref

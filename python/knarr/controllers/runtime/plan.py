"""The result of a reconcile: a `Plan`, which lists every write in full.

These are pure values. Each write names the state that it was decided on (uid, revision). If that has changed, the
server refuses the write with 409, and the key is reconciled again with a newer view.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Literal

from knarr.client.errors import ApiError
from knarr.client.events import Event
from knarr.client.protocol import Object, PatchType, Resource

__all__ = ["Event", "Plan", "Verb", "Write", "reference", "slow_start"]

Verb = Literal["create", "update", "patch", "delete", "deletecollection", "absent"]


@dataclass(frozen=True, slots=True)
class Write:
    """One request.

    The verb `absent` writes nothing. It fails with a conflict if the server still has the object with this uid, which
    guards decisions about objects that no view has seen yet.
    """

    verb: Verb
    resource: Resource
    namespace: str = ""
    name: str = ""
    body: Any = None
    subresource: str = ""
    patch_type: PatchType = "merge"
    uid: str = ""  # A precondition, unless it is empty.
    revision: int = 0  # A precondition, unless it is 0.
    propagation: str = ""
    grace_period: int | None = None
    group: int = 0  # The writes of a group are sent concurrently. After a failure, later groups are skipped.
    missing_ok: bool = False  # NotFound counts as success.
    exists_ok: bool = False  # AlreadyExists counts as success.
    on_success: Event | None = None
    on_failure: Event | None = None


@dataclass(slots=True)
class Plan:
    """The result of one reconcile."""

    writes: list[Write] = field(default_factory=list)
    events: list[Event] = field(default_factory=list)
    requeue_after: float | None = None  # Seconds until the key is reconciled again, even if nothing changes.
    report: list[str] = field(default_factory=list)  # Explains the decision, and what the plan waits for.
    failed: Callable[[str], list[Write]] | None = None  # Gets a failed write's error, and returns follow-up writes.
    executed: Callable[[ApiError | None], None] | None = None  # Gets the first failure of the writes, or None.


def slow_start(count: int) -> list[int]:
    """The group for each of `count` writes: 1, 2, 4, ... at a time, so that an exhausted quota refuses only a few."""
    return [number.bit_length() - 1 for number in range(1, count + 1)]


def reference(resource: Resource, namespace: str, name: str, uid: str) -> Object:
    """An ObjectReference for events."""
    ref = {"apiVersion": resource.api_version, "kind": resource.kind, "name": name, "uid": uid}
    return ref | {"namespace": namespace} if namespace else ref

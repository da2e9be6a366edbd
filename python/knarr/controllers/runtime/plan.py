"""The result of a reconcile: a `Plan`, which lists every write in full.

These are pure values. Each write names the uid and revision of the object that the reconcile saw. If the object has
changed since, the server refuses the write with 409, and the key is reconciled again with a newer view.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Literal

from knarr.client.errors import ApiError
from knarr.client.events import Event
from knarr.client.protocol import Object, PatchType, Resource

__all__ = ["Event", "Plan", "Verb", "Write", "reference", "slow_start"]

Verb = Literal["create", "update", "patch", "apply", "delete", "deletecollection", "absent"]


class PermanentError(Exception):
    """Raise this error from a reconcile if a retry cannot help. The key's object gets a Warning Event `ReconcileFailed`
    with the message. The object is reconciled again when one of its dependencies changes."""


@dataclass(frozen=True, slots=True)
class Write:
    """One request of a plan: `Write("patch", PODS, pod.namespace, pod.name, {...}, uid=pod.uid)`.

    `namespace` is "" for a cluster-scoped kind. `body` is the object or the patch. To write a status, pass
    `subresource="status"`. `on_success` and `on_failure` are recorded after the request.

    The verb `apply` is a server-side apply, with the controller's name as the field manager. It creates or corrects
    the object, takes conflicting fields from other managers, and removes the fields that it no longer names.

    The verb `absent` writes nothing. It fails with a conflict if the server still has the object with this uid. Use it
    when a decision assumes that an object is gone, because the views may simply not have seen the object yet.
    """

    verb: Verb
    resource: Resource
    namespace: str = ""
    name: str = ""
    body: Any = None
    subresource: str = ""
    patch_type: PatchType | Literal["apply"] = "merge"
    uid: str = ""  # A precondition, unless it is empty.
    revision: int = 0  # A precondition, unless it is 0.
    propagation: str = ""  # For `delete`: Background, Foreground or Orphan.
    grace_period: int | None = None  # For `delete`, in seconds.
    group: int = 0  # The writes of a group are sent concurrently. After a failure, later groups are skipped.
    missing_ok: bool = False  # NotFound counts as success.
    exists_ok: bool = False  # AlreadyExists counts as success.
    on_success: Event | None = None
    on_failure: Event | None = None

    @property
    def is_apply(self) -> bool:
        """Whether this is a server-side apply."""
        return self.verb == "apply" or (self.verb == "patch" and self.patch_type == "apply")


@dataclass(frozen=True, slots=True)
class Edit(Write):
    """A patch that a built-in controller makes on a user's behalf. The history attributes it to `field_manager`."""

    field_manager: str = field(kw_only=True)


@dataclass(slots=True)
class Plan:
    """The result of one reconcile: the writes to send and the Events to record. `Plan()` does nothing."""

    writes: list[Write] = field(default_factory=list)
    events: list[Event] = field(default_factory=list)
    requeue_after: float | None = None  # Seconds until the key is reconciled again, even if nothing changes.
    report: list[str] = field(default_factory=list)  # Explains the decision, and what the plan waits for.
    failed: Callable[[str], list[Write]] | None = None  # Gets a failed write's error, and returns follow-up writes.
    executed: Callable[[ApiError | None], None] | None = None  # Gets the first failure of the writes, or None.


@dataclass(slots=True)
class Delegation(Plan):
    """A plan of a built-in controller that also queues other keys of that controller."""

    keys: list[str] = field(default_factory=list)


@dataclass(slots=True)
class Postponement(Plan):
    """A plan of a built-in controller that has not examined its key, and so does not reset the back-off."""


def slow_start(count: int) -> list[int]:
    """Assign `count` writes to groups of 1, 2, 4, ... writes, so that an exhausted quota refuses only a few."""
    return [number.bit_length() - 1 for number in range(1, count + 1)]


def reference(resource: Resource, namespace: str, name: str, uid: str) -> Object:
    """An ObjectReference for events."""
    ref = {"apiVersion": resource.api_version, "kind": resource.kind, "name": name, "uid": uid}
    return ref | {"namespace": namespace} if namespace else ref

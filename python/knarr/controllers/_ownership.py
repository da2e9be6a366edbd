"""Which objects a workload owns, and which it may adopt.

Source: kubernetes `pkg/controller/controller_ref_manager.go`.
"""

from collections.abc import Iterable

from knarr.client.errors import ApiError, NotFound
from knarr.client.protocol import Resource
from knarr.controllers.runtime.declare import Identity, ObjectRow, Outdated, Question, Views
from knarr.controllers.runtime.wakes import SelectedBy


def in_same_namespace[R: ObjectRow](owner: ObjectRow, rows: Iterable[R]) -> list[R]:
    """The rows in the owner's namespace. An owner reference from another namespace does not count."""
    return [row for row in rows if row.namespace == owner.namespace]


def controlled_rows[R: ObjectRow](views: Views, row: type[R], namespace: str, uid: str) -> list[R]:
    """The rows that the owner `uid` controls in `namespace`. Rows in other namespaces are never decoded, because their
    free-form JSON could fail to decode. The calling controller must also watch the kind as `Identity`."""
    names = (each.name for each in views[Identity].controlled_by(uid) if each.namespace == namespace)
    return [found for name in names if (found := views[row].get(namespace, name)) is not None]


def confirm_adoptable[R: ObjectRow](
    views: Views, resource: Resource, owner: ObjectRow, orphans: Iterable[R]
) -> list[R]:
    """Return the orphans once the server confirms that the owner exists and is not being deleted.

    The view may be stale. If a deleted owner adopted the orphans, the garbage collector would delete them. Raises
    Outdated if the owner is gone or terminating, and ApiError if the check fails.
    """
    rows = list(orphans)
    if not rows:
        return rows
    (found,) = views.ask(Question(resource.path(owner.namespace, owner.name)))
    if isinstance(found, NotFound):
        raise Outdated
    if isinstance(found, ApiError):
        raise found
    if found["metadata"]["uid"] != owner.uid or found["metadata"].get("deletionTimestamp"):
        raise Outdated
    return rows


def wake_possible_adopters(owner: type[ObjectRow]) -> SelectedBy:
    """When an object has no controller, wakes the owners whose selectors match that object."""
    return SelectedBy(owner, "spec.selector", orphans=True, fields=("metadata.labels", "metadata.ownerReferences"))

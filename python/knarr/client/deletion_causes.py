"""Searches the history for the user request that caused a controller to delete an object."""

from contextlib import suppress
from datetime import timedelta
from typing import Final

from knarr.client.errors import Forbidden
from knarr.client.history import Change, Filters, read_changes
from knarr.client.protocol import Client
from knarr.client.resources import CUSTOM_RESOURCE_DEFINITIONS, NAMESPACES
from knarr.kits.objects import uid_of

_DEPTH_MAX: Final = 5  # The longest chain of owners to follow, because owner references can form a cycle.
_OWNERS_MAX: Final = 3
#: The longest time between the deletion of an owner and of its dependent. An owner reference names no resource to
#: filter by, so the server scans all changes of this period.
_COLLECTION_DELAY_MAX: Final = timedelta(hours=1)
_CANDIDATES_MAX: Final = 100  # the most changes to read for one name
#: Selects the changes of CustomResourceDefinitions.
DEFINITIONS: Final[Filters] = {
    "group": CUSTOM_RESOURCE_DEFINITIONS.group,
    "resource": CUSTOM_RESOURCE_DEFINITIONS.plural,
    "namespace": "",
}


def is_deletion(change: Change) -> bool:
    """Whether the object was deleted, or began to wait for its finalizers."""
    return change.operation == "delete" or (change.operation == "update" and change.verb.startswith("delete"))


async def deletion_cause(client: Client, change: Change, depth: int = _DEPTH_MAX) -> Change | None:
    """The edit that deleted the object, its namespace, its CRD or an owner. None if no such edit can be read."""
    if not depth or not is_deletion(change) or change.before is None:
        return None
    metadata = change.before.get("metadata") or {}
    sources: list[tuple[Filters, str]] = []  # where to look, and the uid that must match
    if metadata.get("deletionTimestamp"):
        kind: Filters = {"group": change.group, "resource": change.resource}
        sources.append(({**kind, "namespace": change.namespace, "name": change.name}, metadata.get("uid", "")))
    if change.category != "edit":
        sources += _containers_of(change)
        since = change.time - _COLLECTION_DELAY_MAX
        for owner in (metadata.get("ownerReferences") or ())[:_OWNERS_MAX]:
            for namespace in dict.fromkeys((change.namespace, "")):
                sources.append(({"namespace": namespace, "name": owner["name"], "since": since}, owner["uid"]))
    for filters, uid in sources:
        found = await _deletion_before(client, change.revision, filters, uid)
        if found and found.category != "edit":
            found = await deletion_cause(client, found, depth - 1)
        if found:
            return found
    return None


def _containers_of(change: Change) -> list[tuple[Filters, str]]:
    """History filters for the object's namespace and CustomResourceDefinition. Deleting either deletes the object."""
    sources: list[tuple[Filters, str]] = []
    if change.namespace:
        sources.append(({"resource": NAMESPACES.plural, "namespace": "", "name": change.namespace}, ""))
    if "." in change.group:
        sources.append(({**DEFINITIONS, "name": f"{change.resource}.{change.group}"}, ""))
    return sources


async def _deletion_before(client: Client, revision: int, filters: Filters, uid: str) -> Change | None:
    """The first delete request for the object with this uid. Only changes before `revision` are searched.

    Without a uid, this looks for the object that matched the name in `filters` at `revision`.
    """
    changes: list[Change] = []
    with suppress(Forbidden):
        for include in ("lasting", "all"):  # `lasting` skips status writes; `all` adds owned ReplicaSets.
            query: Filters = {**filters, "before": revision, "include": include}
            changes += await read_changes(client, limit=_CANDIDATES_MAX, **query)
    changes.sort(key=lambda change: change.revision)
    if not uid and changes and changes[-1].after is not None:
        uid = _uid(changes[-1])
    return next((change for change in changes if uid and _uid(change) == uid and is_deletion(change)), None)


def _uid(change: Change) -> str:
    return uid_of(change.before or change.after)

"""Moves an object from client-side to server-side apply.

Server-side apply removes a field that is gone from a configuration only if the applying manager owns the field. After a
client-side apply, the fields belong to another manager, so they would stay forever. Therefore kubectl transfers their
ownership after the first server-side apply, and applies again. The last-applied annotation gets a separate manager, so
that the annotation survives and users can return to client-side apply.

Sources: kubectl `pkg/cmd/apply/apply.go`; client-go `util/csaupgrade/upgrade.go`.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from knarr.client.errors import ApiError, Conflict
from knarr.kubectl.flags import Flags
from knarr.kubectl.resource.mutation import LAST_APPLIED, last_applied
from knarr.kubectl.session import Object, Place, Session

CLIENT_SIDE: Final = "kubectl-client-side-apply"
SERVER_SIDE: Final = "kubectl"
_ANNOTATION_MANAGER: Final = "kubectl-last-applied"
_RETRIES: Final = 5
RETRY_NOTE: Final = "This is non-fatal and will be retried next time you apply. Error:"

Entry = dict[str, Any]


def field_manager_name(flags: Flags) -> str:
    name: str = flags.field_manager
    return SERVER_SIDE if flags.server_side and not flags.is_given("field-manager") else name


def migrate_to_server_side(
    session: Session, place: Place, item: Object, query: Mapping[str, str]
) -> tuple[Object, bool]:
    """Transfer field ownership after the server-side apply that returned `item`. Returns the object's new state, and
    whether the configuration must be applied again. Failures are only warnings."""
    owner = query["fieldManager"]
    try:
        if owner == SERVER_SIDE and last_applied(item) and not _last_applied_owners(item, "Apply"):
            item = _keep_annotation(session, place, item, query)
    except ApiError as error:
        what = "failed to migrate kubectl.kubernetes.io/last-applied-configuration for Server-Side Apply."
        session.warn(f"Warning: {what} {RETRY_NOTE} {error.message}")
        return item, False
    old = {entry["manager"] for entry in _last_applied_owners(item, "Update")}
    try:
        for attempt in range(_RETRIES):
            entries = item["metadata"].get("managedFields") or []
            wanted = entries
            for name in sorted(old):
                wanted = transfer_ownership(wanted, name, owner)
            if wanted == entries:
                return item, False
            # Use `replace`, not `test`, so that a concurrent change gives a Conflict instead of an invalid request.
            patch = [
                {"op": "replace", "path": "/metadata/managedFields", "value": wanted},
                {"op": "replace", "path": "/metadata/resourceVersion", "value": item["metadata"]["resourceVersion"]},
            ]
            try:
                return session.patch(place.path(), "json", patch, query), True
            except Conflict:
                if attempt == _RETRIES - 1:
                    raise
                item = session.get(place.path())
    except ApiError as error:
        what = "server rejected managed fields migration to Server-Side Apply."
        session.warn(f"Warning: {what} {RETRY_NOTE} {error.message}")
    return item, False


def _keep_annotation(session: Session, place: Place, item: Object, query: Mapping[str, str]) -> Object:
    meta = {name: item["metadata"][name] for name in ("name", "namespace") if name in item["metadata"]}
    only = {"apiVersion": item["apiVersion"], "kind": item["kind"]}
    only["metadata"] = meta | {"annotations": {LAST_APPLIED: last_applied(item)}}
    return session.patch(place.path(), "apply", only, {**query, "fieldManager": _ANNOTATION_MANAGER})


def _last_applied_owners(item: Object, operation: str) -> list[Entry]:
    """The managedFields entries that own the last-applied annotation."""
    path = ("f:metadata", "f:annotations", f"f:{LAST_APPLIED}")
    found = []
    for entry in item["metadata"].get("managedFields") or []:
        fields = entry.get("fieldsV1")
        for name in path:
            fields = fields.get(name) if isinstance(fields, dict) else None
        if entry.get("operation") == operation and fields is not None:
            found.append(entry)
    return found


def transfer_ownership(entries: Sequence[Entry], old: str, new: str) -> list[Entry]:
    """Return managedFields in which the Update entries of manager `old` have become an Apply entry of `new`."""

    def is_old_update(entry: Entry) -> bool:
        return entry["manager"] == old and entry["operation"] == "Update" and not entry.get("subresource")

    def is_new_apply(entry: Entry) -> bool:
        return entry["manager"] == new and entry["operation"] == "Apply" and not entry.get("subresource")

    at = next((at for at, entry in enumerate(entries) if is_new_apply(entry)), None)
    if at is None:
        at = next((at for at, entry in enumerate(entries) if is_old_update(entry)), None)
    if at is None:
        return list(entries)
    target: Entry = entries[at] | {"manager": new, "operation": "Apply"}
    same_version = (each for each in entries if is_old_update(each) and each["apiVersion"] == target["apiVersion"])
    other = next(same_version, None)
    if other is not None:
        target["fieldsV1"] = field_union(target["fieldsV1"], other["fieldsV1"])
    kept = [target if each is entries[at] else each for each in entries]
    return [each for each in kept if not is_old_update(each)]


def field_union(left: Entry, right: Entry) -> Entry:
    """The union of two FieldsV1 sets. In this format, {} marks a member. A field with children, such as {"f:a": {}}, is
    itself a member only if it also has the key `.`."""
    if left == right:
        return left
    left, right = left or {".": {}}, right or {".": {}}
    return {
        name: field_union(left[name], right[name])
        if name in left and name in right
        else left.get(name, right.get(name))
        for name in sorted({*left, *right})
    }

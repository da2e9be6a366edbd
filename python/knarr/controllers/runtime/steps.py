"""Converts the writes of a plan to requests. The core gets all requests of a plan in one call
(rust/knarr-client/src/plan.rs)."""

from typing import Any
from urllib.parse import quote

from knarr.client.http import PATCH_TYPES, Step, delete_options
from knarr.client.protocol import Preconditions
from knarr.controllers.runtime.plan import Edit, Write

_JSON = "application/json"


def write_to_step(write: Write, field_manager: str, is_strict: bool) -> Step:
    """Convert one write to a request, with its preconditions in the place that the verb requires."""
    resource, namespace, name = write.resource, write.namespace, write.name
    tolerated_error = "exists" if write.exists_ok and write.verb == "create" else "missing" if write.missing_ok else ""
    body, content_type, absent_uid = write.body, _JSON, ""
    match write.verb:
        case "create":
            method, path = "POST", resource.path(namespace, name if write.subresource else "", write.subresource)
        case "update":
            method, path = "PUT", resource.path(namespace, name, write.subresource)
            body = _with_preconditions(write)
        case "apply" | "patch" if write.is_apply:
            query = f"?fieldManager={quote(field_manager, safe='')}&force=true"
            method, path = "PATCH", resource.path(namespace, name, write.subresource) + query
            body, content_type = _with_identity(write, _with_preconditions(write)), PATCH_TYPES["apply"]
        case "patch":
            method, path = "PATCH", resource.path(namespace, name, write.subresource)
            body, content_type = _with_preconditions(write), PATCH_TYPES[write.patch_type]
            if isinstance(write, Edit):
                path += f"?fieldManager={write.field_manager}"
        case "delete":
            method, path = "DELETE", resource.path(namespace, name)
            checks = Preconditions(write.uid, str(write.revision) if write.revision else "")
            body = delete_options(write.grace_period, write.propagation, checks)
        case "absent":
            method, path, body, absent_uid = "GET", resource.path(namespace, name), None, write.uid
        case "deletecollection":
            method, path, body = "DELETE", resource.path(namespace), None
        case _:
            raise ValueError(f"{write.verb!r} is not a verb")
    if is_strict and method in ("POST", "PUT", "PATCH"):
        path += f"{'&' if '?' in path else '?'}fieldValidation=Strict"
    return write.group, method, path, body, content_type, tolerated_error, absent_uid


def _with_identity(write: Write, body: dict[str, Any]) -> dict[str, Any]:
    """Add the kind and the name, which an applied object must have."""
    metadata = {"name": write.name} | (body.get("metadata") or {})
    return {"apiVersion": write.resource.api_version, "kind": write.resource.kind, **body, "metadata": metadata}


def _with_preconditions(write: Write) -> Any:
    """Return a write's body with its uid and revision added as preconditions."""
    if isinstance(write.body, list):  # A JSON patch. The server rejects a result with another uid or revision.
        checks = {"/metadata/uid": write.uid, "/metadata/resourceVersion": write.revision}
        return [*write.body, *({"op": "add", "path": at, "value": str(value)} for at, value in checks.items() if value)]
    if not isinstance(write.body, dict) or not (write.uid or write.revision):
        return write.body
    metadata = dict(write.body.get("metadata") or {})
    if write.uid:
        metadata["uid"] = write.uid
    if write.revision:
        metadata["resourceVersion"] = str(write.revision)
    return write.body | {"metadata": metadata}

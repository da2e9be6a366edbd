"""Converts the writes of a plan to requests. The core gets all requests of a plan in one call
(rust/knarr-client/src/plan.rs)."""

from __future__ import annotations

from typing import Any

from knarr.client.http import PATCH_TYPES, Step, delete_options
from knarr.client.protocol import Preconditions
from knarr.controllers.runtime.plan import Write

_JSON = "application/json"


def write_to_step(write: Write) -> Step:
    """Convert one write to a request, with its preconditions in the place that the verb requires."""
    resource, namespace, name = write.resource, write.namespace, write.name
    tolerated_error = "missing" if write.missing_ok else "exists" if write.exists_ok else ""
    body, content_type, absent_uid = write.body, _JSON, ""
    match write.verb:
        case "create":
            method, path = "POST", resource.path(namespace, name if write.subresource else "", write.subresource)
        case "update":
            method, path = "PUT", resource.path(namespace, name, write.subresource)
        case "patch":
            method, path = "PATCH", resource.path(namespace, name, write.subresource)
            body, content_type = _with_preconditions(write), PATCH_TYPES[write.patch_type]
        case "delete":
            method, path = "DELETE", resource.path(namespace, name)
            checks = Preconditions(write.uid, str(write.revision) if write.revision else "")
            body = delete_options(write.grace_period, write.propagation, checks)
        case "absent":
            method, path, body, absent_uid = "GET", resource.path(namespace, name), None, write.uid
        case "deletecollection":
            method, path, body = "DELETE", resource.path(namespace), None
    return write.group, method, path, body, content_type, tolerated_error, absent_uid


def _with_preconditions(write: Write) -> Any:
    """Return a write's patch with its uid and revision added as preconditions."""
    if not isinstance(write.body, dict) or not (write.uid or write.revision):
        return write.body
    metadata = dict(write.body.get("metadata") or {})
    if write.uid:
        metadata["uid"] = write.uid
    if write.revision:
        metadata["resourceVersion"] = str(write.revision)
    return write.body | {"metadata": metadata}

"""Finds the resource that a reference names, in the server's discovery."""

from __future__ import annotations

from urllib.parse import quote

from knarr.client.errors import ApiError
from knarr.client.protocol import Object, Resource
from knarr.controllers.runtime.declare import Question, Views


def find_resource(views: Views, reference: Object) -> Resource | None:
    """The resource of a reference with `apiVersion` and `kind`. Its version may no longer be served."""
    # Users write the reference, so it must not choose another path or add a query.
    group, _, version = (quote(part, safe="") for part in reference.get("apiVersion", "").rpartition("/"))
    kind = reference["kind"]
    if not group:
        return _find_in_version(views, "", "v1", kind)
    if resource := _find_in_version(views, group, version, kind):
        return resource
    (served,) = views.ask(Question(f"/apis/{group}"))
    versions = [] if isinstance(served, ApiError) else served.get("versions") or []
    return next(filter(None, (_find_in_version(views, group, each["version"], kind) for each in versions)), None)


def has_scale_subresource(views: Views, resource: Resource) -> bool:
    listed = _discover_resources(views, resource.group, resource.version)
    return any(one["name"] == f"{resource.plural}/scale" and one["kind"] == "Scale" for one in listed)


def _find_in_version(views: Views, group: str, version: str, kind: str) -> Resource | None:
    listed = _discover_resources(views, group, version)
    plural = next((one["name"] for one in listed if one["kind"] == kind and "/" not in one["name"]), None)
    return None if plural is None else Resource(group, version, plural, kind)


def _discover_resources(views: Views, group: str, version: str) -> list[Object]:
    (served,) = views.ask(Question(f"/apis/{group}/{version}" if group else f"/api/{version}"))
    return [] if isinstance(served, ApiError) else served.get("resources") or []

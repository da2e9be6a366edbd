"""Uses the server's discovery API to find the resource that a reference names."""

from urllib.parse import quote

from knarr.client.errors import ApiError, NotFound
from knarr.client.protocol import Object, Resource
from knarr.controllers.runtime.declare import Question, Views


def find_resource(views: Views, reference: Object) -> Resource | None:
    """The resource of a reference with `apiVersion` and `kind`.

    If the reference's version is no longer served, the group's other versions are tried.
    """
    # Users write the reference, so quote its parts. Otherwise they could change the URL's path or add a query.
    group, _, version = (quote(part, safe="") for part in reference.get("apiVersion", "").rpartition("/"))
    kind = reference["kind"]
    if not group:
        return _find_in_version(views, "", "v1", kind)
    if resource := _find_in_version(views, group, version, kind):
        return resource
    (served,) = views.ask(Question(f"/apis/{group}"))
    versions = [] if isinstance(served, ApiError) else served.get("versions") or []
    return next(filter(None, (_find_in_version(views, group, each["version"], kind) for each in versions)), None)


def find_by_plural(views: Views, group: str, plural: str) -> tuple[Resource, list[str]] | None:
    """A resource in its preferred version, and its verbs. Raises ApiError if discovery fails."""
    versions = (get_or_none(views, f"/apis/{group}") or {}).get("versions") or [] if group else [{"version": "v1"}]
    for version in (each["version"] for each in versions):
        for one in (get_or_none(views, _version_path(group, version)) or {}).get("resources") or ():
            if one["name"] == plural:
                return Resource(group, version, plural, one["kind"], one["namespaced"]), one.get("verbs") or []
    return None


def get_or_none(views: Views, path: str) -> Object | None:
    """The server's response, or None for a 404. Raises any other ApiError."""
    (response,) = views.ask(Question(path))
    if isinstance(response, NotFound):
        return None
    if isinstance(response, ApiError):
        raise response
    return response


def _version_path(group: str, version: str) -> str:
    return f"/apis/{group}/{version}" if group else f"/api/{version}"


def has_scale_subresource(views: Views, resource: Resource) -> bool:
    listed = _discover_resources(views, resource.group, resource.version)
    return any(one["name"] == f"{resource.plural}/scale" and one["kind"] == "Scale" for one in listed)


def _find_in_version(views: Views, group: str, version: str, kind: str) -> Resource | None:
    listed = _discover_resources(views, group, version)
    plural = next((one["name"] for one in listed if one["kind"] == kind and "/" not in one["name"]), None)
    return None if plural is None else Resource(group, version, plural, kind)


def _discover_resources(views: Views, group: str, version: str) -> list[Object]:
    (served,) = views.ask(Question(_version_path(group, version)))
    return [] if isinstance(served, ApiError) else served.get("resources") or []

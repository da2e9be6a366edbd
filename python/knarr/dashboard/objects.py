"""What the page of one object shows."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from knarr.client.errors import ApiError, InputError
from knarr.client.http import HttpClient
from knarr.client.protocol import Object, Resource
from knarr.client.workloads import all_containers, default_container, selector_of
from knarr.codec import yaml_dump
from knarr.dashboard.kinds import Kinds, validate_path_segment

HIDDEN: Final = "(hidden)"
_OWNERS_MAX: Final = 8


def is_secret(resource: Resource) -> bool:
    return resource.group_resource == "secrets"


def redact_secret(secret: Object) -> Object:
    """Hide a Secret's values and annotations. kubectl and other tools copy the applied object into an annotation."""

    def hide(holder: Object, field: str) -> Object:
        return holder | {field: dict.fromkeys(holder[field], HIDDEN)} if holder.get(field) else holder

    return hide(secret, "data") | {"metadata": hide(secret["metadata"], "annotations")}


def object_details(resource: Resource, item: Object, reveal: bool) -> Object:
    """The data for an object's page. reveal: include the values of a Secret."""
    if is_secret(resource) and not reveal:
        item = redact_secret(item)
    metadata = {key: value for key, value in item["metadata"].items() if key != "managedFields"}
    status = item.get("status")
    conditions = status.get("conditions") if isinstance(status, dict) else None
    conditions = conditions if isinstance(conditions, list) else []
    is_pod = resource.group_resource == "pods"
    return {
        "metadata": metadata,
        "yaml": yaml_dump(item | {"metadata": metadata}),
        "conditions": [_stringify_condition(each) for each in conditions if isinstance(each, dict)],
        "secret": item.get("data") or {} if is_secret(resource) else None,
        "revealed": reveal,
        "node": item["spec"].get("nodeName", "") if is_pod else "",
        "containers": list(_container_summaries(item)) if is_pod else [],
        "defaultContainer": default_container(item, None) if is_pod else "",
        "podSelector": _pod_selector(resource, item),
    }


def _stringify_condition(condition: Object) -> Object:
    """Convert a condition's fields to strings, because a custom resource may put any type there."""
    return {key: str(condition.get(key) or "") for key in ("type", "status", "reason", "message", "lastTransitionTime")}


def _container_summaries(pod: Object) -> Iterator[Object]:
    lists = ("containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses")
    statuses = {each["name"]: each for name in lists for each in (pod.get("status") or {}).get(name) or []}
    for container in all_containers(pod):
        status = statuses.get(container["name"], {})
        state, about = next(iter((status.get("state") or {"waiting": {}}).items()))
        yield {
            "name": container["name"],
            "image": container.get("image", ""),
            "state": about.get("reason") or state.capitalize(),
            "ready": bool(status.get("ready")),
            "restarts": status.get("restartCount", 0),
        }


def _pod_selector(resource: Resource, item: Object) -> str:
    if resource.group in ("", "apps", "batch"):
        with suppress(InputError):
            return selector_of(item)
    return ""


async def list_owners(http: HttpClient, kinds: Kinds, item: Object) -> list[Object]:
    """List an object's owners recursively. An owner that cannot be read is listed, but not followed."""
    namespace = item["metadata"].get("namespace", "")
    found: dict[str, Object] = {}
    references = list(item["metadata"].get("ownerReferences") or [])
    while references and len(found) < _OWNERS_MAX:
        reference = references.pop(0)
        if reference["uid"] in found:
            continue
        found[reference["uid"]] = {key: reference[key] for key in ("apiVersion", "kind", "name")}
        if (resource := await kinds.of_reference(reference)) is not None:
            with suppress(ApiError, InputError):
                owner = await http.get(resource, validate_path_segment("name", reference["name"]), namespace)
                references += owner["metadata"].get("ownerReferences") or []
    return list(found.values())

"""What the page of one object shows."""

import asyncio
from contextlib import suppress
from typing import Final

from knarr.client.errors import ApiError, InputError
from knarr.client.http import HttpClient
from knarr.client.protocol import Object, Resource
from knarr.client.resources import ENDPOINT_SLICES
from knarr.client.workloads import all_containers, default_container, selector_of
from knarr.codec import yaml_dump
from knarr.dashboard.health import condition_tone
from knarr.dashboard.kinds import Kinds, validate_path_segment
from knarr.dashboard.usage import METRICS
from knarr.diagnosis.run import has_check

HIDDEN: Final = "(hidden)"
_OWNERS_MAX: Final = 8
_RELATED_TIMEOUT_SECONDS: Final = 2.0
_SLICES_MAX: Final = 10


def is_secret(resource: Resource) -> bool:
    return resource.group_resource == "secrets"


def redact_secret(secret: Object) -> Object:
    """Hide a Secret's values. Also hide its annotations, because tools such as kubectl copy the whole object there."""

    def redact_field(holder: Object, field: str) -> Object:
        return holder | {field: dict.fromkeys(holder[field], HIDDEN)} if holder.get(field) else holder

    return redact_field(secret, "data") | {"metadata": redact_field(secret["metadata"], "annotations")}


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
        "hasHealth": has_check(resource) or bool(conditions) or "deletionTimestamp" in metadata,
        "containers": [each["name"] for each in all_containers(item)] if is_pod else [],
        "defaultContainer": default_container(item, None) if is_pod else "",
        "podSelector": _pod_selector(resource, item),
    }


def _stringify_condition(condition: Object) -> Object:
    """Convert a condition's fields to strings, because a custom resource may put any type there."""
    text = {key: str(condition.get(key) or "") for key in ("type", "status", "reason", "message", "lastTransitionTime")}
    finished = text["reason"] == "PodCompleted"
    return text | {"tone": "" if finished else condition_tone(text["type"], text["status"])}


async def read_related(http: HttpClient, resource: Resource, namespace: str, name: str) -> Object:
    """Read the metrics of a pod or node, or the EndpointSlices of a Service. Returns {} if the request fails."""
    with suppress(ApiError, TimeoutError):
        async with asyncio.timeout(_RELATED_TIMEOUT_SECONDS):
            if metrics := METRICS.get(resource.group_resource):
                return await http.get(metrics, name, namespace)
            if resource.group_resource == "services":
                labels, params = f"kubernetes.io/service-name={name}", {"limit": str(_SLICES_MAX)}
                return await http.list(ENDPOINT_SLICES, namespace, label_selector=labels, params=params)
    return {}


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
